//! The reason of a request: where the agent runs, and the model's description of the command.
//!
//! An approval does not cover the reason, so these facts inform approvers and permit nothing.

use std::path::Path;

use super::{git::git_head, payload::ToolCall};
use crate::environment::host_name;

/// The API's limit.
const MAX_REASON_CHARS: usize = 2_000;

/// Shortens the description, so `call` must already be masked.
pub(super) fn of(call: &ToolCall) -> String {
    let mut directory = Path::new(&call.cwd).to_owned();
    directory.extend(call.chosen_directories());
    compose(&host_name(), git_head(&directory).as_deref(), &call.description)
}

/// The origin comes first, so that a description can neither imitate it nor push it out of view.
fn compose(host: &str, head: Option<&str>, description: &str) -> String {
    let head = head.map(|head| format!(", {head}")).unwrap_or_default();
    let separator = if description.is_empty() { "" } else { ": " };
    format!("From {host}{head}{separator}{description}").chars().take(MAX_REASON_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_precedes_the_description() {
        assert_eq!(compose("pc", None, ""), "From pc");
        assert_eq!(compose("pc", Some("branch main"), "Tidy up"), "From pc, branch main: Tidy up");
        assert_eq!(compose("pc", None, &"é".repeat(3_000)).chars().count(), MAX_REASON_CHARS);
    }
}
