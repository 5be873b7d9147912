//! Returns freed memory to the operating system.

use std::time::Duration;

use tokio::{task::spawn_blocking, time::sleep};

/// Calls and background tasks hold the old policy for a moment after a reload.
const TRIM_DELAY: Duration = Duration::from_secs(2);

/// Call it after the policy was parsed. glibc keeps freed pages that lie below live allocations, so
/// a server would otherwise stay at the peak of its largest reload (malloc_trim(3)).
pub(super) async fn trim_soon() {
    sleep(TRIM_DELAY).await;
    spawn_blocking(trim);
}

fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "neither std nor nix wraps malloc_trim")]
    // SAFETY: It takes no pointer, has no precondition, and is thread-safe.
    unsafe {
        nix::libc::malloc_trim(0);
    }
}
