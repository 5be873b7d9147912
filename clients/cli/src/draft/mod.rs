//! Drafts a backend of the policy: reads pass, and writes are held.
//!
//! For HTTP, the method decides, and a description only adds exceptions. For an MCP server, each
//! tool's `readOnlyHint` decides. Words in names and summaries miss too many dangerous operations,
//! so they can hold a read, but never allow a write.
//!
//! The input is untrusted. All of it reaches the draft through `output`, which escapes it.

use approval_api::names::{BackendName, WorkspaceId};

pub(crate) use self::{
    graphql::for_graphql,
    grpc::from_descriptors,
    http::{from_openapi, without_description},
    tools::from_tools,
};

mod graphql;
mod grpc;
mod http;
mod openapi;
mod output;
mod path;
mod secrets;
#[cfg(test)]
mod tests;
mod tools;

/// Why no backend can be drafted. The message is safe to print.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct DraftError(String);

/// What the author chooses for any kind of draft.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// The backend's name starts each action's name, so it can have at most 32 characters.
    pub(crate) backend: BackendName,
    /// The workspace of all held requests. `None`: the backend's name.
    pub(crate) workspace: Option<WorkspaceId>,
    /// Whether people may approve what their own agent requests.
    pub(crate) self_approval: bool,
    /// Whether the backend starts in observe mode, which lets every request pass.
    pub(crate) observe: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Draft {
    /// TOML to append to a policy: one backend and its actions. It grants no role.
    pub(crate) text: String,
    /// Problems that need a review, each on one line and safe to print. They also appear in `text`.
    pub(crate) warnings: Vec<String>,
    /// The number of routes or tools that need an approval.
    pub(crate) held: usize,
    /// The number of routes or tools that need none.
    pub(crate) allowed: usize,
}
