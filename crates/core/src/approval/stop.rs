//! Stops: while one is active, nothing in its scope is allowed.

use approval_api::names::{OnBehalfOf, Principal, WorkspaceId};
use jiff::Timestamp;

use super::{
    Approval, CancelCause, PartialApproval,
    people::{Actor, People, comparable::contains_address},
    transition::Command,
};
pub use crate::model::stop::{ERASED_PRINCIPAL, EVERYWHERE, Stop, StopEvent, is_everywhere};
use crate::{
    approval::people::target::{Target, significant_name},
    error::Error,
};

/// The authenticator in the principal of the schema's owner, as in `database:approvals_owner`. No
/// issuer may have this name.
pub const OWNER_AUTHENTICATOR: &str = "database";

impl Stop {
    /// Whether it names a workspace on a `path`: a workspace, followed by its ancestors. With
    /// `ignores_case`, the first may differ in the case of ASCII letters.
    pub fn is_on_path(&self, path: &[WorkspaceId], ignores_case: bool) -> bool {
        let stopped = &self.workspace_id;
        path.contains(stopped)
            || (ignores_case
                && path
                    .first()
                    .is_some_and(|own| own.as_str().eq_ignore_ascii_case(stopped.as_str())))
    }

    /// Whether it names a workspace or a requester, and so may have a typo.
    pub fn has_name(&self) -> bool {
        !self.is_everywhere() || self.requester.is_some()
    }

    /// Whether a restore created it. It covers the whole namespace, and only the schema's owner may
    /// resume it: everybody else's roles may depend on the backup's old tree.
    pub fn is_from_restore(&self) -> bool {
        self.stopped_by.authenticator() == OWNER_AUTHENTICATOR
            && self.is_everywhere()
            && self.requester.is_none()
            && !self.is_permanent()
    }

    /// Whether it applies to a requester: the calling principal, or the person in `on_behalf_of`.
    pub fn applies_to(
        &self,
        requester: &Actor,
        on_behalf_of: Option<&OnBehalfOf>,
        people: &People,
    ) -> bool {
        self.requester.as_ref().is_none_or(|name| {
            self.users.contains(&requester.principal)
                || self.target(name, people).reaches(requester, on_behalf_of)
        })
    }

    /// Its name, with the other names that the policy has for it now, or had at the stop's time.
    fn target(&self, name: &OnBehalfOf, people: &People) -> Target {
        let written = Target::written(name);
        let mut listed = written.people_in(people);
        listed.retain(|person| !self.people.contains(person));
        written.with_names_of(listed.into_iter().chain(&self.people))
    }

    /// A new stop with the [`aliases`](Self::aliases) and [`people`](Self::people) of its name.
    #[must_use]
    pub fn with_names_from(self, people: &People) -> Self {
        let Some(name) = &self.requester else { return self };
        let listed = Target::written(name).people_in(people).into_iter().cloned().collect();
        Self { aliases: Target::new(name, people).keys(), people: listed, ..self }
    }

    /// Whether it applies to the requester of an approval.
    pub fn applies_to_request(&self, approval: &Approval, people: &People) -> bool {
        let request = &approval.request;
        self.applies_to(&request.requester(), request.operation.on_behalf_of.as_ref(), people)
    }

    /// Whether it may name an actor. False positives are possible.
    fn may_name(&self, actor: &Actor, people: &People) -> bool {
        self.requester.as_ref().is_some_and(|name| {
            let name = significant_name(name);
            people.may_mean(&name, actor)
                || self.applies_to(actor, None, people)
                || !self.people.is_empty()
                    && People::new(self.people.clone(), Vec::new()).may_mean(&name, actor)
        })
    }

