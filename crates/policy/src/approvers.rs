//! Checks whether there are enough approvers. This is only possible if the policy names all of
//! them, because a group may have any number of members.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use approval_api::names::{Action, Namespace, Principal, WorkspaceId};
use approval_core::approval::{
    Approval,
    people::{Actor, People},
};
use approval_routes::{GateRule, backend::Backend};

use super::{Binding, Policy, Role, Rule, UnlistedActions, named_approvers::NamedApprovers};

/// The principals that some bindings name as approvers. `None` if groups are approvers, too.
pub(super) fn named<'a>(
    bindings: impl IntoIterator<Item = &'a Binding>,
    people: &People,
) -> Option<Vec<Actor>> {
    let mut named = BTreeSet::new();
    for binding in bindings.into_iter().filter(|binding| binding.role == Role::Approver) {
        if binding.has_groups() {
            return None;
        }
        named.extend(binding.principals.iter().filter(|one| !people.is_distrusted(one)));
    }
    Some(named.into_iter().map(Actor::without_alias).collect())
}

impl Policy {
    /// The roles of each principal that a binding names. A distrusted one is no approver or
    /// stopper.
    pub fn named_roles(&self) -> BTreeMap<&Principal, BTreeSet<Role>> {
        let mut roles: BTreeMap<&Principal, BTreeSet<Role>> = BTreeMap::new();
        for binding in self.bindings() {
            for principal in &binding.principals {
                if !binding.role.needs_trust() || !self.people().is_distrusted(principal) {
                    roles.entry(principal).or_default().insert(binding.role);
                }
            }
        }
        roles
    }

    /// Why a pending request cannot be approved, as far as the policy can tell: it names too few
    /// people besides the requester. `path` is its workspace and the ancestors, and is empty if the
    /// workspace is not registered.
    pub fn blocked_reason(&self, approval: &Approval, path: &[WorkspaceId]) -> Option<String> {
        let request = &approval.request;
        let people = &self.people_for(approval, path);
        let action = &request.operation.action;
        let is_registered = !path.is_empty();
        let path =
            if is_registered { path } else { slice::from_ref(&request.operation.workspace_id) };

        let named = self.binding_index.named_approvers(&request.namespace, action, path)?;
        let eligible = approval.count_eligible(named.cloned(), people);
        let needed = request.approvals_required;
        if eligible >= needed as usize {
            return None;
        }

        let who = match eligible {
            0 => "nobody".to_owned(),
            1 => "only 1 person".to_owned(),
            _ => format!("only {eligible} people"),
        };

        let mut reason = format!("{needed} must approve, but the policy names {who} who can");
        if !is_registered {
            reason += "; the workspace is not registered, so it inherits no approvers";
        }
        // A request keeps its quorum when the policy lowers it, and every retry joins the request.
        if eligible > 0 && request.policy_digest != self.digest {
            reason += "; if the quorum was lowered since, an approver can deny it and allow asking \
                       again";
        }
        Some(reason)
    }

    /// The principals and the groups that may decide an action. `path` is its workspace and the
    /// ancestors.
    pub fn approvers(
        &self,
        namespace: &Namespace,
        action: &Action,
        path: &[WorkspaceId],
    ) -> (BTreeSet<&Principal>, BTreeSet<Principal>) {
        let mut all_principals = BTreeSet::new();
        let mut all_groups = BTreeSet::new();
        for binding in self.bindings() {
            if binding.role == Role::Approver && binding.actions.selects(action) {
                let (principals, groups) = binding.holders(namespace, path);
                all_principals.extend(principals);
                all_groups.extend(groups);
            }
        }
        (all_principals, all_groups)
    }

    /// The principals and the groups that the policy lets approve a request, excluding its
    /// requester and anyone who has already approved. `path` is its workspace and the ancestors.
    pub fn remaining_approvers(
        &self,
        approval: &Approval,
        path: &[WorkspaceId],
    ) -> (BTreeSet<&Principal>, BTreeSet<Principal>) {
        let request = &approval.request;
        let (mut principals, groups) =
            self.approvers(&request.namespace, &request.operation.action, path);

        // The policy does not know the groups of a principal, so assume that the principal is in
        // every group that the request requires.
        let people = self.people_for(approval, path);
        principals.retain(|principal| {
            let actor = Actor::without_alias(principal);
            let mut verdicts = approval.status.verdicts.iter();
            verdicts.all(|verdict| verdict.approver != actor.principal)
                && approval.would_count(&actor, &request.approvers_from, &people)
        });
        (principals, groups)
    }

