//! Roles, and the bindings that grant them.

use approval_api::{
    names::{Action, Namespace, Principal, WorkspaceId},
    selector::Selector,
};

use crate::group_pattern::{Captures, GroupPattern};

/// A role. `auth::permissions` says which calls each role allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Requests approvals, withdraws requests and reports results.
    Requester,
    /// Decides, revokes and reads.
    Approver,
    /// Reads.
    Viewer,
    /// Changes the workspace tree, and reads.
    Admin,
    /// Stops operations in an emergency, and reads. Cannot resume.
    Stopper,
    /// A program that decides reviewable requests, and reads those of its actions. Its principal
    /// has no other role.
    Reviewer,
}

impl Role {
    /// The keyword in the policy file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Requester => "requester",
            Self::Approver => "approver",
            Self::Viewer => "viewer",
            Self::Admin => "admin",
            Self::Stopper => "stopper",
            Self::Reviewer => "reviewer",
        }
    }

    /// Whether its bindings list `actions`.
    pub fn has_actions(self) -> bool {
        match self {
            Self::Approver | Self::Reviewer => true,
            Self::Requester | Self::Viewer | Self::Admin | Self::Stopper => false,
        }
    }

    /// Whether a distrusted principal loses this role.
    pub(crate) fn needs_trust(self) -> bool {
        match self {
            Self::Approver | Self::Stopper | Self::Reviewer => true,
            Self::Requester | Self::Viewer | Self::Admin => false,
        }
    }
}

/// Gives a role to principals and groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    pub role: Role,
    pub principals: Vec<Principal>,
    /// The groups, `<authenticator>:<group>`.
    pub groups: Vec<Principal>,
    /// The groups with placeholders. All have the same ones, and what they capture is empty below.
    pub patterns: Vec<GroupPattern>,
    pub namespaces: Selector<Namespace>,
    /// The workspaces, including their descendants.
    pub workspaces: Selector<WorkspaceId>,
    /// For approvers and reviewers: the actions.
    pub actions: Selector<Action>,
}

impl Binding {
    /// The binding's groups as the policy writes them, including those with placeholders.
    pub fn group_names(&self) -> impl Iterator<Item = String> {
        let groups = self.groups.iter().map(ToString::to_string);
        groups.chain(self.patterns.iter().map(ToString::to_string))
    }

    pub fn captures_namespace(&self) -> bool {
        self.patterns.iter().any(GroupPattern::has_namespace)
    }

    pub fn captures_workspace(&self) -> bool {
        self.patterns.iter().any(GroupPattern::has_workspace)
    }

    /// Whether the policy cannot list its holders.
    pub(crate) fn has_groups(&self) -> bool {
        !self.groups.is_empty() || !self.patterns.is_empty()
    }

    /// The plain binding that one of its patterns gives to a group.
    pub(crate) fn captured_by(&self, group: &Principal) -> Option<Self> {
        let Captures { namespace, workspace } =
            self.patterns.iter().find_map(|pattern| pattern.captures(group))?;
        Some(Self {
            role: self.role,
            principals: Vec::new(),
            groups: vec![group.clone()],
            patterns: Vec::new(),
            namespaces: namespace
                .map_or_else(|| self.namespaces.clone(), |one| Selector::Some(vec![one])),
            workspaces: workspace
                .map_or_else(|| self.workspaces.clone(), |one| Selector::Some(vec![one])),
            actions: self.actions.clone(),
        })
    }

    /// The principals and groups that hold it in the first workspace of a path.
    pub(crate) fn holders(
        &self,
        namespace: &Namespace,
        path: &[WorkspaceId],
    ) -> (&[Principal], Vec<Principal>) {
        if self.applies_in(namespace, path) {
            return (&self.principals, self.groups.clone());
        }

        let groups = self.patterns.iter().flat_map(|pattern| {
            path.iter().filter_map(|workspace| pattern.group(namespace, workspace))
        });
        let groups = groups.filter(|group| {
            self.captured_by(group).is_some_and(|binding| binding.applies_in(namespace, path))
        });
        (&[], groups.collect())
    }

    pub(crate) fn applies_in(&self, namespace: &Namespace, path: &[WorkspaceId]) -> bool {
        self.namespaces.selects(namespace)
            && path.iter().any(|workspace| self.workspaces.selects(workspace))
    }

    /// Whether its holders may read the policy's text. That names every tenant and approver, and
    /// the conditions under which nobody is asked.
    pub fn may_read_policy(&self) -> bool {
        let is_global = self.namespaces == Selector::All && self.workspaces == Selector::All;
        match self.role {
            Role::Viewer | Role::Admin => is_global,
            Role::Requester | Role::Approver | Role::Stopper | Role::Reviewer => false,
        }
    }

    /// Whether it is for this action, or for all unlisted ones.
    pub(crate) fn decides(&self, action: Option<&Action>) -> bool {
        match action {
            Some(action) => self.actions.selects(action),
            None => self.actions == Selector::All,
        }
    }
}
