//! How a hook refuses a coding agent's call.

use std::io::{self, IsTerminal, Write};

use serde_json::json;

/// Prints a refusal on stdout, in the formats of all agents at once. The caller must also print the
/// reason on stderr, and exit with 2.
///
/// It must not have `hookSpecificOutput`, because Copilot CLI 1.0.102 then drops the reason.
pub fn print_refusal(reason: &str) {
    let refusal = json!({
        "decision": "block",
        "reason": reason,
        "permissionDecision": "deny",
        "permissionDecisionReason": reason,
        "cancel": true,
        "errorMessage": reason,
    });
    // If the stream is closed, the exit code still refuses the call.
    if !io::stdout().is_terminal() {
        let _ = writeln!(io::stdout(), "{refusal}");
    }
}
