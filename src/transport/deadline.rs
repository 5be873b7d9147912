//! Deadlines of calls. Every call has one, whether or not its client sets it.

use std::{
    any::Any,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use approval_api::{digest::CONTEXT_BYTES, proto::Namespaced};
use approval_core::error::Error;
use approval_engine::{
    auth::Caller,
    call_state::{CallState, IN_DOUBT_TIMEOUT},
};
use approval_runtime::telemetry::{metrics::METRICS, traces::Trace};
use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    runtime::Handle,
    time::{Instant, timeout_at},
};
use tonic::{Request, Response, Status};

use super::{
    auth_layer::{self, AuthenticatedCall},
    call_slot::CallSlot,
    timeout_header::{self, COMMIT_CUTOFF_SHARE},
};
use crate::proto::grpc_status::to_status;

/// The longest wait for the database if the client sets no deadline.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The fraction of the client's deadline that remains for the response after a wait for a decision.
const RESPONSE_SHARE: f64 = 0.2;

/// The fraction of the client's deadline that the response needs to arrive.
const NETWORK_SHARE: f64 = 0.05;

/// What becomes of a call's work when the call times out, or its client cancels it.
pub(crate) enum OnTimeout {
    /// The work commits nothing more. The call waits for the result of a commit in progress.
    Cancel(CallState),
    /// The work continues, and the call fails with this error.
    Continue(Error),
}

/// The work of a unary call. Define each as a constant: inside an `async_trait` method, rustc 1.95
/// is much slower to prove that a future is `Send`, and this crate took a sixth longer to compile.
pub type Handler<S, Req, Resp> = fn(S, Caller, Req) -> BoxFuture<'static, Result<Resp, Error>>;

/// Runs a call within the client's deadline, and cancels it on a timeout. It reserves memory for a
/// context.
pub async fn run_unary<S: Clone, Req, Resp>(
    service: &S,
    request: Request<Req>,
    work: Handler<S, Req, Resp>,
) -> Result<Response<Resp>, Status>
where
    Req: Namespaced,
    Resp: Send + 'static,
{
    run_unary_with(service, request, OnTimeout::Cancel, work).await
}

/// Like [`run_unary`], with a choice of what a timeout does.
pub(crate) async fn run_unary_with<S: Clone, Req, Resp>(
    service: &S,
    mut request: Request<Req>,
    on_timeout: fn(CallState) -> OnTimeout,
    work: Handler<S, Req, Resp>,
) -> Result<Response<Resp>, Status>
where
    Req: Namespaced,
    Resp: Send + 'static,
{
    let deadline = timeout_header::of(request.metadata());
    let AuthenticatedCall { caller, slot } =
        auth_layer::authenticated(&mut request).map_err(to_status)?;
    let context = slot.reserve(CONTEXT_BYTES).map_err(to_status)?;
    let on_timeout = on_timeout(caller.call().clone());
    let work = work(service.clone(), caller, request.into_inner());
    let work = Box::pin(async move {
        let _context = context;
        work.await
    });
    let response = with_deadline(deadline, Duration::ZERO, slot.clone(), on_timeout, work)
        .await
        .map_err(to_status)?;
    slot.complete();
    Ok(Response::new(response))
}

/// Waits for work until a deadline. The work may also wait for a decision, for `wait`.
///
/// A commit in progress gets more time: until the client's deadline, and at most
/// [`IN_DOUBT_TIMEOUT`]. If it is still in doubt then, the result is [`Error::OutcomeUnknown`].
pub(crate) async fn with_deadline<Resp: Send + 'static>(
    deadline: Option<Duration>,
    wait: Duration,
    slot: Arc<CallSlot>,
    on_timeout: OnTimeout,
    work: BoxFuture<'static, Result<Resp, Error>>,
) -> Result<Resp, Error> {
    let start = Instant::now();
    // `at`, unless this fraction of the client's deadline comes first.
    let limit = |at: Instant, share: f64| match deadline {
        Some(deadline) => start + deadline.mul_f64(share).min(at - start),
        None => at,
    };
    let call = match &on_timeout {
        OnTimeout::Cancel(call) => Some(call.clone()),
        OnTimeout::Continue(_) => None,
    };
    let work = DetachOnDrop(Some(Work { work, slot: slot.clone(), call, trace: Trace::current() }));
    let mut work = AssertUnwindSafe(work).catch_unwind();

    let cutoff = limit(start + DEFAULT_TIMEOUT + wait, COMMIT_CUTOFF_SHARE);
    let finished = match (timeout_at(cutoff, &mut work).await, on_timeout) {
        (Ok(finished), _) => finished,
        (Err(_), OnTimeout::Continue(error)) => return Err(error),
        (Err(_), OnTimeout::Cancel(call)) => {
            let blame = |error| call.blame_queue(error, slot.principal.as_ref());
            let commit_start = call.time_out().map_err(blame)?;
            let until = limit(commit_start + IN_DOUBT_TIMEOUT, 1.0 - NETWORK_SHARE);
            match timeout_at(until, work).await {
                Ok(finished) => finished,
                Err(_) => Ok(Err(call.timeout_error().map_or(Error::OutcomeUnknown, blame))),
            }
        }
    };

    let result = finished.unwrap_or_else(|panic| {
        Err(Error::internal(format!("a call panicked: {}", panic_message(&*panic))))
    });
    if let Err(Error::OutcomeUnknown) = result {
        METRICS.unknown_outcomes.inc();
        tracing::warn!("a call failed with an unknown outcome: its commit is still in doubt");
    }
    result
}