    /// The person that a request was made for, if the policy lets them approve it alone. `None`
    /// also if that depends on their groups, which the policy does not know. Later verdicts do not
    /// change the answer. `path` is its workspace and the ancestors.
    pub fn self_approver(&self, approval: &Approval, path: &[WorkspaceId]) -> Option<Actor> {
        let request = &approval.request;
        let owner = request.operation.on_behalf_of.as_ref()?;
        if request.approvals_required != 1 || !request.approvers_from.is_empty() {
            return None;
        }
        let mut undecided = approval.clone();
        undecided.status.verdicts = Default::default();
        let (principals, _) = self.remaining_approvers(&undecided, path);
        let mut actors = principals.into_iter().map(Actor::without_alias);
        actors.find(|actor| self.people().is_name_of(owner, actor))
    }

    /// The actions that need all of their named approvers, with the number of approvers. Such a
    /// request can never be approved if one of them is the requester. `None` stands for unlisted
    /// actions.
    pub fn quorums_of_all(&self) -> Vec<(Option<&Action>, u32)> {
        let listed = self.actions().iter().map(|(action, rule)| (Some(action), rule));
        let gates_others = self.unlisted_actions() == UnlistedActions::Gate;
        let gated = listed.chain(gates_others.then_some((None, self.defaults())));
        let approvers = NamedApprovers::new(self.bindings(), self.people());
        let needs_all =
            gated.filter(|(action, rule)| self.needs_all_approvers(&approvers, *action, rule));
        needs_all.map(|(action, rule)| (action, rule.approvals_required)).collect()
    }

    /// Warnings about gated routes and tools that nobody may request, or nobody may approve. Only
    /// the first route or tool is reported for each backend, workspace and role. A policy without
    /// bindings gets no warnings.
    pub(super) fn unusable_routes(&self) -> Vec<String> {
        if self.bindings().is_empty() {
            return Vec::new();
        }

        let mut warnings = Vec::new();
        let mut seen = BTreeSet::new();
        for backend in self.backends().iter() {
            let routes = backend
                .routes
                .routes
                .iter()
                .map(|one| (one.request.to_string(), one.effect.gate_rule()));
            let tools = backend.routes.tools.iter();
            let tools =
                tools.map(|one| (format!("the tool {:?}", one.tool), one.effect.gate_rule()));

            for (name, gate) in routes.chain(tools) {
                let Some(gate) = gate else { continue };
                let workspace = gate.workspace_id.constant();
                for (role, verb) in [(Role::Requester, "request"), (Role::Approver, "approve")] {
                    if !self.is_granted(role, backend, gate)
                        && seen.insert((backend.name.as_str(), workspace, role))
                    {
                        let place = match workspace {
                            Some(workspace) => {
                                format!(" and the workspace {workspace:?} or an ancestor")
                            }
                            None => String::new(),
                        };
                        warnings.push(format!(
                            "nobody may {verb} {name} of the backend {}: add a binding with \
                             role = \"{}\" for {}{place}",
                            backend.name,
                            role.as_str(),
                            gate.action,
                        ));
                    }
                }
            }
        }

        warnings
    }

    /// Whether anybody has the role for a gate rule. If the rule has a fixed workspace, the
    /// binding must cover that workspace.
    fn is_granted(&self, role: Role, backend: &Backend, gate: &GateRule) -> bool {
        let workspace = gate.workspace_id.constant().and_then(|one| WorkspaceId::parse(one).ok());
        self.bindings().iter().any(|binding| {
            binding.role == role
                && (binding.captures_namespace() || binding.namespaces.selects(&gate.namespace))
                && workspace.as_ref().is_none_or(|one| {
                    binding.captures_workspace() || binding.workspaces.selects(one)
                })
                && (role == Role::Requester || binding.actions.selects(&gate.action))
                && (binding.has_groups()
                    || binding
                        .principals
                        .iter()
                        .any(|principal| self.can_use_role(principal, role, backend)))
        })
    }

