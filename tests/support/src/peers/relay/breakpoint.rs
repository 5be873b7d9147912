//! Suspends a server between two of its statements, so that a test can change the database at
//! exactly that point.

use std::{pin::pin, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::Barrier;

use super::Relay;

/// A statement's label, and the barrier at which the relay meets the test twice: when the response
/// arrives, and when it may pass.
#[derive(Default)]
pub(super) struct Breakpoint(Mutex<Option<(&'static str, Arc<Barrier>)>>);

impl Breakpoint {
    /// Call this before the start of a statement's response is passed on.
    pub(super) async fn hold_response(&self, statement: &str) {
        let reached = self.0.lock().take_if(|(label, _)| *label == statement);
        if let Some((_, barrier)) = reached {
            barrier.wait().await;
            barrier.wait().await;
        }
    }
}

impl Relay {
    /// Runs `work`, and holds back the first response to the statement with this label until
    /// `interruption` has run. Returns both results.
    pub async fn interrupt_after<T, U>(
        &self,
        label: &'static str,
        work: impl Future<Output = T>,
        interruption: impl Future<Output = U>,
    ) -> (T, U) {
        let barrier = Arc::new(Barrier::new(2));
        let Breakpoint(breakpoint) = &self.shared.faults.breakpoint;
        *breakpoint.lock() = Some((label, barrier.clone()));

        let mut work = pin!(work);
        tokio::select! {
            _ = barrier.wait() => {}
            _ = &mut work => panic!("the work has ended without the statement {label}"),
        }

        let interrupted = interruption.await;
        barrier.wait().await;
        (work.await, interrupted)
    }
}
