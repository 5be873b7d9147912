//! Keeps expensive pages from delaying the gate, the lists and the emergency stop.

use std::sync::Arc;

use approval_core::error::Error;
use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use tokio::{sync::Semaphore, task::spawn_blocking};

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
    layouts: Arc<Semaphore>,
}

impl RenderLimits {
    pub(crate) fn new() -> Self {
        Self {
            lists: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)),
            requests: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)),
            stops: Arc::new(Semaphore::new(MAX_CONCURRENT_PAGES)),
            layouts: Arc::new(Semaphore::new(MAX_CONCURRENT_LAYOUTS)),
        }
    }

    /// Lays out requests and renders their template on another thread than the gate's.
    pub(crate) async fn lay_out(
        &self,
        render: impl FnOnce() -> Response + Send + 'static,
    ) -> Result<Response, Error> {
        let permit = self.layouts.clone().acquire_owned().await.map_err(Error::internal)?;
        let rendering = spawn_blocking(move || {
            // The thread owns the permit, because it continues if the browser disconnects.
            let _permit = permit;
            render()
        });
        rendering.await.map_err(Error::internal)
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

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn abandoned_layout_keeps_its_permit_until_it_ends() {
        let limits = RenderLimits::new();
        let (finish, finished) = mpsc::channel();
        let layout = limits.lay_out(move || finished.recv().unwrap());
        assert!(layout.now_or_never().is_none());
        assert_eq!(limits.layouts.available_permits(), MAX_CONCURRENT_LAYOUTS - 1);

        finish.send(Response::default()).unwrap();
        let all = limits.layouts.acquire_many(MAX_CONCURRENT_LAYOUTS.try_into().unwrap());
        assert!(all.await.is_ok());
    }
}