/// The message of a panic. The panic hook has already printed its location.
fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// Work that runs in the caller's task, and moves to its own task when the caller is dropped.
/// `None` once it has finished.
struct DetachOnDrop<Resp: Send + 'static>(Option<Work<Resp>>);

struct Work<Resp> {
    work: BoxFuture<'static, Result<Resp, Error>>,
    /// Kept until the work has finished. Otherwise clients could start any number of statements by
    /// cancelling their calls at once.
    slot: Arc<CallSlot>,
    /// The call that begins no commit once its caller is gone. `None` if the work should continue.
    call: Option<CallState>,
    trace: Trace,
}

impl<Resp: Send + 'static> Future for DetachOnDrop<Resp> {
    type Output = Result<Resp, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // Taken out first, so that work that panics does not run again.
        let Some(mut work) = self.0.take() else { return Poll::Pending };
        let polled = work.work.as_mut().poll(cx);
        if polled.is_pending() {
            self.0 = Some(work);
        }
        polled
    }
}

impl<Resp: Send + 'static> Drop for DetachOnDrop<Resp> {
    fn drop(&mut self) {
        let Some(Work { work, slot, call, trace }) = self.0.take() else { return };
        // The client may send a newer change next, which this one must not overwrite.
        if let Some(call) = call {
            call.cancel();
        }
        // Without a runtime the process is exiting.
        if let Ok(runtime) = Handle::try_current() {
            let task = async move {
                let _result = work.await;
                drop(slot);
            };
            // Boxed, so that tokio's task code is not compiled again for each type of response.
            runtime.spawn(trace.carry(task.boxed()));
        }
    }
}

/// How long a call may wait for a decision: the requested time, or less if the response would come
/// too late.
pub(crate) fn wait(deadline: Option<Duration>, requested: Duration) -> Duration {
    match deadline {
        Some(deadline) => requested.min(deadline.mul_f64(1.0 - RESPONSE_SHARE)),
        None => requested,
    }
}

