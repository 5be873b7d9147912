//! Ends HTTP/2 streams whose client does not read the response.
//!
//! Such a client withholds flow-control credit, so the socket's write timeout never fires. hyper
//! serves each stream in its own task, and dropping that task resets the stream.

use std::{cell::Cell, future::poll_fn, pin::pin, task::Poll, time::Duration};

use hyper::rt::Executor;
use tokio::time::{Instant, sleep_until};

tokio::task_local! {
    static WAITING_FOR_CLIENT_SINCE: Cell<Option<Instant>>;
}

/// Records whether the current stream now waits for its client. While it waits for the backend, as
/// an idle watch does, it has no timeout.
pub(super) fn set_waiting_for_client(is_waiting: bool) {
    // HTTP/1.1 has no such task.
    let _ = WAITING_FOR_CLIENT_SINCE.try_with(|since| since.set(is_waiting.then(Instant::now)));
}

#[derive(Clone, Copy)]
pub(super) struct StreamExecutor {
    pub(super) timeout: Duration,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let stream = until_stalled(Box::pin(stream), self.timeout);
        tokio::spawn(WAITING_FOR_CLIENT_SINCE.scope(Cell::new(None), stream));
    }
}

async fn until_stalled(stream: impl Future<Output = ()>, timeout: Duration) {
    let mut stream = pin!(stream);
    let mut timer = pin!(sleep_until(Instant::now()));
    poll_fn(|cx| {
        if stream.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        let Some(since) = WAITING_FOR_CLIENT_SINCE.with(Cell::get) else { return Poll::Pending };
        timer.as_mut().reset(since + timeout);
        timer.as_mut().poll(cx)
    })
    .await;
}
