//! An authenticated caller, and the calls that its roles permit.

use std::{collections::BTreeSet, sync::Arc};

use approval_api::{
    digest::RequestHash,
    names::{Alias, Namespace, OnBehalfOf, Principal, Text},
    selector::Selector,
};
use approval_core::{
    approval::{
        Decision, Operation, Request,
        people::{Actor, ClaimedNames, comparable::MissingName},
        signature::Signature,
        transition::Command,
    },
    error::Error,
};
use approval_policy::{Binding, Policy, Role};
use approval_runtime::certificate::Certificate;
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    Access, Credential, Identity, ReadScope, Scope,
    commit_permissions::Commits,
    fresh_login::check_login,
    permissions::{Grant, GrantedFor, Rpc},
};
use crate::call_state::CallState;

/// The parts of a verdict that the approver chooses. [`Command::Decide`] describes the fields.
#[derive(Clone, Debug)]
pub struct VerdictInput {
    pub decision: Decision,
    pub reason: Text,
    pub request_hash: Option<RequestHash>,
    pub last_run: Option<Timestamp>,
    pub allow_retry: bool,
    pub signature: Option<Box<Signature>>,
}

/// An authenticated caller, making a call under the current policy. It comes only from a credential
/// ([`Access::authenticate`]), from a session ([`SignIn::caller`](super::SignIn::caller)), or from
/// a Slack user ([`SlackUsers::caller`](super::SlackUsers::caller)).
///
/// Its holder can read it:
///
/// ```
/// # use approval_engine::auth::Caller;
/// fn impersonate(mut caller: Caller, other: &Caller) {
///     let name = other.principal().clone();
/// }
/// ```
///
/// But they cannot turn it into somebody else:
///
/// ```compile_fail,E0616
/// # use approval_engine::auth::Caller;
/// fn impersonate(mut caller: Caller, other: &Caller) {
///     caller.principal = other.principal().clone();
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Caller {
    principal: Principal,
    groups: Vec<Principal>,
    credential: Credential,
    expires: Option<Timestamp>,
    alias: Option<Alias>,
    claimed_names: ClaimedNames,
    may_approve: bool,
    login_time: Option<Timestamp>,
    missing_groups_reason: Option<String>,
    passkeys: Vec<Uuid>,
    accepted_grants: &'static [Grant],
    policy: Arc<Policy>,
    commits: Commits,
    call: CallState,
    /// The caller's bindings, as indices into [`Policy::bindings`]. Looked up once for the call.
    bindings: Vec<usize>,
    /// The bindings whose placeholders match the caller's groups.
    captured_bindings: Vec<Binding>,
}

impl Caller {
    pub(super) fn new(
        access: &Access,
        credential: Credential,
        identity: Identity,
        accepted_grants: &'static [Grant],
    ) -> Self {
        let Identity {
            principal,
            groups,
            expires,
            alias,
            claimed_names,
            may_approve,
            login_time,
            missing_groups_reason,
        } = identity;
        let policy = access.policy.clone();
        let commits = access.commits.clone();

        Self {
            captured_bindings: policy.captured_bindings(&principal, &groups),
            bindings: policy.bindings_of(&principal, &groups),
            principal,
            groups,
            credential,
            expires,
            alias,
            claimed_names,
            may_approve,
            login_time,
            missing_groups_reason,
            passkeys: Vec::new(),
            accepted_grants,
            policy,
            commits,
            call: CallState::default(),
        }
    }

    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The caller's groups, as `<authenticator>:<group>`.
    pub fn groups(&self) -> &[Principal] {
        &self.groups
    }

    /// When its credential expires, if ever.
    pub fn expires(&self) -> Option<Timestamp> {
        self.expires
    }

    /// The client certificate, if that is its credential.
    pub fn certificate(&self) -> Option<&Certificate> {
        match &self.credential {
            Credential::Certificate(certificate) => Some(certificate),
            Credential::Token(_)
            | Credential::Jwt(_)
            | Credential::Session(_)
            | Credential::Slack(_) => None,
        }
    }

    /// The value of the issuer's `alias_claim`.
    pub fn alias(&self) -> Option<&Alias> {
        self.alias.as_ref()
    }

