//! Whether a login is recent enough to confirm a decision.

use approval_core::error::Error;
use jiff::Timestamp;

use super::{MAX_LOGIN_AGE, jwt};

/// Whether a login was in the last five minutes. An issuer's clock may be slightly ahead of ours.
fn is_fresh(login: Timestamp, now: Timestamp) -> bool {
    let age = now.duration_since(login);
    age <= MAX_LOGIN_AGE && age >= -jwt::LEEWAY
}

/// Fails with [`Error::LoginRequired`] unless there is a fresh login.
pub(super) fn check_login(login: Option<Timestamp>, now: Timestamp) -> Result<(), Error> {
    if login.is_some_and(|time| is_fresh(time, now)) { Ok(()) } else { Err(Error::LoginRequired) }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn a_login_is_fresh_for_five_minutes() {
        let login = Timestamp::UNIX_EPOCH;
        let after = |seconds| is_fresh(login, login + SignedDuration::from_secs(seconds));
        assert!(after(0) && after(300) && !after(301));
        assert!(after(-30) && !after(-3600), "the issuer's clock can be a little ahead");
    }
}