    fn can_use_role(&self, principal: &Principal, role: Role, backend: &Backend) -> bool {
        match role {
            Role::Requester => backend.principals.selects(principal),
            Role::Approver | Role::Viewer | Role::Admin | Role::Stopper | Role::Reviewer => {
                !self.people().is_distrusted(principal)
            }
        }
    }

    /// Whether the quorum needs every named approver, although one of them may be the requester.
    fn needs_all_approvers(
        &self,
        all: &NamedApprovers<'_>,
        action: Option<&Action>,
        rule: &Rule,
    ) -> bool {
        let required = rule.approvals_required as usize;
        let Some(approvers) = all.if_fewer_than(required + 1, action) else { return false };
        // With `self_approval`, only the calling principal cannot approve.
        self.people().count(&approvers) == required
            && (!rule.self_approval || approvers.iter().any(|one| self.may_request(one)))
    }

    /// Whether a person may hold the role of a requester.
    fn may_request(&self, person: &Actor) -> bool {
        let mut requesters = self.bindings().iter().filter(|one| one.role == Role::Requester);
        requesters.any(|binding| {
            let mut named = binding.principals.iter();
            binding.has_groups()
                || named.any(|principal| {
                    let requester = Actor::without_alias(principal);
                    self.people().are_same_person(&requester, person)
                })
        })
    }
}

#[cfg(test)]
mod tests {
    use approval_api::names::OnBehalfOf;

    use super::*;
    use crate::file;

    /// A policy in which `deploy` needs two approvers.
    fn policy(approvers: &str, more: &str) -> Policy {
        let text = format!(
            "[actions.deploy]\napprovals_required = 2\n{more}\n\
             [[bindings]]\nrole = \"requester\"\nprincipals = [\"tokens:backend\"]\nworkspaces = [\"*\"]\n\
             [[bindings]]\nrole = \"approver\"\n{approvers}\nworkspaces = [\"*\"]\nactions = [\"*\"]\n"
        );
        file::parse(&text).unwrap()
    }

    #[test]
    fn owner_is_a_self_approver_only_if_their_approval_is_enough() {
        let policy = policy("principals = [\"passkeys:alice\", \"passkeys:bob\"]", "");
        let path = [WorkspaceId::parse("w1").unwrap()];

        for (requester, self_approval, quorum, expected) in [
            ("tokens:backend alice", true, 1, Some("passkeys:alice")),
            ("tokens:backend alice", false, 1, None),
            ("tokens:backend alice", true, 2, None),
            ("tokens:backend carol", true, 1, None),
            ("tokens:backend", true, 1, None),
        ] {
            let approval = request(requester).with_request(|request| {
                request.self_approval = self_approval;
                request.approvals_required = quorum;
            });

            let found = policy.self_approver(&approval, &path);
            assert_eq!(found.as_ref().map(|actor| actor.principal.as_str()), expected);
        }
    }

    /// Builds a request from a principal, optionally followed by a space and the person it acts
    /// for.
    fn request(requester: &str) -> Approval {
        let (principal, person) = requester.split_once(' ').unwrap_or((requester, ""));
        Approval::example().with_request(|request| {
            request.operation.action = Action::parse("deploy").unwrap();
            request.operation.requested_by = Principal::parse(principal).unwrap();
            request.operation.on_behalf_of = OnBehalfOf::parse(person).ok();
            request.approvals_required = 2;
        })
    }

