//! `WatchApprovals`: sends a subscription's events with cursors and bookmarks.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use approval_api::{
    names::Namespace,
    proto::{self, WatchApprovalsRequest, WatchApprovalsResponse, WatchStart},
};
use approval_core::error::Error;
use approval_engine::{
    auth::{Caller, ReadScope, permissions::Rpc},
    feed::{Subscription, Topic, cursor::Cursor},
};
use approval_limits::{Limit, Share};
use approval_store::{
    Store,
    approvals::listing::Selection,
    log::{Log, Position, events::LoggedEvent},
};
use futures_util::{Stream, TryStreamExt};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};
use uuid::Uuid;

use self::{ancestors::Ancestors, filter::EventFilter, memory::FilterMemory, update::Payload};
pub use self::{query::WatchQuery, update::Update};
use super::{ApprovalService, renewed_caller::RenewedCaller};
use crate::{
    proto::grpc_status::{CallerSummary, to_status_for},
    rpc::scope::selection,
    transport::{
        auth_layer::{self, AuthenticatedCall},
        deadline::{OnTimeout, with_deadline},
        timeout_header,
    },
};

mod ancestors;
mod delivery;
mod filter;
mod memory;
mod query;
mod update;

/// The interval between bookmarks on a quiet stream.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(15);

const PENDING_PAGE_SIZE: usize = 16;

/// `WatchApprovals`. The client's deadline limits only the start of the stream.
///
/// The call already has its turn. A start that has begun finishes in that turn even if its client
/// has gone, because abandoning a snapshot would close a connection to the database.
pub(super) async fn watch_approvals(
    service: Arc<ApprovalService>,
    mut request: Request<WatchApprovalsRequest>,
) -> Result<impl Stream<Item = Result<WatchApprovalsResponse, Status>>, Error> {
    let deadline = timeout_header::of(request.metadata());
    let AuthenticatedCall { caller, slot } = auth_layer::authenticated(&mut request)?;
    let summary = CallerSummary::of(&caller);
    let namespace = slot.namespace.get().cloned();
    let write_timeout = service.write_timeout;
    let draining = service.draining.clone();
    let turns = service.limiter.share(Limit::LargeEvents, caller.principal());
    let memory = FilterMemory::of(&slot);
    let start = Box::pin(async move {
        let call = caller.call().clone();
        let query = WatchQuery::parse(request.into_inner(), memory)?;
        let watch = start(&service, caller, query).await;
        // The stream keeps its caller, and would keep the turn with it.
        call.end_turn();
        watch
    });
    let on_timeout = OnTimeout::Continue(Error::TimedOut);
    let watch = with_deadline(deadline, Duration::ZERO, slot.clone(), on_timeout, start).await?;
    let messages = delivery::stream(watch, slot, turns, write_timeout, draining);
    Ok(messages.map_err(move |error| to_status_for(error, &summary, namespace.as_ref())))
}

/// A validated subscription and its starting position.
pub struct Watch {
    store: Store,
    /// The remaining pending approvals, as they were at the start.
    pending: VecDeque<Uuid>,
    /// Without turns, thousands of streams would queue for the principal's connections, in front of
    /// its lists.
    page_turns: Share,
    /// Messages to send before the first event: pending approvals, and then the bookmark.
    first: VecDeque<Update>,
    subscription: Subscription,
    /// The event that is being filtered. It stays here if [`Self::next`] is cancelled meanwhile.
    unfiltered: Option<Arc<LoggedEvent>>,
    /// `None` until an event needs them, and again once an event has outdated them.
    ancestors: Option<Ancestors>,
    filter: EventFilter,
    memory: FilterMemory,
    namespace: Namespace,
    epoch: Uuid,
    /// The time of the next bookmark.
    next_bookmark: Instant,
    permissions: RenewedCaller,
}