    /// Checks that a person may resume it, beyond their role. `active` are the active stops of its
    /// namespace: at least a restore's, and for a merged stop also all that name a requester.
    /// `resumer` is `None` if their token lacks its alias, so they could be anyone.
    ///
    /// # Errors
    ///
    /// - [`Error::Stopped`] during a restore, because roles then follow the backup's tree.
    /// - [`Error::OwnStop`] if it may name them.
    /// - [`Error::OwnMergedStop`] if it is merged, and any active stop may name them. Other stops
    ///   lack this rule, or an approver could lock out colleagues by naming them.
    /// - [`Error::NoComparableName`] if their token has no name to compare with such a stop's.
    pub fn check_resumer(
        &self,
        resumer: Option<&Actor>,
        active: &[Self],
        people: &People,
    ) -> Result<(), Error> {
        if let Some(restore) = active.iter().find(|stop| stop.is_from_restore()) {
            Err(Error::stopped(restore))
        } else if self.may_target(resumer, people) {
            Err(Error::OwnStop)
        } else if self.is_merged && active.iter().any(|stop| stop.may_target(resumer, people)) {
            Err(Error::OwnMergedStop)
        } else {
            let merged = if self.is_merged { active } else { &[] };
            [self]
                .into_iter()
                .chain(merged)
                .try_for_each(|stop| stop.check_comparable(resumer, people))
        }
    }

    /// A principal is compared with the resumer's own, so it needs no other name.
    fn check_comparable(&self, resumer: Option<&Actor>, people: &People) -> Result<(), Error> {
        let (Some(name), Some(resumer)) = (&self.requester, resumer) else { return Ok(()) };
        if Principal::parse(name.as_str()).is_ok() && !contains_address(name.as_str()) {
            return Ok(());
        }
        people.check_comparable(name, resumer)
    }

    /// Whether this stop names a requester who may be `resumer`. An unidentified resumer (`None`)
    /// may be anybody.
    fn may_target(&self, resumer: Option<&Actor>, people: &People) -> bool {
        self.requester.is_some() && resumer.is_none_or(|actor| self.may_name(actor, people))
    }

    /// Whether it cancels an approval in its scope, which it does if the approval is open and
    /// older.
    pub fn cancels(&self, approval: &Approval) -> bool {
        approval.state().is_open() && self.is_newer_than(approval)
    }

    /// Whether it [cancels](Self::cancels) an approval, and applies to its requester.
    pub(super) fn ends(&self, approval: &PartialApproval, people: &People) -> bool {
        let request = &approval.request;
        approval.status.state.is_open()
            && self.began_after(request.create_time)
            && self.applies_to(
                &request.requester(),
                request.operation.on_behalf_of.as_ref(),
                people,
            )
    }

    /// The command that cancels an approval for it.
    pub fn cancel_command(&self) -> Command {
        Command::Cancel { cause: CancelCause::Stop(self.id), by: Some(self.creator()) }
    }

    pub(super) fn creator(&self) -> Actor {
        Actor::new(self.stopped_by.clone(), self.stopped_by_alias.clone())
    }

    /// Whether it began after the request. Any approval consumed since then is newer, because the
    /// stop has cancelled all older ones.
    pub fn is_newer_than(&self, approval: &Approval) -> bool {
        self.began_after(approval.request.create_time)
    }

    fn began_after(&self, create_time: Timestamp) -> bool {
        create_time <= self.stop_time
    }
}

#[cfg(test)]
mod tests {
    use approval_api::names::{Alias, Namespace, Text};
    use uuid::Uuid;

    use super::*;
    use crate::{
        approval::{State, people::Person},
        test_util::example_principal,
    };

    /// A stop in all workspaces. An empty `requester` stands for everybody.
    fn stop_of(requester: &str) -> Stop {
        Stop {
            id: Uuid::nil(),
            namespace: Namespace::default_namespace(),
            workspace_id: WorkspaceId::wildcard(),
            requester: OnBehalfOf::parse(requester).ok(),
            aliases: Vec::new(),
            people: Vec::new(),
            users: Vec::new(),
            reason: Text::empty(),
            stopped_by: example_principal("admin"),
            stopped_by_alias: None,
            stop_time: Timestamp::UNIX_EPOCH,
            is_resumed: false,
            is_merged: false,
        }
    }

    fn workspace(id: &str) -> WorkspaceId {
        WorkspaceId::parse(id).unwrap()
    }