    #[test]
    fn quorum_can_be_unreachable_when_an_approver_is_the_requester() {
        const TWO: &str = "principals = [\"corp:alice\", \"corp:bob\"]";
        const THREE: &str = "principals = [\"corp:alice\", \"corp:bob\", \"corp:carol\"]";
        const GROUP: &str = "groups = [\"corp:admins\"]";
        let one = Some("2 must approve, but the policy names only 1 person who can");

        for (approvers, requester, expected) in [
            (TWO, "tokens:backend", None),
            (TWO, "tokens:backend sam", None),
            (TWO, "corp:alice", one),
            (TWO, "tokens:alice", one),
            (TWO, "tokens:backend bob@corp.example", one),
            (THREE, "corp:alice", None),
            (THREE, "corp:alice bob@corp.example", one),
            (GROUP, "corp:alice", None),
        ] {
            let policy = policy(approvers, "");
            let approval = request(requester)
                .with_request(|request| request.policy_digest = policy.digest.clone());

            let blocked_reason = policy.blocked_reason(
                &approval,
                slice::from_ref(&approval.request.operation.workspace_id),
            );
            assert_eq!(blocked_reason.as_deref(), expected, "{approvers} {requester}");
        }
    }

    #[test]
    fn remaining_approvers_exclude_the_requester_stoppers_and_other_workspaces() {
        let elsewhere = "[[bindings]]\nrole = \"approver\"\nprincipals = [\"corp:carol\"]\n\
            workspaces = [\"other\"]\nactions = [\"*\"]";
        let stopper = "[[bindings]]\nrole = \"stopper\"\nprincipals = [\"corp:olga\"]\n\
            groups = [\"corp:on-call\"]\nworkspaces = [\"*\"]";
        let policy = policy(
            "principals = [\"corp:alice\", \"corp:bob\"]\ngroups = [\"corp:sre\"]",
            &format!("{elsewhere}\n{stopper}"),
        );
        let path = [WorkspaceId::parse("w1").unwrap()];
        let (principals, groups) = policy.remaining_approvers(&request("corp:alice"), &path);
        let names: Vec<&str> =
            principals.into_iter().chain(&groups).map(|one| one.as_str()).collect();
        assert_eq!(names, ["corp:bob", "corp:sre"]);
    }

    #[test]
    fn route_that_nobody_may_request_or_approve_is_found() {
        let found = |backend: &str, approver: &str| {
            let route = |method| {
                format!(
                    "[[backends.shop.routes]]\nrequest = \"{method} /a\"\naction = \"write\"\n\
                     workspace_id = \"shop\"\n"
                )
            };
            let text = format!(
                "[actions.write]\n[backends.shop]\n{backend}\n{}{}\
                 [[bindings]]\nrole = \"requester\"\nprincipals = [\"tokens:agent\"]\n\
                 workspaces = [\"shop\"]\n\
                 [[bindings]]\nrole = \"approver\"\nprincipals = [\"corp:sam\"]\n{approver}\n",
                route("PUT"),
                route("POST")
            );
            let warnings = file::warnings(&text, &file::parse(&text).unwrap());
            let starts = warnings.iter().filter_map(|one| one.message.split(" of the").next());
            starts.collect::<Vec<_>>().join(", ")
        };

        let all = "workspaces = [\"*\"]\nactions = [\"*\"]";
        assert_eq!(found("", all), "");
        assert_eq!(found("principals = [\"tokens:proxy\"]", all), "nobody may request PUT /a");

        let elsewhere = "workspaces = [\"sam\"]\nactions = [\"*\"]";
        assert_eq!(found("", elsewhere), "nobody may approve PUT /a");
    }

    #[test]
    fn a_quorum_of_all_approvers_is_found() {
        const BACKEND: &str = "principals = [\"tokens:backend\", \"corp:bob\"]";
        const TWO: &str = "principals = [\"corp:alice\", \"corp:bob\"]";
        const THREE: &str = "principals = [\"corp:alice\", \"corp:bob\", \"corp:carol\"]";
        let own = "self_approval = true";

        for (approvers, more, is_found) in [
            (TWO, "", true),
            // Only the backend calls, and users may approve its requests for them.
            (TWO, own, false),
            (BACKEND, own, true),
            (THREE, "", false),
            ("groups = [\"corp:admins\"]", "", false),
        ] {
            let policy = policy(approvers, more);
            let found = policy.quorums_of_all();
            let deploy = (policy.actions().keys().next(), 2);
            let expected = if is_found { vec![deploy] } else { vec![] };
            assert_eq!(found, expected, "{approvers} {more}");
        }
    }
}
