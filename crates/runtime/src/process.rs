//! The limits and signals of a process that serves connections.

use anyhow::{Context, Result};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

/// File descriptors reserved for logs, configuration files and key fetches.
const RESERVED_FILE_DESCRIPTORS: usize = 32;

/// `OPEN_MAX` on macOS, which reports no hard limit but may refuse a higher soft one.
const MACOS_MAX_OPEN_FILES: u64 = 10_240;

/// The number of file descriptors available for client connections, after reserving `others`. The
/// process first raises its limit as far as it can.
pub fn open_files(others: usize) -> Result<usize> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let limit = if cfg!(target_os = "macos") { hard.min(MACOS_MAX_OPEN_FILES) } else { hard };
    setrlimit(Resource::RLIMIT_NOFILE, limit, hard)
        .context("cannot raise the limit of open files")?;
    let others = RESERVED_FILE_DESCRIPTORS + others;
    Ok(usize::try_from(limit).unwrap_or(usize::MAX).saturating_sub(others).max(1))
}

/// Waits for Ctrl-C or SIGTERM.
///
/// # Errors
///
/// If the signal handlers cannot be installed.
pub fn stop_signal() -> Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
