//! Wake-ups: hints that a log has grown. Nothing depends on them.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use approval_api::names::Namespace;
use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast};
use tokio_postgres::AsyncMessage;
use tokio_util::task::AbortOnDropHandle;

use super::changed::ChangedLogs;
use crate::{Lease, Store, StoreError, schema::new_history};

const CHANNEL: &str = "approval_authority_log";

/// The delay between two notifications. Each costs the database half a millisecond of CPU time and
/// takes a cluster-wide lock, so a busy server sends few.
const COALESCE_INTERVAL: Duration = Duration::from_millis(20);

/// How often the listening connection is tested.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of queued hints per receiver. Beyond that, the receiver polls.
const CHANNEL_CAPACITY: usize = 1024;

/// Makes PostgreSQL end the session of a frozen server once its socket is full. Otherwise its
/// unread notifications would fill the queue of the whole cluster. Unix sockets ignore this.
const SET_SEND_TIMEOUT: &str = "SET tcp_user_timeout = '30s'";

const PING: &str = "\
SELECT /* ping() */ current_setting('transaction_read_only')::boolean AS is_read_only";

/// Wakes the other servers, with one message for each namespace.
const NOTIFY: &str = "\
SELECT /* notify() */ pg_notify($1, n.namespace) FROM unnest($2::text[]) AS n (namespace)";

/// Passes wake-ups to the tails and jobs of this server, and collects those for other servers.
#[derive(Clone)]
pub struct Announcer {
    local: broadcast::Sender<Namespace>,
    jobs: Arc<Mutex<Vec<Weak<ChangedLogs>>>>,
    outgoing: Arc<Mutex<BTreeSet<Namespace>>>,
    has_outgoing: Arc<Notify>,
}

impl Default for Announcer {
    fn default() -> Self {
        Self {
            local: broadcast::channel(CHANNEL_CAPACITY).0,
            jobs: Arc::default(),
            outgoing: Arc::default(),
            has_outgoing: Arc::default(),
        }
    }
}

impl Announcer {
    /// Announces a committed change.
    pub fn announce(&self, namespace: &Namespace) {
        self.wake(namespace);
        self.outgoing.lock().insert(namespace.clone());
        self.has_outgoing.notify_one();
    }

    /// The wake-ups of all namespaces, from all servers.
    pub fn listen(&self) -> broadcast::Receiver<Namespace> {
        self.local.subscribe()
    }

    /// Collects the logs that change from now on, on any server. Its first round is a sweep.
    pub fn changed_logs(&self) -> Arc<ChangedLogs> {
        let changed = Arc::default();
        self.jobs.lock().push(Arc::downgrade(&changed));
        changed
    }

    fn wake(&self, namespace: &Namespace) {
        // It is fine if there are no listeners.
        let _ = self.local.send(namespace.clone());
        self.for_each_job(|changed| changed.insert(namespace));
    }

    fn for_each_job(&self, update: impl Fn(&ChangedLogs)) {
        let mut jobs = self.jobs.lock();
        jobs.retain(|job| job.upgrade().inspect(|changed| update(changed)).is_some());
    }

    fn take(&self) -> Vec<Namespace> {
        let mut outgoing = self.outgoing.lock();
        std::mem::take(&mut *outgoing).into_iter().collect()
    }
}

impl Store {
    /// Sends wake-ups to other servers, forever.
    pub async fn send_wake_ups(&self) {
        loop {
            self.announcer.has_outgoing.notified().await;
            let namespaces = self.announcer.take();
            if let Err(failure) = self.notify(&namespaces).await {
                tracing::debug!(%failure, "cannot send a notification; the other servers will poll");
            }
            tokio::time::sleep(COALESCE_INTERVAL).await;
        }
    }

    /// Receives wake-ups until the connection fails. Calls `connected` once it listens. Earlier
    /// wake-ups may be lost.
    pub async fn receive_wake_ups(&self, connected: impl FnOnce()) -> StoreError {
        match self.listen(connected).await {
            Ok(()) => StoreError::unavailable("the listening connection was closed"),
            Err(failure) => failure,
        }
    }

    async fn notify(&self, namespaces: &[Namespace]) -> Result<(), StoreError> {
        let names: Vec<&str> = namespaces.iter().map(Namespace::as_str).collect();
        notify(&self.connection().await?, &names).await
    }

    async fn listen(&self, connected: impl FnOnce()) -> Result<(), StoreError> {
        let generation = self.connector.generations.current();
        let (client, mut messages) = self.listener.connect_unchecked().await?;
        let announcer = self.announcer.clone();
        let mut reader = AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some(Ok(message)) = messages.next().await {
                if let AsyncMessage::Notification(notification) = message
                    && let Ok(namespace) = Namespace::parse(notification.payload())
                {
                    announcer.wake(&namespace);
                }
            }
        }));
        with_timeout(client.batch_execute(SET_SEND_TIMEOUT)).await?;
        with_timeout(client.batch_execute(&new_history::hold_server_lock())).await?;
        with_timeout(client.batch_execute(&format!("LISTEN {CHANNEL}"))).await?;
        // The database may also have been restored meanwhile, which the signer must notice.
        self.announcer.for_each_job(ChangedLogs::insert_all);
        connected();
        loop {
            tokio::select! {
                _ = &mut reader => return Ok(()),
                () = generation.until_retired() => return Ok(()),
                () = tokio::time::sleep(PING_INTERVAL) => {}
            }
            if with_timeout(client.query_typed_one(PING, &[])).await?.try_get("is_read_only")? {
                generation.retire();
                return Err(StoreError::read_only());
            }
        }
    }
}

/// Wakes all servers. In a transaction, this takes effect at the commit.
pub(crate) async fn notify(on: &Lease, namespaces: &[&str]) -> Result<(), StoreError> {
    on.rows(NOTIFY, &[&CHANNEL, &namespaces]).await.map(drop)
}

/// A connection that does not respond in time is treated as no longer listening.
async fn with_timeout<T>(
    statement: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, StoreError> {
    match tokio::time::timeout(PING_INTERVAL, statement).await {
        Ok(done) => Ok(done?),
        Err(_) => Err(StoreError::unavailable("the listening connection timed out")),
    }
}
