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
use futures_util::{FutureExt, future::BoxFuture};
use tokio::{runtime::Handle, time::timeout};
use tonic::{Request, Response, Status};

use super::{
    auth_layer::{self, AuthenticatedCall},
    limits::CallSlot,
    timeout_header,
};
use crate::{auth::Caller, proto::grpc_status::to_status, telemetry::traces::Trace};

/// The longest wait for the database if the client sets no deadline.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The fraction of the client's deadline that remains for the response after a wait for a decision.
const RESPONSE_SHARE: f64 = 0.2;

/// The fraction of the client's deadline that the response needs to arrive.
const NETWORK_SHARE: f64 = 0.1;

/// Runs a call within the client's deadline, less the time for the response to arrive. It reserves
/// memory for a context.
///
/// After that, the client gets the error `timeout_error`.
pub(crate) async fn run_unary<S: Clone, Req, Resp, W>(
    service: &S,
    mut request: Request<Req>,
    timeout_error: Error,
    work: impl FnOnce(S, Caller, Req) -> W,
) -> Result<Response<Resp>, Status>
where
    Req: Namespaced,
    W: Future<Output = Result<Resp, Error>> + Send + 'static,
    Resp: Send + 'static,
{
    let deadline = timeout_header::of(request.metadata());
    let AuthenticatedCall { caller, slot } =
        auth_layer::authenticated(&mut request).map_err(to_status)?;
    let context = slot.reserve(CONTEXT_BYTES).map_err(to_status)?;
    let work = work(service.clone(), caller, request.into_inner());
    let work = Box::pin(async move {
        let _context = context;
        work.await
    });
    let response = with_deadline(deadline, Duration::ZERO, slot.clone(), timeout_error, work)
        .await
        .map_err(to_status)?;
    slot.complete();
    Ok(Response::new(response))
}

/// Waits for work until a deadline. The work may also wait for a decision.
///
/// Work that has started continues after the deadline.
pub(crate) async fn with_deadline<Resp: Send + 'static>(
    deadline: Option<Duration>,
    wait: Duration,
    slot: Arc<CallSlot>,
    timeout_error: Error,
    work: BoxFuture<'static, Result<Resp, Error>>,
) -> Result<Resp, Error> {
    let limit = DEFAULT_TIMEOUT + wait;
    let limit = match deadline {
        Some(deadline) => limit.min(deadline.mul_f64(1.0 - NETWORK_SHARE)),
        None => limit,
    };
    let work = DetachOnDrop(Some(Work { work, slot, trace: Trace::current() }));
    match timeout(limit, AssertUnwindSafe(work).catch_unwind()).await {
        Ok(Ok(result)) => result,
        Ok(Err(panic)) => {
            Err(Error::internal(format!("a call panicked: {}", panic_message(&*panic))))
        }
        Err(_) => Err(timeout_error),
    }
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
        // Without a runtime the process is exiting.
        if let Some(Work { work, slot, trace }) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(trace.carry(async move {
                let _result = work.await;
                drop(slot);
            }));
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
            let result =
                with_deadline::<()>(deadline, wait, slot, Error::OutcomeUnknown, never).await;
            assert_eq!(result, Err(Error::OutcomeUnknown));
            assert_eq!(start.elapsed(), limit, "{deadline:?} {wait:?}");
        }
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
            let (slot, timeout_error) = (slow.slot.clone(), Error::OutcomeUnknown);
            let mut call = Box::pin(with_deadline(None, Duration::ZERO, slot, timeout_error, work));
            if is_cancelled {
                assert!(call.as_mut().now_or_never().is_none());
            } else {
                assert_eq!(call.as_mut().await, Err(Error::OutcomeUnknown), "it takes too long");
            }
            drop(call);
            assert_eq!(Arc::strong_count(&slow.slot), 2, "the work has its slot");
            slow.end.send(()).expect("it goes on");
            slow.ended.await.expect("it has ended");
            tokio::task::yield_now().await;
            assert_eq!(Arc::strong_count(&slow.slot), 1);
        }
    }

    #[tokio::test]
    async fn panic_becomes_an_error_and_releases_the_slot() {
        let slot = CallSlot::example();
        let work = Box::pin(async { panic!("a fault of ours") });
        let timeout_error = Error::StoreUnavailable;
        let result =
            with_deadline::<()>(None, Duration::ZERO, slot.clone(), timeout_error, work).await;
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
