//! A verdict counts only while the server's own files would let its approver give it.
//!
//! This is checked whenever verdicts are counted, and changes nothing by itself. A background job
//! would let one server with a stale file revoke approvals everywhere.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use approval_api::names::{Principal, WorkspaceId};
use approval_core::approval::{
    Approval, Request, Verdict,
    people::{Lapse, People},
};
use jiff::Timestamp;

use super::{Binding, Policy, Role};

/// Who can authenticate at a server, according to its tokens file and its configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownCredentials {
    /// The entries of the tokens file, by principal.
    pub tokens: HashMap<Principal, Vec<KnownToken>>,
    /// The JWT issuers. Only they know their principals' groups.
    pub issuers: BTreeSet<String>,
    /// The other authenticators, whose principals have no groups.
    pub without_groups: BTreeSet<String>,
}

/// An entry of the tokens file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownToken {
    pub groups: Vec<Principal>,
    pub expires: Option<Timestamp>,
}

/// What the server knows about an approver's groups.
enum Groups {
    Known(Vec<Principal>),
    AnyOfIssuer,
}

impl KnownCredentials {
    /// `None` if no credential could have given the verdict. A token that has expired since then
    /// could, like a JWT.
    fn groups_for(&self, verdict: &Verdict) -> Option<Groups> {
        let authenticator = verdict.approver.authenticator();
        if self.issuers.contains(authenticator) {
            return Some(Groups::AnyOfIssuer);
        }
        if self.without_groups.contains(authenticator) {
            return Some(Groups::Known(Vec::new()));
        }

        let tokens = self.tokens.get(&verdict.approver)?.iter();
        let mut valid =
            tokens.filter(|token| token.expires.is_none_or(|end| verdict.time < end)).peekable();
        valid.peek()?;
        Some(Groups::Known(valid.flat_map(|token| token.groups.clone()).collect()))
    }
}

impl Policy {
    /// The policy of a server with these credentials. Until this is called, any principal may have
    /// a credential, with any groups of its authenticator.
    pub fn with_credentials(self, credentials: KnownCredentials) -> Self {
        let people = Arc::new(self.people.with_issuers(credentials.issuers.clone()));
        Self { people, credentials: Some(Arc::new(credentials)), ..self }
    }

    /// The policy of a server whose inbox page signs people in at this JWT issuer.
    pub fn with_page_issuer(self, name: &str) -> Self {
        Self { people: Arc::new(self.people.with_page_issuer(name)), ..self }
    }

    /// The [people](Self::people) with whom to count the verdicts of an approval. `path` is as for
    /// [`Self::lapses`].
    pub fn people_for(&self, approval: &Approval, path: &[WorkspaceId]) -> Arc<People> {
        let lapses = self.lapses(approval, path);
        if lapses.is_empty() {
            self.people.clone()
        } else {
            Arc::new(self.people.with_lapses(lapses))
        }
    }

    /// What the approvers of an open approval have lost since their verdicts.
    ///
    /// `path` is its workspace and the ancestors. With an empty path, a role that has moved to
    /// another ancestor looks lost, but no lapse is missed.
    pub fn lapses(&self, approval: &Approval, path: &[WorkspaceId]) -> Vec<Lapse> {
        if !approval.state().is_open() {
            return Vec::new();
        }
        let verdicts = approval.status.verdicts.iter();
        verdicts.flat_map(|verdict| self.lapses_of(verdict, &approval.request, path)).collect()
    }

    fn lapses_of(&self, verdict: &Verdict, request: &Request, path: &[WorkspaceId]) -> Vec<Lapse> {
        let approver = &verdict.approver;
        // `role_workspace` is still on the path, because a move cancels the open approvals.
        let known = [&request.operation.workspace_id].into_iter().chain(&verdict.role_workspace);
        let path: Vec<WorkspaceId> = known.chain(path).cloned().collect();

        if verdict.by_reviewer != self.people.is_reviewer(approver) {
            return vec![Lapse::Role(approver.clone())];
        }

        let groups = match &self.credentials {
            _ if self.people.is_slack_user(approver) => match &verdict.alias {
                Some(address) if self.check_slack_user(approver, address).is_ok() => {
                    Some(Groups::Known(Vec::new()))
                }
                Some(_) | None => None,
            },
            Some(credentials) => credentials.groups_for(verdict),
            None => Some(Groups::AnyOfIssuer),
        };
        match groups {
            Some(Groups::Known(groups)) if self.may_decide(approver, &groups, request, &path) => {
                let left = verdict.groups.iter().filter(|group| !groups.contains(group)).cloned();
                left.map(|group| Lapse::Group { approver: approver.clone(), group }).collect()
            }
            Some(Groups::AnyOfIssuer)
                if self.may_decide(approver, &[], request, &path)
                    || !verdict.by_reviewer
                        && self.has_approver_group(approver.authenticator(), request, &path) =>
            {
                Vec::new()
            }
            Some(_) | None => vec![Lapse::Role(approver.clone())],
        }
    }

    /// Whether a binding lets a principal decide a request, as an approver or as a reviewer.
    fn may_decide(
        &self,
        principal: &Principal,
        groups: &[Principal],
        request: &Request,
        path: &[WorkspaceId],
    ) -> bool {
        let covers = |binding: &Binding| {
            matches!(binding.role, Role::Approver | Role::Reviewer)
                && binding.actions.selects(&request.operation.action)
                && binding.applies_in(&request.namespace, path)
        };
        self.bindings_of(principal, groups).into_iter().any(|at| covers(&self.bindings[at]))
            || self.captured_bindings(principal, groups).iter().any(covers)
    }
}

