//! Runs the handlers on their own threads, because requesters decide how much work a page is, and
//! that must not delay the gate.
//!
//! The pool has a fixed size. With `block_in_place`, a flood of cheap requests starts hundreds of
//! threads, each with its own allocator cache. A second Tokio runtime would own the database
//! connections that handlers open, which the gate uses too.

use std::{mem, panic::AssertUnwindSafe};

use anyhow::Context;
use approval_service::extension::limits::MAX_CONCURRENT_PAGES;
use axum::{
    extract::{Request, State},
    http::StatusCode,
    middleware::Next,
    response::Response,
};
use futures_executor::ThreadPool;
use futures_util::FutureExt;
use tokio::{runtime::Handle, sync::oneshot};

/// The pool's size. It is more than the two kinds of pages can occupy with all their permits, so
/// they cannot hold up forms and logins. No thread is reserved: forms and logins can occupy all of
/// them.
const THREADS: usize = 3 * MAX_CONCURRENT_PAGES;

/// The threads that build pages. A handler occupies one only while it computes.
#[derive(Clone)]
pub struct HandlerPool(ThreadPool);

impl HandlerPool {
    /// Starts the threads, which use the current Tokio runtime for timers, sockets and new tasks.
    ///
    /// # Errors
    ///
    /// There is no runtime, or the operating system refuses a thread.
    pub fn start() -> anyhow::Result<Self> {
        let runtime = Handle::try_current()?;
        let pool = ThreadPool::builder()
            .pool_size(THREADS)
            .name_prefix("inbox-")
            // The thread stays in the runtime's context until it ends.
            .after_start(move |_| mem::forget(runtime.enter()))
            .create();
        pool.map(Self).context("cannot start the threads of the inbox page")
    }

    /// Runs work in the pool. Dropping the future cancels the work. `None` if it has panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (mut sender, receiver) = oneshot::channel();
        let task = async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                result = work => drop(sender.send(result)),
            }
        };
        // The pool does not replace a thread that has panicked.
        self.0.spawn_ok(AssertUnwindSafe(task).catch_unwind().map(drop));
        receiver.await.ok()
    }
}

/// A middleware that runs the handler in the pool.
pub(crate) async fn run_in_pool(
    State(pool): State<HandlerPool>,
    request: Request,
    next: Next,
) -> Result<Response, StatusCode> {
    pool.run(next.run(request)).await.ok_or(StatusCode::INTERNAL_SERVER_ERROR)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::{Router, handler::Handler, middleware::from_fn_with_state};
    use tokio::{
        sync::mpsc,
        task::JoinSet,
        time::{sleep, timeout},
    };
    use tower::ServiceExt;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    async fn get<T: 'static>(pool: HandlerPool, page: impl Handler<T, ()>) -> StatusCode {
        let app = Router::new().fallback(page).layer(from_fn_with_state(pool, run_in_pool));
        let response = timeout(TIMEOUT, app.oneshot(Request::new(String::new()))).await;
        response.unwrap().unwrap().status()
    }

    #[tokio::test]
    async fn other_tasks_run_while_a_page_is_being_built() {
        let busy_page = async || {
            let (sender, receiver) = std::sync::mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            receiver.recv_timeout(TIMEOUT).expect("the other task has run");
        };
        assert_eq!(get(HandlerPool::start().unwrap(), busy_page).await, StatusCode::OK);
    }

    #[tokio::test]
    async fn waiting_handlers_occupy_no_threads_and_can_be_cancelled() {
        let pool = HandlerPool::start().unwrap();
        let (started, mut handlers) = mpsc::unbounded_channel();
        let endless_page = move || async move {
            started.send(()).unwrap();
            sleep(Duration::MAX).await;
        };
        let mut requests = JoinSet::new();
        for _ in 0..=THREADS {
            requests.spawn(get(pool.clone(), endless_page.clone()));
            timeout(TIMEOUT, handlers.recv()).await.expect("the handler has started");
        }

        // The channel closes when the last handler drops its sender.
        drop((requests, endless_page));
        assert_eq!(timeout(TIMEOUT, handlers.recv()).await, Ok(None));
    }

    #[tokio::test]
    async fn panics_do_not_use_up_the_threads() {
        async fn broken_page() {
            panic!("a bug");
        }
        let pool = HandlerPool::start().unwrap();
        for _ in 0..=THREADS {
            assert_eq!(get(pool.clone(), broken_page).await, StatusCode::INTERNAL_SERVER_ERROR);
        }
    }
}
