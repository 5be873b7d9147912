//! The values of `--wait`.

use std::time::Duration;

use approval_core::parse::duration;

/// For a command that waits in one call, which the API limits to 60 s.
pub(crate) fn up_to_a_minute(text: &str) -> Result<Duration, String> {
    parse(text, Duration::from_secs(60), "60s")
}

/// For a command that repeats its call while it waits. 24 h is the longest timeout that we have
/// tried with coding agents, and the default lifetime of a request.
pub(crate) fn up_to_a_day(text: &str) -> Result<Duration, String> {
    parse(text, Duration::from_hours(24), "24h")
}

fn parse(text: &str, max: Duration, max_text: &str) -> Result<Duration, String> {
    let wait = duration::parse(text).map_err(|_| "must be a duration, such as 30s")?;
    let wait = Duration::try_from(wait).ok().filter(|wait| *wait <= max);
    wait.ok_or_else(|| format!("must be between 0s and {max_text}"))
}