#[cfg(test)]
mod tests {
    use approval_core::approval::State;
    use jiff::SignedDuration;

    use super::*;
    use crate::file;

    fn principal(name: &str) -> Principal {
        Principal::parse(name).unwrap()
    }

    /// An approval of `delete_workspace` in `ws-1`.
    fn approved_by(approver: &str) -> Approval {
        let mut approval = Approval::example_in(State::Approved);
        approval.status.verdicts[0].approver = principal(approver);
        approval
    }

    /// A server with one binding, the issuer `corp`, passkeys, and a token for Bob in `leads`.
    fn server(binding: &str, expires: Option<Timestamp>) -> Policy {
        let token = KnownToken { groups: vec![principal("tokens:leads")], expires };
        let credentials = KnownCredentials {
            tokens: [(principal("tokens:bob"), vec![token])].into(),
            issuers: ["corp".to_owned()].into(),
            without_groups: ["passkeys".to_owned()].into(),
        };
        // A policy is valid only if somebody can approve each action.
        let text = format!(
            "[actions.delete_workspace]; [actions.other]; [[bindings]]; {binding}; \
             [[bindings]]; {EVERYWHERE}; principals = ['mtls:spare'];"
        )
        .replace(';', "\n");
        file::parse(&text).expect(&text).with_credentials(credentials)
    }

    fn counts(approver: &str, binding: &str) -> bool {
        let path = ["ws-1", "team"].map(|id| WorkspaceId::parse(id).unwrap());
        server(binding, None).lapses(&approved_by(approver), &path).is_empty()
    }

    const EVERYWHERE: &str = "role = 'approver'; workspaces = ['*']; actions = ['*']";

    #[test]
    fn verdict_needs_a_credential_and_a_binding_that_could_be_the_approvers() {
        for (approver, holders, expected) in [
            ("tokens:bob", "principals = ['tokens:bob']", true),
            ("tokens:bob", "groups = ['tokens:leads']", true),
            ("tokens:bob", "groups = ['tokens:others']", false),
            ("tokens:bob", "principals = ['tokens:Bob']", false),
            ("tokens:kim", "principals = ['tokens:kim']", false),
            ("corp:bob", "principals = ['corp:bob']", true),
            ("corp:bob", "principals = ['corp:kim']", false),
            ("corp:bob", "groups = ['corp:any']", true),
            ("corp:bob", "groups = ['partner:any']", false),
            ("partner:bob", "principals = ['partner:bob']", false),
            ("passkeys:bob", "principals = ['passkeys:bob']", true),
            ("passkeys:bob", "groups = ['passkeys:any']", false),
        ] {
            let binding = format!("{EVERYWHERE}; {holders}");
            assert_eq!(counts(approver, &binding), expected, "{approver}: {holders}");
        }
    }

    #[test]
    fn binding_must_cover_the_operation() {
        for (scope, expected) in [
            ("role = 'approver'; workspaces = ['team']; actions = ['delete_workspace']", true),
            ("role = 'approver'; workspaces = ['other']; actions = ['*']", false),
            ("role = 'approver'; workspaces = ['*']; actions = ['other']", false),
            (&*format!("{EVERYWHERE}; namespaces = ['acme']"), false),
            ("role = 'admin'; workspaces = ['*']", false),
        ] {
            for (approver, holders) in [
                ("tokens:bob", "principals = ['tokens:bob']"),
                ("tokens:bob", "groups = ['tokens:leads']"),
                ("corp:bob", "groups = ['corp:any']"),
            ] {
                let binding = format!("{scope}; {holders}");
                assert_eq!(counts(approver, &binding), expected, "{binding}");
            }
        }
    }

    #[test]
    fn group_with_placeholders_covers_its_issuers_principals() {
        let tenants = "role = 'approver'; groups = ['corp:approver/{namespace}/{workspace}']";

        assert!(counts("corp:bob", &format!("{tenants}; actions = ['*']")));
        assert!(!counts("corp:bob", &format!("{tenants}; actions = ['other']")));
        assert!(!counts("tokens:bob", &format!("{tenants}; actions = ['*']")));
    }

    #[test]
    fn only_a_token_that_had_expired_at_the_verdict_is_ignored() {
        let binding = format!("{EVERYWHERE}; principals = ['tokens:bob']");
        let approval = approved_by("tokens:bob");
        let time = approval.status.verdicts[0].time;

        let later = server(&binding, Some(time + SignedDuration::from_secs(1)));
        assert_eq!(later.lapses(&approval, &[]), []);
        let expired = server(&binding, Some(time));
        assert_eq!(expired.lapses(&approval, &[]), [Lapse::Role(principal("tokens:bob"))]);
    }

    #[test]
    fn token_that_left_a_required_group_loses_only_that_group() {
        let mut approval = approved_by("tokens:bob");
        approval.status.verdicts[0].groups = ["tokens:leads", "tokens:dba"].map(principal).into();
        let policy = server(&format!("{EVERYWHERE}; principals = ['tokens:bob']"), None);

        let left =
            Lapse::Group { approver: principal("tokens:bob"), group: principal("tokens:dba") };
        assert_eq!(policy.lapses(&approval, &[]), [left]);
    }
}