/// Checks the caller's permissions, finds the start of the subscription, and reads its first
/// pending approvals.
pub async fn start(
    service: &ApprovalService,
    caller: Caller,
    query: WatchQuery,
) -> Result<Watch, Error> {
    let store = &service.store.of(&caller);
    let feed = &service.feed.with_store(store.clone());
    let WatchQuery {
        namespace,
        workspaces,
        include_descendants,
        types,
        from,
        after_cursor,
        mut memory,
    } = query;

    let page_turns = service.limiter.share(Limit::StreamStarts, caller.principal());
    let caller = caller.into_calling(Rpc::WatchApprovals);
    let mut permissions = RenewedCaller::new(&service.access, caller, namespace.clone());
    let read_scope = permissions.read_scope()?;
    let filter = EventFilter { read_scope, workspaces, include_descendants, types };
    memory.resize(&filter, [])?;

    let mut pending = None;
    let cursor = match from {
        _ if !after_cursor.is_empty() => {
            let checked = Cursor::decode(&after_cursor, &namespace)?.check(store).await;
            checked.inspect_err(|error| {
                if *error == Error::HistoryChanged {
                    // Only a hint, because anyone can forge such a cursor.
                    let hint = "was the database restored without `migrate --new-history`?";
                    tracing::info!(%namespace, hint, "a cursor is ahead of the log, or belongs to another log");
                }
            })?
        }
        WatchStart::Unspecified => {
            Cursor::at_end(&namespace, &store.confirmed_log(&namespace).await?)
        }
        WatchStart::Oldest => {
            let log = store.log(&namespace).await?;
            let revision = log.floor;
            let tag = log.floor_tag;
            Cursor { namespace, epoch: log.epoch, revision, tag }
        }
        WatchStart::Pending => {
            let ReadScope { scope, requested_by, only_actions } = &filter.read_scope;
            let addressed = Selection::of(&filter.workspaces, include_descendants);
            let visible = (&selection(scope), requested_by.as_ref());
            let (ids, log) = store.pending(&namespace, visible, &addressed).await?;
            pending = Some(store.with_actions(&namespace, ids, only_actions.as_ref()).await?);
            Cursor::at_end(&namespace, &log)
        }
    };

    let pending_complete = pending.is_some();
    let mut watch = Watch {
        store: store.clone(),
        pending: pending.unwrap_or_default().into(),
        page_turns,
        first: VecDeque::new(),
        subscription: feed.subscribe(&cursor.namespace, cursor.position(), topics(&filter, None)),
        unfiltered: None,
        ancestors: None,
        filter,
        memory,
        namespace: cursor.namespace,
        epoch: cursor.epoch,
        next_bookmark: Instant::now() + BOOKMARK_INTERVAL,
        permissions,
    };
    let bookmark = watch.bookmark(pending_complete);
    watch.first.push_back(bookmark);
    if !watch.pending.is_empty() {
        watch.read_pending().await?;
    }
    Ok(watch)
}

impl Watch {
    /// Waits for the next message. An error ends the stream.
    pub async fn next(&mut self, draining: &CancellationToken) -> Result<Update, Error> {
        if !self.first.is_empty() && draining.is_cancelled() {
            return Err(Error::Draining);
        }
        if !self.pending.is_empty() && self.first.len() <= 1 {
            let _turn = Box::pin(self.page_turns.turn()).await;
            Box::pin(self.read_pending()).await?;
        }

        // After the read, because the permissions may change while it waits.
        if self.permissions.are_stale() {
            self.renew_permissions()?;
        }
        if let Some(first) = self.first.pop_front() {
            return Ok(first);
        }

        loop {
            if let Some(logged) = self.unfiltered.clone() {
                let payload = self.filter_event(&logged).await?;
                self.unfiltered = None;
                if let Some(payload) = payload {
                    return Ok(self.update(payload, logged.position()));
                }
                tokio::task::consume_budget().await;
            }

            let bookmark_due = self.bookmark_due();
            let logged = tokio::select! {
                biased;
                () = draining.cancelled(), if !self.subscription.is_draining() => {
                    self.subscription.drain();
                    continue;
                }
                () = self.permissions.recheck_due() => {
                    self.renew_permissions()?;
                    continue;
                }
                () = bookmark_due => return Ok(self.bookmark(false)),
                logged = self.subscription.next() => logged?,
            };
            self.unfiltered = Some(logged);
        }
    }

    /// Completes at the time of the next bookmark, or when the read that is then running has ended.
    fn bookmark_due(&self) -> impl Future<Output = ()> + use<> {
        let time = self.next_bookmark;
        let between_reads = self.subscription.between_reads();
        async move {
            tokio::time::sleep_until(time).await;
            between_reads.await;
        }
    }

