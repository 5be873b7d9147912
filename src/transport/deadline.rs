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

/// Longest wait for the database if the client sets no deadline.
const PATIENCE: Duration = Duration::from_secs(10);

/// The share of the client's deadline that remains for the response after a wait for a decision.
const TO_ANSWER: f64 = 0.2;

/// The share of the client's deadline that the response needs to arrive.
const TO_ARRIVE: f64 = 0.1;

/// Runs a call within the client's deadline, less the time for the response to arrive. It reserves
/// memory for a context.
///
/// After that, the client gets the error `late`.
pub(crate) async fn run_unary<S: Clone, Asked, Answer, W>(
    service: &S,
    mut request: Request<Asked>,
    late: Error,
    work: impl FnOnce(S, Caller, Asked) -> W,
) -> Result<Response<Answer>, Status>
where
    Asked: Namespaced,
    W: Future<Output = Result<Answer, Error>> + Send + 'static,
    Answer: Send + 'static,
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
    let response = with_deadline(deadline, Duration::ZERO, slot.clone(), late, work)
        .await
        .map_err(to_status)?;
    slot.complete();
    Ok(Response::new(response))
}

/// Waits for work until a deadline. The work may also wait for a decision.
///
/// Work that has started continues after the deadline.
pub(crate) async fn with_deadline<Answer: Send + 'static>(
    deadline: Option<Duration>,
    wait: Duration,
    slot: Arc<CallSlot>,
    late: Error,
    work: BoxFuture<'static, Result<Answer, Error>>,
) -> Result<Answer, Error> {
    let patience = PATIENCE + wait;
    let patience = match deadline {
        Some(deadline) => patience.min(deadline.mul_f64(1.0 - TO_ARRIVE)),
        None => patience,
    };
    let begun = Begun(Some(Work { work, slot, trace: Trace::current() }));
    match timeout(patience, AssertUnwindSafe(begun).catch_unwind()).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(panic)) => Err(Error::internal(format!("a call panicked: {}", words(&*panic)))),
        Err(_) => Err(late),
    }
}

/// The message of a panic. The process's hook has printed its position.
fn words(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no words")
}

/// Work that runs in the caller's task, and moves to its own task when the caller is dropped.
/// `None` after its end.
struct Begun<Answer: Send + 'static>(Option<Work<Answer>>);

struct Work<Answer> {
    work: BoxFuture<'static, Result<Answer, Error>>,
    /// Kept until the work has ended. Otherwise clients could start any number of statements by
    /// cancelling their calls at once.
    slot: Arc<CallSlot>,
    trace: Trace,
}

impl<Answer: Send + 'static> Future for Begun<Answer> {
    type Output = Result<Answer, Error>;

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

impl<Answer: Send + 'static> Drop for Begun<Answer> {
    fn drop(&mut self) {
        // Without a runtime the process is ending.
        if let Some(Work { work, slot, trace }) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(trace.carry(async move {
                let _late = work.await;
                drop(slot);
            }));
        }
    }
}

/// How long a call may wait for a decision: the requested time, or less if the response would come
/// too late.
pub(crate) fn wait(deadline: Option<Duration>, asked_for: Duration) -> Duration {
    match deadline {
        Some(deadline) => asked_for.min(deadline.mul_f64(1.0 - TO_ANSWER)),
        None => asked_for,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_ever() {
        let seconds = Duration::from_secs;
        let cases = [
            (None, Duration::ZERO, seconds(10)),
            (None, seconds(60), seconds(70)),
            (Some(seconds(5)), seconds(4), Duration::from_millis(4_500)),
            (Some(seconds(100)), Duration::ZERO, seconds(10)),
        ];
        for (deadline, wait, patience) in cases {
            let begun = tokio::time::Instant::now();
            let never = Box::pin(std::future::pending());
            let slot = CallSlot::example();
            let answer =
                with_deadline::<()>(deadline, wait, slot, Error::OutcomeUnknown, never).await;
            assert_eq!(answer, Err(Error::OutcomeUnknown));
            assert_eq!(begun.elapsed(), patience, "{deadline:?} {wait:?}");
        }
    }

    /// Work that ends on demand, and the number of calls that keep a slot for it.
    struct Slow {
        end: oneshot::Sender<()>,
        ended: oneshot::Receiver<()>,
        slot: Arc<CallSlot>,
    }

    impl Slow {
        fn begin() -> (Self, BoxFuture<'static, Result<(), Error>>) {
            let (end, told) = oneshot::channel();
            let (end_of, ended) = oneshot::channel();
            let work = Box::pin(async move {
                told.await.map_err(Error::internal)?;
                end_of.send(()).map_err(|()| Error::internal("nobody asks"))
            });
            (Self { end, ended, slot: CallSlot::example() }, work)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_nobody_waits_for_any_more_goes_on_and_keeps_its_place() {
        for is_taken_back in [true, false] {
            let (slow, work) = Slow::begin();
            let (slot, late) = (slow.slot.clone(), Error::OutcomeUnknown);
            let mut call = Box::pin(with_deadline(None, Duration::ZERO, slot, late, work));
            if is_taken_back {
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
    async fn what_panics_is_an_error_and_leaves_its_place() {
        let slot = CallSlot::example();
        let work = Box::pin(async { panic!("a fault of ours") });
        let late = Error::StoreUnavailable;
        let answer = with_deadline::<()>(None, Duration::ZERO, slot.clone(), late, work).await;
        assert!(matches!(answer, Err(Error::Internal(_))), "{answer:?}");
        assert_eq!(Arc::strong_count(&slot), 1);
        let said = |panic: Box<dyn Any + Send>| words(&*panic).to_owned();
        assert_eq!(said(Box::new("a fault")), "a fault");
        assert_eq!(said(Box::new(format!("fault {}", 1))), "fault 1");
        assert_eq!(said(Box::new(1)), "no words");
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
