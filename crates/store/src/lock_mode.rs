//! How a statement takes row locks.

/// Whether to wait for rows that another transaction has locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// Wait, up to a timeout.
    Wait,
    /// Skip locked rows.
    SkipLocked,
}