    /// `corp:7 sam@corp.example` is a principal and the value of its `alias_claim`.
    fn bars(people: &People, stopped: &str, actor: &str) -> bool {
        let (principal, alias) = actor.split_once(' ').unwrap_or((actor, ""));
        let principal = Principal::parse(principal).unwrap();
        stop_of(stopped).may_name(&Actor::new(principal, Alias::parse(alias).ok()), people)
    }

    const ALICE: [&str; 8] = [
        "tokens:alice",
        "corp:alice@acme.example",
        "corp:7 alice+acme@acme.example",
        "corp:7 Alice Smith",
        "corp:ACME\\alice",
        "mtls:alice.acme.example",
        "mtls:spiffe://acme.example/people/alice",
        "matrix:@alice:acme.example",
    ];

    #[test]
    fn shared_domains_and_ignored_text_bar_nobody() {
        for stopped in [
            "tokens:acme",
            "acme",
            "example",
            "people",
            "bot@acme.example",
            "bot@alice.example",
            "bot+alice@acme.example",
            "matrix:@bot:acme.example",
            "backend (alice bob)",
            "tokens:backend (alice bob)",
            "Alice Bob <bot@acme.example>",
            "Alice Bob (ci) <bot@acme.example>",
        ] {
            for actor in ALICE {
                assert!(!bars(&People::default(), stopped, actor), "{stopped}: {actor}");
            }
        }
    }

    #[test]
    fn a_stop_bars_everybody_who_could_be_its_target() {
        for stopped in [
            "alice",
            "tokens:alice",
            "ALICE@acme.example",
            "alice+ci@other.example",
            "alice (via chat)",
            "Somebody <alice@acme.example>",
            "agent 7 of Alice",
            "matrix:@alice:acme.example",
        ] {
            // A first name within a longer string does not mention "Alice Smith".
            let is_partial = stopped.starts_with("agent") || stopped.starts_with("matrix");
            for actor in ALICE.iter().filter(|actor| !(is_partial && actor.ends_with("Smith"))) {
                assert!(bars(&People::default(), stopped, actor), "{stopped}: {actor}");
            }
        }
    }

    #[test]
    fn a_stop_bars_a_listed_person_by_each_name() {
        let person = |name: &str, principal: &str| Person {
            name: Alias::parse(name).unwrap(),
            principals: vec![Principal::parse(principal).unwrap()],
            aliases: Vec::new(),
        };
        let listed = vec![person("Sam Jones", "corp:00u1"), person("kim", "k8s:system:sa:x")];
        let people = People::new(listed, Vec::new());
        // `sam` matches requests on behalf of "Sam Jones".
        for stopped in ["corp:00u1", "sam jones", "sam"] {
            assert!(bars(&people, stopped, "corp:00u1"), "{stopped}");
            assert!(!bars(&people, stopped, "k8s:system:sa:x"), "{stopped}");
        }
        assert!(bars(&people, "system:sa:x", "corp:8 kim"));
    }

    #[test]
    fn stop_keeps_the_names_of_a_person_whom_the_policy_drops() {
        let carol = Person {
            name: Alias::parse("carol").unwrap(),
            principals: vec![Principal::parse("corp:00u1").unwrap()],
            aliases: vec![Alias::parse("cj@corp.example").unwrap()],
        };
        let stop = stop_of("carol").with_names_from(&People::new(vec![carol], Vec::new()));
        let nobody = People::default();
        let backend = Actor::example("backend");
        let login = Actor::new(Principal::parse("corp:00u1").unwrap(), None);

        for (name, expected) in [("cj@corp.example", true), ("kim@corp.example", false)] {
            let name = OnBehalfOf::parse(name).unwrap();
            assert_eq!(stop.applies_to(&backend, Some(&name), &nobody), expected, "{name}");
        }
        assert!(stop.applies_to(&login, None, &nobody));

        for resumer in [login, Actor::example("cj")] {
            assert_eq!(stop.check_resumer(Some(&resumer), &[], &nobody), Err(Error::OwnStop));
        }
        assert_eq!(stop.check_resumer(Some(&Actor::example("kim")), &[], &nobody), Ok(()));
    }

