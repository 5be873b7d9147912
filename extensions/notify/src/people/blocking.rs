//! Keeps long computations from delaying the other tasks of the runtime, such as the gate's.

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
};

/// Runs `work` after handing this thread's other tasks to another thread. A single-threaded runtime
/// cannot do that, so its tasks wait.
pub(super) fn run<T>(work: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        block_in_place(work)
    } else {
        work()
    }
}
