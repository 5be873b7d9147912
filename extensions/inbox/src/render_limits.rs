//! Keeps expensive pages from delaying the gate, the lists and the emergency stop.

use std::{future::poll_fn, pin::pin, sync::Arc};

use approval_runtime::blocking;
use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use tokio::sync::Semaphore;

/// For each kind of page. A page that is being built can hold megabytes of contexts.
const MAX_CONCURRENT_PAGES: usize = 8;

/// Two, so that one large request does not hold up the pages of all others.
const MAX_CONCURRENT_LAYOUTS: usize = 2;

/// Each kind of page has its own permits, so it never waits for another kind. The semaphores are
/// never closed.
pub(crate) struct RenderLimits {
    pub(crate) lists: Arc<Semaphore>,
    /// The pages that show requests in full.
    pub(crate) requests: Arc<Semaphore>,
    pub(crate) stops: Arc<Semaphore>,
    /// Held while requests are laid out and rendered.
    pub(crate) layouts: Semaphore,
}

impl RenderLimits {
    pub(crate) fn new() -> Self {
        Self {
            lists: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)),
            requests: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)),
            stops: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)),
            layouts: Semaphore::new(MAX_CONCURRENT_LAYOUTS),
        }
    }
}

/// A middleware that treats every step of a handler as blocking, because requesters decide how
/// much work a page is.
pub(crate) async fn run_as_blocking(request: Request, next: Next) -> Response {
    let mut handler = pin!(next.run(request));
    poll_fn(|context| blocking::run(|| handler.as_mut().poll(context))).await
}

/// A middleware that holds one of the permits while a page is built.
pub(crate) async fn hold_permit(
    State(permits): State<Arc<Semaphore>>,
    request: Request,
    next: Next,
) -> Response {
    let _permit = permits.acquire().await;
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use axum::{Router, http::StatusCode, middleware::from_fn};
    use tower::ServiceExt;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_page_is_being_built() {
        let busy_page = async || {
            tokio::task::yield_now().await;
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            receiver.recv_timeout(Duration::from_secs(30)).expect("the other task has run");
        };
        let app = Router::new().fallback(busy_page).layer(from_fn(run_as_blocking));
        let response = tokio::spawn(app.oneshot(Request::new(String::new()))).await.unwrap();
        assert_eq!(response.unwrap().status(), StatusCode::OK);
    }
}
