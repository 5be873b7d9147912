//! Starts an async runtime, for the commands that turn out to need one.

use std::{io, pin::Pin};

use tokio::runtime::Builder;

/// Runs a command and all its tasks on the calling thread.
pub(crate) fn on_this_thread<T, E: From<io::Error>>(
    command: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    block_on(&mut Builder::new_current_thread(), Box::pin(command))
}

/// Runs a command that may block on a prompt, a pager or a pipe. A second thread keeps its
/// connection alive meanwhile.
pub(crate) fn with_worker<T, E: From<io::Error>>(
    command: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    block_on(Builder::new_multi_thread().worker_threads(1), Box::pin(command))
}

/// The future's type is erased, or the scheduler would be compiled once for each command.
fn block_on<T, E: From<io::Error>>(
    builder: &mut Builder,
    command: Pin<Box<dyn Future<Output = Result<T, E>> + '_>>,
) -> Result<T, E> {
    let runtime = builder.enable_all().build()?;
    let done = runtime.block_on(command);
    // Exits without waiting for a thread that still reads from a pipe.
    runtime.shutdown_background();
    done
}
