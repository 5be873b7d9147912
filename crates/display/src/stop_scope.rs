//! Describes the scope of a stop.

use std::fmt;

use approval_api::{escape::quoted, proto::Stop};

use crate::workspace_names::id_with_name;

/// Displays as `everything in w1 for sam in the namespace acme`. Its fields are not escaped.
#[derive(Clone, Copy, Debug)]
pub struct StopScope<'a> {
    /// `None` only if the reader has no other namespace, or the text around it names this one.
    /// Otherwise "everything" would promise that all tenants are stopped.
    pub namespace: Option<&'a str>,
    /// Empty for all workspaces.
    pub workspace_id: &'a str,
    /// Empty if it is unknown.
    pub workspace_name: &'a str,
    /// Empty for everybody.
    pub requester: &'a str,
}

impl<'a> StopScope<'a> {
    pub fn of(stop: &'a Stop) -> Self {
        Self {
            namespace: Some(&stop.namespace),
            workspace_id: &stop.workspace_id,
            workspace_name: "",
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
        if !self.requester.is_empty() {
            write!(f, " for {}", quoted(self.requester))?;
        }
        if let Some(namespace) = self.namespace {
            write!(f, " in the namespace {}", quoted(namespace))?;
        }
        Ok(())
    }
}