    /// Whether its credential is sufficient to approve.
    pub fn may_approve(&self) -> bool {
        // A program has no name that identifies a person.
        self.may_approve || self.is_reviewer()
    }

    /// Whether it is a program with the role `reviewer`. It then has no other role.
    pub fn is_reviewer(&self) -> bool {
        self.policy.people().is_reviewer(&self.principal)
    }

    /// Whether it has the role of an approver anywhere.
    pub fn is_approver(&self) -> bool {
        self.bindings().any(|binding| binding.role == Role::Approver)
    }

    /// Which requests its token lacks the names to approve, and the remedy.
    pub fn missing_name_warning(&self) -> Option<String> {
        if !self.may_approve {
            let warning = "you cannot approve, because your token lacks the claim that identifies \
                           you; ask the operator to check the issuer's alias_claim";
            return Some(warning.to_owned());
        }

        let (person, name) = match self.policy.people().missing_name(&self.actor())? {
            MissingName::Address => ("an email address", "no address"),
            MissingName::Any => ("somebody", "no address or name"),
        };
        Some(format!(
            "you cannot approve requests that are made for {person}, because your token has {name} \
             to compare; ask the operator to add the claim email to the token, set the issuer's \
             alias_claim, or list you in the policy's [[people]]"
        ))
    }

    /// Whether the caller can approve with a token that lacks one of their `known` addresses.
    pub fn approves_without_address(&self, known: &ClaimedNames) -> bool {
        self.is_approver()
            && self.may_approve
            && self.policy.people().lacks_address(&self.actor(), known)
    }

    /// When the person logged in, if the credential shows it.
    pub fn login_time(&self) -> Option<Timestamp> {
        self.login_time
    }

    /// Why its token names no groups.
    pub fn missing_groups_reason(&self) -> Option<&str> {
        self.missing_groups_reason.as_deref()
    }

    /// The passkeys that an inbox user has used, to sign in or to confirm this call.
    pub fn passkeys(&self) -> &[Uuid] {
        &self.passkeys
    }

