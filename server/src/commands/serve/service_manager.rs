//! Notifies the service manager of the server's state, if `NOTIFY_SOCKET` is set.

use sd_notify::NotifyState;

/// The server is ready for calls.
pub(super) fn ready() {
    notify(NotifyState::Ready);
}

/// The server is shutting down.
pub(super) fn stopping() {
    notify(NotifyState::Stopping);
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify the service manager");
    }
}
