//! Describes the scope and the effect of a stop.

use std::fmt;

use approval_api::{escape::quoted, proto::Stop};

use crate::workspace_names::id_with_name;

/// Maximum number of open approvals that are counted for a stop.
pub const MAX_COUNTED_APPROVALS: u32 = 1_000;

/// Follows the workspace of a stop that may have missed its target.
pub const UNREGISTERED_NOTE: &str = "(not a registered id)";

/// Displays as `everything in w1 for sam in the namespace acme`. Its fields are not escaped.
#[derive(Clone, Copy, Debug)]
pub struct StopScope<'a> {
    /// The stopped namespace. `None` only if the reader has no other namespace, or the text around
    /// it names this one. Otherwise "everything" would promise that all tenants are stopped.
    pub namespace: Option<&'a str>,
    /// The root of the stopped subtree. Empty if all workspaces are stopped.
    pub workspace_id: &'a str,
    /// That workspace's display name. Empty if it is unknown.
    pub workspace_name: &'a str,
    pub workspace_unregistered: bool,
    /// The stopped principal or person. Empty if everybody is stopped.
    pub requester: &'a str,
}

impl<'a> StopScope<'a> {
    pub fn of(stop: &'a Stop) -> Self {
        Self {
            namespace: Some(&stop.namespace),
            workspace_id: &stop.workspace_id,
            workspace_name: "",
            workspace_unregistered: stop.workspace_unregistered(),
            requester: &stop.requester,
        }
    }
}

impl fmt::Display for StopScope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("everything")?;
        if !self.workspace_id.is_empty() {
            write!(f, " in {}", id_with_name(self.workspace_id, self.workspace_name))?;
        }
        if self.workspace_unregistered {
            write!(f, " {UNREGISTERED_NOTE}")?;
        }
        if !self.requester.is_empty() {
            write!(f, " for {}", quoted(self.requester))?;
        }
        if let Some(namespace) = self.namespace {
            write!(f, " in the namespace {}", quoted(namespace))?;
        }
        Ok(())
    }
}

/// Describes the effect of a stop. `ended` is the number of requests and approvals that it cancels,
/// or `None` if unknown.
pub fn stop_impact(ended: Option<u32>, warning: &str) -> String {
    let ended = match ended {
        None => "Open requests and approvals will be cancelled".to_owned(),
        Some(0) => "No requests or approvals are open".to_owned(),
        Some(1) => "1 open request or approval will be cancelled".to_owned(),
        Some(MAX_COUNTED_APPROVALS) => {
            format!("{MAX_COUNTED_APPROVALS} or more open requests and approvals will be cancelled")
        }
        Some(count) => format!("{count} open requests and approvals will be cancelled"),
    };
    if warning.is_empty() { format!("{ended}.") } else { format!("{ended}: {warning}.") }
}
