//! Makes each call wait for [its caller's turn](approval_limits). The auth layer does this
//! between receiving a request and decoding it.

use std::{future::poll_fn, pin::pin, time::Duration};

use approval_core::error::Error;
use approval_engine::{
    auth::{Caller, permissions::RpcKind},
    background::stops::Stops,
};
use approval_limits::{Limit, MAX_SMALL_BYTES, Permit};
use tokio::time::{Instant, timeout};

use super::call_slot::CallSlot;

const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// The fraction of the client's deadline that a call may spend in the queue. Its handler needs the
/// rest. Otherwise, in a long queue, each call would get its turn just in time to blame the
/// database for a timeout.
const QUEUE_SHARE: f64 = 0.75;

/// More than any valid stop, verdict or revocation needs, even if JSON escapes its whole reason.
const MAX_URGENT_BYTES: usize = 32 * 1024;

/// The permission to start a call's handler.
#[derive(Default)]
pub(super) struct Admission {
    write_turn: Option<Permit>,
    /// The call keeps this permit until its handler ends, because a long read queues again between
    /// its chunks.
    queued_read: Option<Permit>,
    /// How long the call has queued. `None` if it needed no turn.
    pub(super) waited: Option<Duration>,
}

impl Admission {
    /// Waits for the turn that a request needs, for at most 10 s and within the client's deadline.
    /// `is_larger_than` compares the request with a size in bytes.
    pub(super) async fn wait(
        stops: &Stops,
        caller: &Caller,
        slot: &CallSlot,
        kind: RpcKind,
        deadline: Option<Duration>,
        is_larger_than: impl Fn(usize) -> bool,
    ) -> Result<Self, Error> {
        let limit = match kind {
            RpcKind::Read => Limit::Reads,
            RpcKind::Stream => Limit::StreamStarts,
            RpcKind::Write if is_larger_than(MAX_SMALL_BYTES) => Limit::LargeRequests,
            RpcKind::Urgent if is_larger_than(MAX_URGENT_BYTES) => Limit::LargeRequests,
            RpcKind::Write | RpcKind::Urgent => return Ok(Self::default()),
        };

        let start = Instant::now();
        let share = slot.pool.limiter.share(limit, caller.principal());
        let must_queue = limit == Limit::Reads && share.available() == 0;
        let queued_read = must_queue.then(|| slot.queue_read(caller.principal())).transpose()?;

        let call = caller.call();
        let stops = stops.clone();
        call.check_database_with(move || stops.is_poll_succeeding());
        let max_wait = match deadline {
            Some(deadline) => TURN_TIMEOUT.min(deadline.mul_f64(QUEUE_SHARE)),
            None => TURN_TIMEOUT,
        };
        // Boxed, so that small writes need no memory for it.
        let Ok(turn) = Box::pin(timeout(max_wait, call.wait_in_queue(&share))).await else {
            return Err(call.blame_queue(Error::TimedOut, Some(caller.principal())));
        };
        let waited = Some(start.elapsed());

        if limit != Limit::LargeRequests {
            call.keep_turn(turn);
            return Ok(Self { write_turn: None, queued_read, waited });
        }
        Ok(Self { write_turn: Some(turn), queued_read, waited })
    }

    /// Runs a handler. A write's turn ends as soon as the handler first waits for anything, so a
    /// locked log or a slow database never holds up the principal's other writes.
    pub(super) async fn run<T>(self, handler: impl Future<Output = T>) -> T {
        let _queued_read = self.queued_read;
        let mut turn = self.write_turn;
        let mut handler = pin!(handler);
        poll_fn(|cx| {
            let _turn = turn.take();
            handler.as_mut().poll(cx)
        })
        .await
    }
}
