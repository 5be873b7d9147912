//! Returns freed memory to the operating system.

/// Call it after the policy was parsed. glibc keeps freed pages that lie below live allocations, so
/// a server would otherwise stay at the peak of its largest reload (malloc_trim(3)).
pub(super) fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "neither std nor nix wraps malloc_trim")]
    // SAFETY: It takes no pointer, has no precondition, and is thread-safe.
    unsafe {
        nix::libc::malloc_trim(0);
    }
}
