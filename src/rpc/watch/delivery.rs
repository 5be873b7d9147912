//! Sends the messages of a subscription. A slow subscriber delays no other subscriber: the server
//! reads nothing ahead for it, and closes it after a while with its last cursor.

use std::{sync::Arc, time::Duration};

use approval_api::proto::WatchApprovalsResponse;
use approval_core::error::Error;
use approval_limits::{MAX_SMALL_BYTES, Share};
use futures_util::{Stream, stream};
use tokio::{
    sync::{
        mpsc::{self, Permit, error::TrySendError},
        oneshot,
    },
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    rpc::watch::{Update, Watch},
    transport::call_slot::{CallSlot, ReservedMemory},
};

/// A subscriber that has stalled for this long gets no cached event before the server has looked
/// for moves and erasures.
const STALL_THRESHOLD: Duration = Duration::from_millis(500);

/// Messages that are ready before the client reads, so that both sides work at the same time.
const CHANNEL_CAPACITY: usize = 16;

/// The messages of a subscription, followed by the error that closes it. The client has
/// `write_timeout` to read each message. After an error it has the same time again to read the
/// rest, and then its stream is reset.
pub(crate) fn stream(
    watch: Watch,
    slot: Arc<CallSlot>,
    turns: Share,
    write_timeout: Duration,
    draining: CancellationToken,
) -> impl Stream<Item = Result<WatchApprovalsResponse, Error>> {
    // A small buffer is enough, because the table has the remaining events.
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    let (end, ended) = oneshot::channel();
    // Boxed, or the task would reserve space for several copies of it.
    let watch = Box::new(watch);
    tokio::spawn(async move {
        if let Err(error) = deliver(watch, &sender, &slot, &turns, write_timeout, &draining).await {
            // The subscriber has disconnected, so there is nobody to notify.
            let _ = end.send(error);
        }
        // A subscriber that was too slow may reconnect immediately. It must still read the rest.
        slot.release();
        slot.complete();
    });
    let delivery = UpdateReceiver { receiver, ended, error: None };
    stream::unfold(delivery, |mut delivery| async move {
        let message = delivery.next().await?;
        Some((message, delivery))
    })
}

/// A message, and its memory until the transport asks for it. Boxed, because a channel allocates
/// 32 slots at once.
type QueuedUpdate = (Box<Update>, ReservedMemory);

/// The client's side.
struct UpdateReceiver {
    receiver: mpsc::Receiver<QueuedUpdate>,
    ended: oneshot::Receiver<Error>,
    /// The error that ended the stream.
    error: Option<Error>,
}

impl UpdateReceiver {
    /// The next message, then the error, then nothing.
    async fn next(&mut self) -> Option<Result<WatchApprovalsResponse, Error>> {
        if self.error.is_none() {
            self.error = self.ended.try_recv().ok();
        }
        if let Some(Error::Unauthenticated | Error::CertificateExpired | Error::RoleMissing) =
            self.error
        {
            // The message was prepared under permissions that the caller no longer has.
            self.receiver.close();
            while self.receiver.try_recv().is_ok() {}
        }
        if let Some((update, _held)) = self.receiver.recv().await {
            return Some(update.into_message());
        }
        if self.ended.is_terminated() && self.error.is_none() {
            return None;
        }
        let error = match self.error.take() {
            Some(error) => error,
            None => match (&mut self.ended).await {
                Ok(error) => error,
                Err(_) => Error::internal("a stream ended without a status"),
            },
        };
        Some(Err(error))
    }
}

/// Returns an error for the client when the subscription must end.
async fn deliver(
    mut watch: Box<Watch>,
    sender: &mpsc::Sender<QueuedUpdate>,
    slot: &Arc<CallSlot>,
    turns: &Share,
    write_timeout: Duration,
    draining: &CancellationToken,
) -> Result<(), Error> {
    let mut buffered_bytes = 0;
    let mut page = reserve(slot, 0)?;
    loop {
        let Some(permit) = wait_for_capacity(&mut watch, sender, write_timeout).await? else {
            return Ok(());
        };
        let update = tokio::select! {
            () = sender.closed() => return Ok(()),
            update = watch.next(draining) => Box::new(update?),
        };

        // One event can wake thousands of a principal's streams, so they pass it on a few at a
        // time. The turn is taken in this task, because the transport stops polling a stream whose
        // client does not read. Pending approvals were already read in a turn.
        if update.is_event() && update.bytes() > MAX_SMALL_BYTES {
            tokio::select! {
                () = sender.closed() => return Ok(()),
                turn = Box::pin(turns.turn()) => drop(turn),
            }
            if watch.permissions.are_stale()
                && watch.permissions.read_scope()? != watch.filter.read_scope
            {
                // The event was chosen for the old permissions.
                return Err(Error::PolicyReloaded);
            }
        }

        if buffered_bytes != watch.buffered_bytes() {
            buffered_bytes = watch.buffered_bytes();
            drop(page);
            page = reserve(slot, buffered_bytes)?;
        }
        let held = reserve(slot, update.bytes())?;
        permit.send((update, held));
    }
}

fn reserve(slot: &Arc<CallSlot>, bytes: usize) -> Result<ReservedMemory, Error> {
    slot.reserve(bytes).map_err(|_| Error::SubscriberTooSlow)
}

/// Waits for space for a message. `None` if the client has disconnected.
async fn wait_for_capacity<'a>(
    watch: &mut Watch,
    sender: &'a mpsc::Sender<QueuedUpdate>,
    write_timeout: Duration,
) -> Result<Option<Permit<'a, QueuedUpdate>>, Error> {
    match sender.try_reserve() {
        Ok(permit) => return Ok(Some(permit)),
        Err(TrySendError::Closed(())) => return Ok(None),
        Err(TrySendError::Full(())) => {}
    }
    let full_since = Instant::now();
    let permit =
        timeout(write_timeout, sender.reserve()).await.map_err(|_| Error::SubscriberTooSlow)?;
    if full_since.elapsed() > STALL_THRESHOLD {
        watch.subscription.refresh();
    }
    Ok(permit.ok())
}
