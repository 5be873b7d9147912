//! The values of `--wait`.

use std::time::Duration;

use approval_core::duration;

/// Commands repeat their call while they wait, because the API limits one call to 60 s. 24 h is
/// the longest timeout that we have tried with coding agents, and the default request lifetime.
pub(crate) fn up_to_a_day(text: &str) -> Result<Duration, String> {
    let wait = duration::parse(text).map_err(|_| "must be a duration, such as 30s")?;
    let wait = Duration::try_from(wait).ok().filter(|wait| *wait <= Duration::from_hours(24));
    wait.ok_or_else(|| "must be between 0s and 24h".to_owned())
}
