//! Detects a job that was cancelled without a signal, as by SSH, Task and invoke.

use std::{
    io,
    os::{fd::AsFd, unix::process::parent_id},
    time::Duration,
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::signal::Signal,
};
use tokio::time::sleep;

use crate::environment::{DETECTS_IGNORED_SIGNALS, is_ignored};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The sign that nobody is waiting for this process any more.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Abandoned {
    #[error("the parent process has exited; start a detached job with nohup")]
    ParentExited,
    #[error("stderr is closed; start a detached job with nohup")]
    StderrClosed,
}

/// The process that started this one.
#[derive(Clone, Copy)]
pub(crate) struct Parent {
    id: u32,
    /// Under `nohup`, the job is meant to outlive its parent.
    is_detached: bool,
}

impl Parent {
    /// Call this early, because it cannot detect a parent that has already exited.
    pub(crate) fn current() -> Self {
        Self { id: parent_id(), is_detached: is_ignored(Signal::SIGHUP) }
    }

    pub(crate) fn check(self) -> Result<(), Abandoned> {
        if self.is_detached {
            return Ok(());
        }
        // Where we cannot detect `nohup`, a new parent may be intended.
        if DETECTS_IGNORED_SIGNALS && parent_id() != self.id {
            return Err(Abandoned::ParentExited);
        }
        if is_stderr_closed() {
            return Err(Abandoned::StderrClosed);
        }
        Ok(())
    }

    /// Returns once [`Self::check`] fails.
    pub(crate) async fn until_gone(self) {
        while self.check().is_ok() {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Polls, because a write would appear in the job's log, and would block on a full pipe.
fn is_stderr_closed() -> bool {
    let stderr = io::stderr();
    let mut polled = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
    let closed = PollFlags::POLLERR | PollFlags::POLLHUP;
    poll(&mut polled, PollTimeout::ZERO).is_ok()
        && polled[0].revents().is_some_and(|events| events.intersects(closed))
}
