//! Sends the messages of a subscription. A slow subscriber delays nobody: the server reads nothing
//! ahead for it, and closes it after a while with its last cursor.

use std::{sync::Arc, time::Duration};

use approval_api::proto::WatchApprovalsResponse;
use approval_core::error::Error;
use futures_util::{Stream, stream};
use tokio::{
    sync::{
        mpsc::{self, Permit, error::TrySendError},
        oneshot,
    },
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::{
    proto::grpc_status::to_status,
    rpc::watch::{Update, Watch},
    transport::limits::{CallSlot, ReservedMemory},
};

/// After this time without a read, the server drops the page that it holds for a subscriber.
const PAGE_KEPT: Duration = Duration::from_millis(500);

/// Messages that are ready before the client reads, so that both sides work at the same time.
const AHEAD: usize = 16;

/// The messages of a subscription, and the error that ends it. The client has the time `unread` to
/// read a message. After an error it has the same time again to read the rest, and then the
/// connection is closed.
pub(crate) fn stream(
    watch: Watch,
    slot: Arc<CallSlot>,
    unread: Duration,
    draining: CancellationToken,
) -> impl Stream<Item = Result<WatchApprovalsResponse, Status>> {
    // Few messages. The table has the others.
    let (sender, receiver) = mpsc::channel(AHEAD);
    let (end, ended) = oneshot::channel();
    tokio::spawn(async move {
        if let Err(error) = deliver(watch, &sender, &slot, unread, &draining).await {
            // The subscriber has gone, so there is nobody to tell.
            let _ = end.send(error);
        }
        // A subscriber that was too slow may return at once. It must still read the rest.
        slot.release();
        slot.complete();
    });
    let delivery = Delivery { receiver, ended, error: None };
    stream::unfold(delivery, |mut delivery| async move {
        let message = delivery.next().await?;
        Some((message.map_err(to_status), delivery))
    })
}

/// A message, and its memory until the transport asks for it.
type UpdateAhead = (Update, ReservedMemory);

/// The client's side.
struct Delivery {
    receiver: mpsc::Receiver<UpdateAhead>,
    ended: oneshot::Receiver<Error>,
    /// The error that ended the stream.
    error: Option<Error>,
}

impl Delivery {
    /// The next message, then the error, then nothing.
    async fn next(&mut self) -> Option<Result<WatchApprovalsResponse, Error>> {
        if self.error.is_none() {
            self.error = self.ended.try_recv().ok();
        }
        if let Some(Error::Unauthenticated | Error::RoleMissing) = self.error {
            // The message was made for rights that the caller no longer has.
            self.receiver.close();
            while self.receiver.try_recv().is_ok() {}
        }
        if let Some((told, _held)) = self.receiver.recv().await {
            return Some(told.into_message());
        }
        if self.ended.is_terminated() && self.error.is_none() {
            return None;
        }
        let error = match self.error.take() {
            Some(error) => error,
            None => match (&mut self.ended).await {
                Ok(error) => error,
                Err(_) => Error::internal("a stream ended without a word"),
            },
        };
        Some(Err(error))
    }
}

/// Returns an error for the client when the subscription must end.
async fn deliver(
    mut watch: Watch,
    sender: &mpsc::Sender<UpdateAhead>,
    slot: &Arc<CallSlot>,
    unread: Duration,
    draining: &CancellationToken,
) -> Result<(), Error> {
    let reserve = |bytes| slot.reserve(bytes).map_err(|_| Error::SubscriberTooSlow);
    let (mut in_hand, mut page) = (0, reserve(0)?);
    loop {
        let Some(room) = room(&mut watch, sender, unread).await? else { return Ok(()) };
        let told = tokio::select! {
            () = sender.closed() => return Ok(()),
            told = watch.next(draining) => told?,
        };
        if in_hand != watch.in_hand() {
            in_hand = watch.in_hand();
            drop(page);
            page = reserve(in_hand)?;
        }
        let held = reserve(told.bytes())?;
        room.send((told, held));
    }
}

/// Waits for space for a message. `None` if the client has gone.
async fn room<'a>(
    watch: &mut Watch,
    sender: &'a mpsc::Sender<UpdateAhead>,
    unread: Duration,
) -> Result<Option<Permit<'a, UpdateAhead>>, Error> {
    match sender.try_reserve() {
        Ok(room) => return Ok(Some(room)),
        Err(TrySendError::Closed(())) => return Ok(None),
        Err(TrySendError::Full(())) => {}
    }
    let room = match timeout(PAGE_KEPT.min(unread), sender.reserve()).await {
        Ok(room) => room,
        Err(_) => {
            watch.drop_read_ahead();
            timeout(unread, sender.reserve()).await.map_err(|_| Error::SubscriberTooSlow)?
        }
    };
    Ok(room.ok())
}