    #[test]
    fn stop_of_a_person_is_resumed_only_with_a_comparable_name() {
        let people =
            People::default().with_issuers(["corp".into()].into()).with_page_issuer("corp");
        let nameless = Actor::new(Principal::parse("corp:00u1").unwrap(), None);

        for (stopped, expected) in [
            ("sam@corp.example", Err(Error::NoComparableName)),
            ("sam", Err(Error::NoComparableName)),
            ("tokens:agent", Ok(())),
            ("", Ok(())),
        ] {
            let stop = stop_of(stopped);
            assert_eq!(stop.check_resumer(Some(&nameless), &[], &people), expected, "{stopped}");

            let merged = Stop { is_merged: true, ..stop_of("") };
            assert_eq!(merged.check_resumer(Some(&nameless), &[stop], &people), expected);
        }
    }

    #[test]
    fn only_the_first_workspace_of_a_path_may_differ_in_case() {
        let stop = Stop { workspace_id: workspace("prod"), ..stop_of("") };
        for (path, ignores_case, expected) in [
            (["db", "prod"], false, true),
            (["PROD", "org"], true, true),
            (["PROD", "org"], false, false),
            (["db", "PROD"], true, false),
        ] {
            assert_eq!(stop.is_on_path(&path.map(workspace), ignores_case), expected, "{path:?}");
        }
    }

    #[test]
    fn only_the_owners_stop_of_everything_comes_from_a_restore() {
        let stopped_by = Principal::new(OWNER_AUTHENTICATOR, "owner").unwrap();
        let restore = Stop { stopped_by, ..stop_of("") };
        assert!(restore.is_from_restore());
        for other in [
            stop_of(""),
            Stop { workspace_id: workspace("prod"), ..restore.clone() },
            Stop { requester: OnBehalfOf::parse("sam").ok(), ..restore.clone() },
            Stop { id: Stop::PERMANENT_ID, ..restore },
        ] {
            assert!(!other.is_from_restore(), "{other:?}");
        }
    }

    #[test]
    fn stop_applies_to_its_target_and_to_principals_that_have_used_the_name() {
        let approval = Approval::example();
        for (stop, expected) in [
            (stop_of("tokens:backend"), true),
            (stop_of("sam"), false),
            (Stop { users: vec![example_principal("backend")], ..stop_of("sam") }, true),
        ] {
            assert_eq!(
                stop.applies_to_request(&approval, &People::default()),
                expected,
                "{stop:?}"
            );
        }
    }

    #[test]
    fn stop_ends_only_its_targets_older_open_approvals() {
        let create_time = Approval::example().request.create_time;
        for (requester, stop_time, state, expected) in [
            ("backend", create_time, State::Approved, true),
            ("backend", create_time, State::Consumed, false),
            ("backend", Timestamp::UNIX_EPOCH, State::Approved, false),
            ("sam", create_time, State::Approved, false),
        ] {
            let stop = Stop { stop_time, ..stop_of(requester) };
            let ends = stop.ends(&Approval::example_in(state).into(), &People::default());
            assert_eq!(ends, expected, "{requester} {stop_time} {state:?}");
        }
    }

    #[test]
    fn reason_that_can_be_about_other_workspaces_is_redacted() {
        let roots = [workspace("prod")];
        for (stop, expected) in [
            (stop_of("sam"), ""),
            (stop_of(""), "leak"),
            (Stop { workspace_id: workspace("prod"), ..stop_of("sam") }, "leak"),
            (Stop { workspace_id: workspace("org"), ..stop_of("") }, ""),
        ] {
            let stop = Stop { reason: Text::parse("leak").unwrap(), ..stop };
            let path = [stop.workspace_id.clone()];
            let redacted = stop.event().redacted(&path, Some(&roots));
            assert_eq!(redacted.reason.as_str(), expected, "{stop:?}");
            assert_eq!(stop.event().redacted(&path, None), stop.event());
        }
    }

    #[test]
    fn stored_event_type_tells_a_stop_from_its_end() {
        for resumes in [false, true] {
            let event = StopEvent { resumes, ..stop_of("").event() };
            assert_eq!(StopEvent::resumes(event.type_name()), Some(resumes));
        }
    }
}
