//! Describes the scope and the effect of a stop.

use std::fmt;

use approval_api::{escape::quoted, proto::Stop};
use approval_core::approval::{stop::ERASED_PRINCIPAL, stop_match::UnknownPart};

use crate::{
    ERASED_REQUESTER,
    stop_input::{Intent, only_name_read},
    workspace_names::id_with_name,
};

/// Maximum number of open approvals that are counted for a stop.
pub const MAX_COUNTED_APPROVALS: u32 = 1_000;

/// Follows the workspace of a stop that may have missed its target.
pub const UNREGISTERED_NOTE: &str = "(not a registered id)";

/// Replaces "stopped" in the headline of a stop that matches no known requester or workspace.
pub const MATCHES_NOBODY: &str = "stop matches nobody so far";

/// Replaces "stopped" in the headline of a stop that may match nobody, because the check failed.
pub const NOT_CHECKED: &str = "stopped, but not checked against the known names";

/// The reason that is offered for resuming a stop whose name was corrected.
pub const MISTYPED_REASON: &str = "The name was mistyped, and matched nobody.";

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
            write!(f, " for {}", stopped_requester(self.requester, quoted))?;
        }
        if let Some(namespace) = self.namespace {
            write!(f, " in the namespace {}", quoted(namespace))?;
        }
        Ok(())
    }
}

/// A stop's requester, formatted by `name`. A requester called "everyone" must not look like a stop
/// of everyone, and a list must not look like a stop of everybody on it.
pub fn stopped_requester(requester: &str, name: fn(&str) -> String) -> String {
    if requester == ERASED_PRINCIPAL {
        return ERASED_REQUESTER.to_owned();
    }
    if let Some(only) = only_name_read(requester) {
        return format!("only {}, out of {}", name(&only), name(requester));
    }
    match Intent::of(requester) {
        Some(Intent::Everybody) => format!("the requester named {}", name(requester)),
        Some(Intent::Several) | None => name(requester),
    }
}

/// Why a stop matches nobody, as a clause.
pub fn stop_warning(unknown: UnknownPart, has_workspace: bool) -> &'static str {
    match unknown {
        UnknownPart::Namespace => {
            "this namespace has no workspaces, requests or budget uses; check that you meant it"
        }
        UnknownPart::Workspace => "no such workspace is known; check its spelling and case",
        UnknownPart::Requester if has_workspace => {
            "nobody with this name has requested an approval in this workspace"
        }
        UnknownPart::Requester => "nobody with this name has requested an approval",
    }
}

/// Describes the effect of a stop. `ended` is the number of requests and approvals that it cancels,
/// or `None` if unknown.
pub fn stop_impact(ended: Option<u32>, warning: &str) -> String {
    let ended = match ended {
        None => format!("Open requests and approvals will be cancelled, {NOT_COUNTED}"),
        Some(0) => "No requests or approvals are open".to_owned(),
        Some(count) => format!("{} will be cancelled", open_approvals(count)),
    };
    if warning.is_empty() { format!("{ended}.") } else { format!("{ended}: {warning}.") }
}

/// Like [`stop_impact`], for a stop that is active. Its approvals can no longer be used, even if
/// the server has yet to close them.
pub fn past_stop_impact(ended: Option<u32>) -> String {
    match ended {
        None => format!("Open requests and approvals were cancelled, {NOT_COUNTED}."),
        Some(0) => "No requests or approvals were open.".to_owned(),
        Some(1) => format!("{} was cancelled.", open_approvals(1)),
        Some(count) => format!("{} were cancelled.", open_approvals(count)),
    }
}

const NOT_COUNTED: &str = "but their number is unknown, because counting took too long";

fn open_approvals(count: u32) -> String {
    match count {
        1 => "1 open request or approval".to_owned(),
        MAX_COUNTED_APPROVALS => format!("{count} or more open requests and approvals"),
        _ => format!("{count} open requests and approvals"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_count_is_not_shown_as_none() {
        assert!(stop_impact(None, "").contains("their number is unknown"));
        assert!(past_stop_impact(None).contains("their number is unknown"));
    }
}
