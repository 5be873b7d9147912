//! The listener for operators: liveness, readiness and metrics. It asks for no credentials, so it
//! shows no secrets and no names that callers chose.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, watch},
    task::yield_now,
};

use super::http_server::{self, HttpLimits};
use crate::telemetry::metrics::METRICS;

/// Each request takes milliseconds, and has its own connection.
const LIMITS: HttpLimits = HttpLimits {
    connections: 64,
    max_connection_age: Duration::from_secs(10),
    header_timeout: Duration::from_secs(5),
    write_timeout: Duration::from_secs(10),
    header_bytes: 8 * 1024,
    keep_alive: false,
};

/// The state of a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// The server has not reached the database yet.
    #[default]
    Starting,
    /// The server has found its schema in the database once. It stays ready if the database fails
    /// later: every other server has lost the database too, and a load balancer without any ready
    /// server would keep callers away after it recovers.
    Serving,
    /// The server refuses new calls and finishes the others.
    Draining,
}

/// Shares the server's state. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Readiness(watch::Sender<Phase>);

impl Readiness {
    pub fn set_phase(&self, phase: Phase) {
        self.0.send_replace(phase);
        METRICS.ready.set((phase == Phase::Serving).into());
    }

    pub fn phase(&self) -> Phase {
        *self.0.borrow()
    }

    /// Returns once startup is complete.
    pub async fn started(&self) {
        // It cannot fail while this sender exists.
        let _ = self.0.subscribe().wait_for(|phase| *phase != Phase::Starting).await;
    }
}

/// The routes of every admin listener. `page` formats the metrics.
pub fn routes(readiness: Readiness, page: fn() -> prometheus::Result<String>) -> Router {
    let turns = Arc::new(Semaphore::new(1));
    Router::new()
        .route("/metrics", get(move || metrics(turns.clone(), page)))
        .route("/livez", get(async || "alive\n"))
        .route("/readyz", get(readyz))
        .with_state(readiness)
}

/// Serves requests until it is dropped.
pub async fn serve(listener: TcpListener, routes: Router) {
    http_server::serve(listener, routes, LIMITS).await;
}

async fn readyz(State(readiness): State<Readiness>) -> (StatusCode, &'static str) {
    match readiness.phase() {
        Phase::Starting => (StatusCode::SERVICE_UNAVAILABLE, "starting\n"),
        Phase::Serving => (StatusCode::OK, "ready\n"),
        Phase::Draining => (StatusCode::SERVICE_UNAVAILABLE, "draining\n"),
    }
}

/// All clients share one turn, because they have no identity. Other tasks run between two pages.
async fn metrics(turns: Arc<Semaphore>, page: fn() -> prometheus::Result<String>) -> Response {
    let _turn = turns.acquire().await;
    yield_now().await;

    match page() {
        Ok(text) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
            .into_response(),
        Err(why) => {
            tracing::error!(%why, "cannot format the metrics");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::http::Request;
    use tokio::task::JoinSet;
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_two_pages_of_metrics() {
        static PAGES: AtomicUsize = AtomicUsize::new(0);
        let app =
            routes(Readiness::default(), || Ok(PAGES.fetch_add(1, Ordering::Relaxed).to_string()));
        let mut scrapes = JoinSet::new();
        for _ in 0..32 {
            let request = Request::get("/metrics").body(String::new()).unwrap();
            scrapes.spawn(app.clone().oneshot(request));
        }

        let other_task = tokio::spawn(async {
            for _ in 0..3 {
                yield_now().await;
            }
            PAGES.load(Ordering::Relaxed)
        });
        assert!(other_task.await.unwrap() <= 3);

        scrapes.join_all().await;
        assert_eq!(PAGES.load(Ordering::Relaxed), 32);
    }
}
