//! Drafts a backend of the policy from an OpenAPI description or the tools of an MCP server.
//!
//! Only the HTTP method, or a tool's `readOnlyHint`, decides between allowing and holding. Words in
//! names and summaries miss too many dangerous operations, so they only sort and annotate.
//!
//! The input is untrusted. All of it reaches the draft through [`output`], which escapes it.

use std::collections::BTreeSet;

use approval_api::names::BackendName;

pub use self::{openapi::from_openapi, tools::from_tools};

mod openapi;
mod output;
mod path;
mod secrets;
#[cfg(test)]
mod tests;
mod tools;
mod words;

/// Maximum number of operations or tools in one draft. Nobody would review more, and policy load
/// time is quadratic in the number of routes.
pub const MAX_OPERATIONS: usize = 5_000;

/// Action names start with the backend's name, and need room for more.
const MAX_BACKEND_NAME_CHARS: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// TOML to append to a policy: one backend in observe mode, and its actions.
    pub text: String,
    /// Problems that need a review, each on one line and safe to print. They also appear in `text`.
    pub warnings: Vec<String>,
    /// The number of routes or tools that need an approval.
    pub held: usize,
    /// The number of routes or tools that need none.
    pub allowed: usize,
}

/// One route or tool of a draft.
struct Entry {
    /// The route's template, or the tool's name.
    target: String,
    /// The summary of each operation that it matches. There is at least one.
    summaries: Vec<String>,
    /// The lower-case ASCII words of the action's name, without the backend's name.
    name: Vec<String>,
    class: Class,
    /// The sources of its secrets, such as `body:/password`.
    redact: BTreeSet<String>,
}

/// How an operation is treated, in the order in which a reviewer should read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// Held, with a suggestion of high severity.
    DestructiveWrite,
    Write,
    /// Allowed, with a warning that it sounds like a write.
    SuspectRead,
    Read,
}

impl Class {
    fn is_held(self) -> bool {
        match self {
            Self::DestructiveWrite | Self::Write => true,
            Self::SuspectRead | Self::Read => false,
        }
    }
}

impl Entry {
    /// Merges an operation that the policy cannot distinguish from this one. The stricter class
    /// wins.
    fn merge(&mut self, other: Self) {
        self.summaries.extend(other.summaries);
        self.redact.extend(other.redact);
        self.class = self.class.min(other.class);
    }
}

fn check_backend_name(backend: &BackendName) -> Result<(), String> {
    if backend.as_str().len() > MAX_BACKEND_NAME_CHARS {
        return Err(format!(
            "the backend's name starts each action's name, so it can have at most \
             {MAX_BACKEND_NAME_CHARS} characters"
        ));
    }
    Ok(())
}
