//! The executor's answer: "done", or "again, because …".
//!
//! A handler chooses a call's permissions and terms without holding a lock, so they can be outdated
//! by the time of the commit. That is no error of the caller's, and the handler starts over.

use approval_core::error::Error;

/// The result of work that may have to start over.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Attempt<T> {
    Done(T),
    /// Nothing was changed.
    Again(RetryCause),
}

/// Why work has to start over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryCause {
    /// The policy and tokens were reloaded after the caller's permissions were checked.
    PolicyReloaded,
    /// The workspace's ancestors or tags have changed since the call's terms were chosen.
    WorkspaceMoved,
    /// The request is from an older policy, so the handler must compare its terms with the current
    /// ones before it is approved.
    TermsUnchecked,
    /// The operation stopped needing an approval while the call prepared to wait for one.
    NoLongerGated,
}

impl<T> Attempt<T> {
    /// The result, for work that depends only on the policy and does not repeat itself.
    ///
    /// # Errors
    ///
    /// [`Error::PolicyReloaded`], which asks the caller to retry. Any other cause is a bug.
    pub fn or_fail(self) -> Result<T, Error> {
        match self {
            Self::Done(result) => Ok(result),
            Self::Again(RetryCause::PolicyReloaded) => Err(Error::PolicyReloaded),
            Self::Again(cause) => Err(Error::internal(format!("not retried after {cause:?}"))),
        }
    }

    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Attempt<U> {
        match self {
            Self::Done(result) => Attempt::Done(convert(result)),
            Self::Again(cause) => Attempt::Again(cause),
        }
    }
}