    /// The grants that the called method accepts.
    pub fn accepted_grants(&self) -> &'static [Grant] {
        self.accepted_grants
    }

    /// The policy that gives it roles.
    pub fn policy(&self) -> &Arc<Policy> {
        &self.policy
    }

    /// The database commits in progress under the caller's version of the policy.
    pub(super) fn commits(&self) -> &Commits {
        &self.commits
    }

    /// The state of its call.
    pub fn call(&self) -> &CallState {
        &self.call
    }

    /// Re-authenticates the caller against the current policy and credentials.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Unauthenticated`] if its credential is invalid or belongs to another
    /// principal, and with [`Error::CertificateExpired`] if its certificate has expired.
    pub fn renewed(&self, access: &Access, now: Timestamp) -> Result<Self, Error> {
        let identity = access.identify(&self.credential, now)?;
        let renewed = Self::new(access, self.credential.clone(), identity, self.accepted_grants);
        let renewed = Self { call: self.call.clone(), passkeys: self.passkeys.clone(), ..renewed };
        if renewed.principal == self.principal { Ok(renewed) } else { Err(Error::Unauthenticated) }
    }

    /// Frees the groups and roles, which take hundreds of bytes each. The caller has no permissions
    /// until it is [renewed](Self::renewed).
    pub fn without_roles(self) -> Self {
        Self { groups: Vec::new(), bindings: Vec::new(), captured_bindings: Vec::new(), ..self }
    }

    /// Whether [`Caller::renewed`] is known to change nothing.
    pub fn is_current(&self, access: &Access, now: Timestamp) -> bool {
        let is_valid = match &self.credential {
            Credential::Token(_) | Credential::Certificate(_) => true,
            Credential::Jwt(verified) => access.issuers.is_valid(verified, now),
            Credential::Session(_) | Credential::Slack(_) => false,
        };
        // A reload replaces the policy together with the credentials.
        is_valid
            && Arc::ptr_eq(&self.policy, &access.policy)
            && self.expires.is_none_or(|expires| now < expires)
    }

    /// The same caller, for an API call.
    pub fn calling(&self, rpc: Rpc) -> Self {
        self.clone().into_calling(rpc)
    }

    /// Like [`Self::calling`], without a copy.
    pub fn into_calling(self, rpc: Rpc) -> Self {
        Self { accepted_grants: rpc.grants(), ..self }
    }

    /// The same session user with a different login time.
    pub(super) fn logged_in_at(mut self, time: Option<Timestamp>) -> Self {
        self.login_time = time;
        if let Credential::Session(identity) = &mut self.credential {
            identity.login_time = time;
        }
        self
    }

    /// The same session user, who has also used this passkey.
    pub(super) fn with_passkey(mut self, passkey: Uuid) -> Self {
        self.passkeys.push(passkey);
        self.passkeys.dedup();
        self
    }

    /// Whether an operation's `on_behalf_of` is exactly one of the caller's names.
    pub fn is_named(&self, on_behalf_of: Option<&OnBehalfOf>) -> bool {
        on_behalf_of.is_some_and(|name| self.policy().people().is_name_of(name, &self.actor()))
    }

    /// Whether the caller has any role in a namespace other than this one.
    pub fn has_role_outside(&self, namespace: &Namespace) -> bool {
        self.bindings().any(|binding| binding.namespaces.selects_other_than(namespace))
    }

    /// The namespaces in which the caller has a role for this call, in order.
    pub fn namespaces(&self) -> Selector<Namespace> {
        let mut namespaces = BTreeSet::new();
        for binding in self.bindings() {
            if !self.accepted_grants.iter().any(|(role, _)| *role == binding.role) {
                continue;
            }
            match &binding.namespaces {
                Selector::All => return Selector::All,
                Selector::Some(listed) => namespaces.extend(listed.iter().cloned()),
            }
        }
        Selector::Some(namespaces.into_iter().collect())
    }

    /// The caller as an [`Actor`], for the rules about people.
    pub fn actor(&self) -> Actor {
        Actor {
            principal: self.principal.clone(),
            alias: self.alias.clone(),
            claimed_names: self.claimed_names.clone(),
        }
    }

    /// The command for the caller's verdict. The approver and the groups come from the credential,
    /// never from the input.
    pub fn verdict(&self, input: VerdictInput) -> Command {
        let VerdictInput { decision, reason, request_hash, last_run, allow_retry, signature } =
            input;
        let approver = self.actor();
        let groups = self.groups.clone();
        Command::Decide {
            approver,
            decision,
            reason,
            request_hash,
            last_run,
            groups,
            allow_retry,
            signature,
            passkeys: self.passkeys.clone(),
        }
    }

    /// Checks that the caller has given the confirmation that a decision on a request needs.
    ///
    /// # Errors
    ///
    /// [`Error::LoginRequired`] if the policy requires a more recent login.
    pub fn confirm(&self, request: &Request, now: Timestamp) -> Result<(), Error> {
        if self.policy.needs_confirmation(request) {
            check_login(self.login_time, now)
        } else {
            Ok(())
        }
    }

    /// Checks the confirmation for all actions at once.
    ///
    /// # Errors
    ///
    /// [`Error::LoginRequired`] if the policy requires a more recent login.
    pub fn confirm_all(&self, now: Timestamp) -> Result<(), Error> {
        if self.policy.has_confirmations() { check_login(self.login_time, now) } else { Ok(()) }
    }

    /// The workspaces of a namespace for which the caller may make this call.
    pub fn scope(&self, namespace: &Namespace) -> Option<Scope> {
        self.scope_by(self.accepted_grants, namespace, None)
    }

    /// The workspaces of a namespace for which the caller may make another call.
    pub fn scope_for(&self, rpc: Rpc, namespace: &Namespace) -> Option<Scope> {
        self.scope_by(rpc.grants(), namespace, None)
    }

    /// The approvals of a namespace that the caller may see with this call. `None` if it may not
    /// make the call.
    pub fn read_scope(&self, namespace: &Namespace) -> Option<ReadScope> {
        if self.is_reviewer() {
            return self.reviewer_scope(namespace);
        }

        let scope = self.scope(namespace);
        let mut bindings = self.bindings().filter(|binding| binding.namespaces.selects(namespace));
        let sees_own =
            bindings.any(|binding| self.accepted_grants.contains(&(binding.role, GrantedFor::Own)));
        let requested_by = sees_own.then(|| self.principal.clone());
        (scope.is_some() || sees_own).then(|| ReadScope {
            scope: scope.unwrap_or_else(|| Scope::Subtrees(Vec::new())),
            requested_by,
            only_actions: None,
        })
    }

    /// The policy guarantees that all bindings of a reviewer have the same actions.
    fn reviewer_scope(&self, namespace: &Namespace) -> Option<ReadScope> {
        if !self.accepted_grants.contains(&(Role::Reviewer, GrantedFor::Actions)) {
            return None;
        }
        Some(ReadScope {
            scope: self.scope_by(&[(Role::Reviewer, GrantedFor::Workspaces)], namespace, None)?,
            requested_by: None,
            only_actions: Some(self.bindings().next()?.actions.clone()),
        })
    }

    /// The workspaces of a namespace for which these grants let the caller make a call about an
    /// operation.
    pub fn scope_about(
        &self,
        grants: &[Grant],
        namespace: &Namespace,
        operation: &Operation,
    ) -> Option<Scope> {
        self.scope_by(grants, namespace, Some(operation))
    }

    /// Whether the caller may make this call about every approval of a namespace, so that nothing
    /// depends on the approval.
    pub fn is_allowed_for_all(&self, namespace: &Namespace) -> bool {
        let mut bindings = self.bindings().filter(|binding| binding.namespaces.selects(namespace));
        bindings.any(|binding| {
            let is_everywhere = matches!(binding.workspaces, Selector::All);
            is_everywhere
                && self.accepted_grants.iter().any(|(role, extent)| {
                    *role == binding.role
                        && match extent {
                            GrantedFor::Workspaces => true,
                            GrantedFor::Actions | GrantedFor::AllActions => {
                                matches!(binding.actions, Selector::All)
                            }
                            GrantedFor::Own | GrantedFor::RoleOnly => false,
                        }
                })
        })
    }

    /// Whether the caller may make this call at all.
    pub fn has_any_role(&self) -> bool {
        self.bindings()
            .any(|binding| self.accepted_grants.iter().any(|(role, _)| *role == binding.role))
    }

    fn scope_by(
        &self,
        grants: &[Grant],
        namespace: &Namespace,
        operation: Option<&Operation>,
    ) -> Option<Scope> {
        let mut roots = Vec::new();
        for binding in self.bindings().filter(|binding| binding.namespaces.selects(namespace)) {
            for (_, extent) in grants.iter().filter(|(role, _)| *role == binding.role) {
                let grant_applies = match (extent, operation) {
                    (GrantedFor::Workspaces, _) => true,
                    (GrantedFor::AllActions, _) => matches!(binding.actions, Selector::All),
                    (GrantedFor::Actions, Some(operation)) => {
                        binding.actions.selects(&operation.action)
                    }
                    (GrantedFor::Own, Some(operation))
                        if operation.requested_by == self.principal =>
                    {
                        return Some(Scope::All);
                    }
                    (GrantedFor::Actions | GrantedFor::Own | GrantedFor::RoleOnly, _) => false,
                };
                match &binding.workspaces {
                    _ if !grant_applies => {}
                    Selector::All => return Some(Scope::All),
                    Selector::Some(workspaces) => roots.extend(workspaces.iter().cloned()),
                }
            }
        }
        // A watch stream keeps its scope for a long time, so free the spare capacity.
        roots.shrink_to_fit();
        (!roots.is_empty()).then_some(Scope::Subtrees(roots))
    }

    /// The caller's bindings. If the principal is distrusted, the policy has already left out the
    /// approver and stopper bindings.
    pub fn bindings(&self) -> impl Iterator<Item = &Binding> {
        let listed = self.bindings.iter().filter_map(|index| self.policy.bindings().get(*index));
        listed.chain(&self.captured_bindings)
    }
}
