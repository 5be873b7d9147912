//! Starts an async runtime, for the commands that turn out to need one.

use std::io;

use tokio::runtime::Builder;

/// Runs a command and all its tasks on the calling thread.
pub(crate) fn on_this_thread<T, E: From<io::Error>>(
    command: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    block_on(&mut Builder::new_current_thread(), command)
}

/// Runs a command that may block on a prompt, a pager or a pipe. A second thread keeps its
/// connection alive meanwhile.
pub(crate) fn with_worker<T, E: From<io::Error>>(
    command: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    block_on(Builder::new_multi_thread().worker_threads(1), command)
}

fn block_on<T, E: From<io::Error>>(
    builder: &mut Builder,
    command: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let runtime = builder.enable_all().build()?;
    let done = runtime.block_on(Box::pin(command));
    // Exits without waiting for a thread that still reads from a pipe.
    runtime.shutdown_background();
    done
}