    /// What the subscriber gets of an event, if anything. Cancel safe.
    async fn filter_event(&mut self, logged: &Arc<LoggedEvent>) -> Result<Option<Payload>, Error> {
        if self.ancestors.as_ref().is_some_and(|known| known.is_outdated_by(logged, &self.filter)) {
            self.set_ancestors(None);
        }

        loop {
            if self.permissions.are_stale() {
                self.renew_permissions()?;
            }
            if self.filter.matches(logged) {
                return Ok(Some(Payload::Event(self.filter.redact(logged.clone()))));
            }
            if !self.filter.matches_above(logged) {
                return Ok(None);
            }

            match &self.ancestors {
                // The permissions may change during the read, so the checks start over.
                None => Box::pin(self.read_ancestors()).await?,
                Some(ancestors) if ancestors.matches(logged, &self.filter) => break,
                Some(_) => return Ok(None),
            }
        }

        let revision = logged.revision;
        Ok(Some(match self.filter.ancestor_move(logged) {
            Some(moved) => Payload::AncestorMove { revision, moved: Box::new(moved) },
            None => Payload::Event(self.filter.redact(logged.clone())),
        }))
    }

    async fn read_ancestors(&mut self) -> Result<(), Error> {
        let head = self.subscription.head();
        let Self { store, namespace, filter, memory, .. } = self;
        let ancestors = Ancestors::read(store, namespace, filter, memory, head).await?;
        self.set_ancestors(Some(ancestors));
        Ok(())
    }

    fn set_ancestors(&mut self, ancestors: Option<Ancestors>) {
        self.subscription.set_topics(topics(&self.filter, ancestors.as_ref()));
        self.ancestors = ancestors;
    }

    fn renew_permissions(&mut self) -> Result<(), Error> {
        let read_scope = self.permissions.read_scope()?;
        if read_scope == self.filter.read_scope {
            return Ok(());
        }
        if !self.first.is_empty() {
            // The remaining messages were chosen for the old permissions.
            return Err(Error::PolicyReloaded);
        }
        self.filter.read_scope = read_scope;
        self.set_ancestors(None);
        Ok(())
    }

    /// The approximate memory used by prefetched messages.
    pub(crate) fn buffered_bytes(&self) -> usize {
        let first: usize = self.first.iter().map(Update::bytes).sum();
        self.pending.len() * size_of::<Uuid>() + first
    }

    /// Reads more pending approvals, and the bookmark at their end.
    async fn read_pending(&mut self) -> Result<(), Error> {
        let ids: Vec<Uuid> = self.pending.iter().take(PENDING_PAGE_SIZE).copied().collect();
        let start = self.subscription.position().revision;
        let approvals = self.store.approvals_as_of(&self.namespace, &ids, start).await?;
        self.pending.drain(..approvals.len());
        if self.pending.is_empty() {
            // Otherwise its memory would be kept until the stream ends.
            self.pending = VecDeque::new();
        }
        let bookmark = self.first.pop_back();
        let caller = self.permissions.caller();
        self.first.extend(approvals.into_iter().map(|approval| {
            let payload = Payload::Pending(Box::new(approval));
            Update::new(payload, self.namespace.clone(), String::new(), caller)
        }));
        self.first.extend(bookmark);
        Ok(())
    }

    /// A bookmark with the current position.
    fn bookmark(&mut self, pending_complete: bool) -> Update {
        let position = self.subscription.position();
        let bookmark = proto::Bookmark { revision: position.revision, pending_complete };
        self.update(Payload::Bookmark(bookmark), position)
    }

    fn update(&mut self, payload: Payload, Position { revision, tag }: Position) -> Update {
        self.next_bookmark = Instant::now() + BOOKMARK_INTERVAL;
        if self.epoch == Log::NONE.epoch && revision > 0 {
            // The log was created after the stream started.
            self.epoch = self.subscription.epoch();
        }
        let cursor = Cursor { namespace: self.namespace.clone(), epoch: self.epoch, revision, tag };
        Update::new(payload, self.namespace.clone(), cursor.encode(), self.permissions.caller())
    }
}

/// The topics that include every event that a subscriber may need.
fn topics(filter: &EventFilter, ancestors: Option<&Ancestors>) -> Vec<Topic> {
    let mut topics = filter.topics();
    match ancestors {
        Some(ancestors) => topics.extend(ancestors.topics()),
        None if filter.follows_ancestors() => topics.push(Topic::AnyAncestor),
        None => {}
    }
    topics
}
