//! Keeps expensive pages from delaying the lists and the emergency stop.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use tokio::sync::Semaphore;

/// For each kind of page. A page that is being built can hold megabytes of contexts.
pub(crate) const MAX_CONCURRENT_PAGES: usize = 8;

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

/// A middleware that holds one of the permits while a page is built.
pub(crate) async fn hold_permit(
    State(permits): State<Arc<Semaphore>>,
    request: Request,
    next: Next,
) -> Response {
    let _permit = permits.acquire().await;
    next.run(request).await
}