#[cfg(test)]
mod tests {
    use approval_limits::{Capacity, Limit, Limiter};
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn every_call_times_out() {
        let seconds = Duration::from_secs;
        let cases = [
            (None, Duration::ZERO, seconds(10)),
            (None, seconds(60), seconds(70)),
            (Some(seconds(5)), seconds(4), Duration::from_millis(4_500)),
            (Some(seconds(100)), Duration::ZERO, seconds(10)),
        ];

        for (deadline, wait, limit) in cases {
            let start = tokio::time::Instant::now();
            let never = Box::pin(std::future::pending());
            let slot = CallSlot::example();
            let call = CallState::default();
            let on_timeout = OnTimeout::Cancel(call.clone());

            let result = with_deadline::<()>(deadline, wait, slot, on_timeout, never).await;
            assert_eq!(result, Err(Error::TimedOut));
            assert_eq!(start.elapsed(), limit, "{deadline:?} {wait:?}");
            assert_eq!(call.begin_commit(), Err(Error::TimedOut), "nothing commits afterwards");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_during_the_wait_for_another_turn_blames_only_a_stalled_database() {
        let share = Limiter::new(Capacity::default()).share(Limit::Reads, "alice");
        let _held = [share.turn().await, share.turn().await];

        let cases = [(true, Error::TooManyCalls("reads")), (false, Error::TimedOut)];
        for (is_responding, expected) in cases {
            let share = share.clone();
            let call = CallState::default();
            call.check_database_with(move || is_responding);
            let on_timeout = OnTimeout::Cancel(call.clone());
            let work = Box::pin(async move {
                let _turn = call.wait_in_queue(&share).await;
                Ok(())
            });

            let result =
                with_deadline(None, Duration::ZERO, CallSlot::example(), on_timeout, work).await;

            assert_eq!(result, Err(expected));
        }
    }

    /// Runs a call that begins a commit after 2 s. After `duration` seconds, `end` finishes the
    /// commit, and returns whether the call has its result. Returns the time in whole seconds, too.
    async fn committing(
        deadline: Option<u64>,
        duration: u64,
        end: fn(&CallState) -> bool,
    ) -> (Result<(), Error>, u64) {
        let start = Instant::now();
        let call = CallState::default();
        let on_timeout = OnTimeout::Cancel(call.clone());
        let work = Box::pin(async move {
            tokio::time::sleep(Duration::from_secs(2)).await;
            call.begin_commit()?;
            tokio::time::sleep(Duration::from_secs(duration)).await;
            if end(&call) { Ok(()) } else { std::future::pending().await }
        });
        let deadline = deadline.map(Duration::from_secs);
        let slot = CallSlot::example();
        let result = with_deadline(deadline, Duration::ZERO, slot, on_timeout, work).await;
        (result, start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn commit_in_progress_gets_until_the_clients_deadline_and_at_most_30_seconds() {
        assert_eq!(committing(None, 29, |_| true).await, (Ok(()), 31));
        assert_eq!(committing(None, 31, |_| true).await, (Err(Error::OutcomeUnknown), 32));
        assert_eq!(committing(Some(99), 31, |_| true).await, (Err(Error::OutcomeUnknown), 32));
        assert_eq!(committing(Some(20), 16, |_| true).await, (Ok(()), 18));
        assert_eq!(committing(Some(20), 29, |_| true).await, (Err(Error::OutcomeUnknown), 19));
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_after_a_finished_commit_says_what_has_changed() {
        let rolled_back = |call: &CallState| {
            call.roll_back();
            false
        };
        assert_eq!(committing(None, 1, rolled_back).await, (Err(Error::TimedOut), 10));
        assert_eq!(committing(None, 20, rolled_back).await.0, Err(Error::TimedOut));
        let held = |call: &CallState| {
            call.hold();
            false
        };
        assert_eq!(committing(None, 1, held).await, (Err(Error::TimedOutAfterRequest), 10));
    }

    /// Work that finishes on demand, and the call slot that it holds.
    struct SlowWork {
        end: oneshot::Sender<()>,
        ended: oneshot::Receiver<()>,
        slot: Arc<CallSlot>,
    }

    impl SlowWork {
        fn begin() -> (Self, BoxFuture<'static, Result<(), Error>>) {
            let (end, signal) = oneshot::channel();
            let (end_of, ended) = oneshot::channel();
            let work = Box::pin(async move {
                signal.await.map_err(Error::internal)?;
                end_of.send(()).map_err(|()| Error::internal("nobody asks"))
            });
            (Self { end, ended, slot: CallSlot::example() }, work)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_work_continues_and_keeps_its_slot() {
        for is_cancelled in [true, false] {
            let (slow, work) = SlowWork::begin();
            let slot = slow.slot.clone();
            let on_timeout = OnTimeout::Continue(Error::LogLocked);
            let mut call = Box::pin(with_deadline(None, Duration::ZERO, slot, on_timeout, work));

            if is_cancelled {
                assert!(call.as_mut().now_or_never().is_none());
            } else {
                assert_eq!(call.as_mut().await, Err(Error::LogLocked), "it takes too long");
            }
            drop(call);

            assert_eq!(Arc::strong_count(&slow.slot), 2, "the work has its slot");

            slow.end.send(()).unwrap();
            slow.ended.await.unwrap();
            tokio::task::yield_now().await;
            assert_eq!(Arc::strong_count(&slow.slot), 1);
        }
    }

    #[tokio::test]
    async fn panic_becomes_an_error_and_releases_the_slot() {
        let slot = CallSlot::example();
        let work = Box::pin(async { panic!("a fault of ours") });
        let on_timeout = OnTimeout::Cancel(CallState::default());
        let result =
            with_deadline::<()>(None, Duration::ZERO, slot.clone(), on_timeout, work).await;
        assert!(matches!(result, Err(Error::Internal(_))), "{result:?}");
        assert_eq!(Arc::strong_count(&slot), 1);
        let message = |panic: Box<dyn Any + Send>| panic_message(&*panic).to_owned();
        assert_eq!(message(Box::new("a fault")), "a fault");
        assert_eq!(message(Box::new(format!("fault {}", 1))), "fault 1");
        assert_eq!(message(Box::new(1)), "no message");
    }

    #[test]
    fn a_wait_leaves_time_to_answer() {
        let seconds = Duration::from_secs;
        assert_eq!(wait(None, seconds(60)), seconds(60));
        assert_eq!(wait(Some(seconds(10)), seconds(5)), seconds(5));
        assert_eq!(wait(Some(seconds(10)), seconds(60)), seconds(8));
        assert_eq!(wait(Some(Duration::ZERO), seconds(60)), Duration::ZERO);
    }
}
