//! The reason of a request: where the agent runs, and the model's description of the command.
//!
//! An approval does not cover the reason, so these facts inform approvers and permit nothing.

use super::payload::ToolCall;
use crate::environment::host_name;

/// The API's limit.
const MAX_REASON_CHARS: usize = 2_000;

/// Shortens the description, so `call` must already be masked.
pub(super) fn of(call: &ToolCall) -> String {
    compose(&host_name(), &call.description)
}

/// The origin comes first, so that a description can neither imitate it nor push it out of view.
fn compose(host: &str, description: &str) -> String {
    let separator = if description.is_empty() { "" } else { ": " };
    format!("From {host}{separator}{description}").chars().take(MAX_REASON_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_precedes_the_description() {
        assert_eq!(compose("pc", ""), "From pc");
        assert_eq!(compose("pc", "Tidy up"), "From pc: Tidy up");
        assert_eq!(compose("pc", &"é".repeat(3_000)).chars().count(), MAX_REASON_CHARS);
    }
}
