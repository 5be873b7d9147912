use std::sync::Arc;

use approval_api::{
    digest::RequestHash,
    names::{Alias, OnBehalfOf},
};
use jiff::{SignedDuration, ToSpan};
use uuid::Uuid;

use super::*;
use crate::{
    approval::{Decision, Request, people::Person},
    test_util::example_principal,
};

mod commands;
mod comparable_names;
mod denials;
mod groups;
mod revocations;
mod stale;
mod table;

fn text(words: &str) -> Text {
    Text::parse(words).unwrap()
}

fn decide(approver: &str, decision: Decision) -> Command {
    Command::Decide {
        approver: Actor::example(approver),
        decision,
        reason: text("Looks right"),
        request_hash: None,
        last_run: None,
        allow_retry: false,
        groups: Vec::new(),
        signature: None,
        passkeys: Vec::new(),
    }
}

fn approve(approver: &str) -> Command {
    decide(approver, Decision::Approve)
}

fn deny(approver: &str) -> Command {
    decide(approver, Decision::Deny)
}

fn withdraw(requester: &str) -> Command {
    Command::Withdraw { requester: example_principal(requester), reason: text("No longer needed") }
}

fn revoke(approver: &str) -> Command {
    Command::Revoke {
        approver: Actor::example(approver),
        is_identified: true,
        reason: text("Wrong workspace"),
    }
}

fn report(reporter: &str, result: OperationResult) -> Command {
    Command::Report { reporter: Actor::example(reporter), result, detail: text("Took 3 s") }
}

/// Applies a command while the approval has not expired.
fn apply_in_time(approval: &Approval, command: &Command) -> Transition<Approval> {
    apply(approval, None, command, None, &People::default(), approval.last_moment())
}

/// The approval after a series of commands, all of which must succeed.
fn after_all(approval: Approval, commands: &[Command]) -> Approval {
    commands
        .iter()
        .fold(approval, |approval, command| apply_in_time(&approval, command).answer.unwrap())
}

fn requiring(approvals_required: u32) -> Approval {
    Approval::example().with_request(|request| request.approvals_required = approvals_required)
}

fn on_behalf_of(name: &str) -> Approval {
    Approval::example().with_request(|request| {
        request.operation.on_behalf_of = Some(OnBehalfOf::parse(name).unwrap());
    })
}

fn lift(approver: &str) -> Command {
    Command::LiftDenial {
        approver: Actor::example(approver),
        reason: text("A mistake"),
        passkeys: Vec::new(),
    }
}

#[test]
fn a_quorum_of_two_takes_two_people() {
    let approval = requiring(2);
    let first = apply_in_time(&approval, &approve("alice"));
    assert_eq!(first.kinds(), [EventKind::Reviewed]);
    let reviewed = first.answer.unwrap();
    assert_eq!(reviewed.state(), State::Pending);
    assert_eq!(reviewed.status.decide_time, None);
    let second = apply_in_time(&reviewed, &approve("bob"));
    assert_eq!(second.kinds(), [EventKind::Approved]);
    assert_eq!(second.answer.unwrap().state(), State::Approved);
}

#[test]
fn the_same_approver_counts_once() {
    let reviewed = after_all(requiring(2), &[approve("alice")]);
    let again = apply_in_time(&reviewed, &approve("alice"));
    assert_eq!(again, Transition::unchanged(Ok(reviewed)));
}

#[test]
fn repeated_approval_completes_a_met_quorum_after_the_usual_checks() {
    let reviewed = after_all(requiring(2), &[approve("bob")]);
    let now = reviewed.last_moment();
    let distrust = People::new(Vec::new(), vec![example_principal("bob")]);
    let met = apply(&reviewed, None, &approve("alice"), None, &distrust, now).answer.unwrap();
    assert!(apply(&met, None, &approve("alice"), None, &distrust, now).events.is_empty());

    let mut stale = met.clone();
    stale.status.stale_time = Some(now);
    assert_eq!(apply_in_time(&stale, &approve("bob")).answer, Err(Error::Stale));
    let withdrawn = after_all(met.clone(), &[withdraw("backend")]);
    assert!(apply_in_time(&withdrawn, &approve("bob")).events.is_empty());

    let approved = after_all(met, &[approve("bob")]);
    assert_eq!((approved.state(), approved.status.verdicts.len()), (State::Approved, 2));
    assert!(apply_in_time(&approved, &approve("bob")).events.is_empty());
}

#[test]
fn quorum_of_zero_never_approves() {
    let approval = after_all(requiring(0), &[approve("alice"), approve("bob")]);
    assert_eq!(approval.state(), State::Pending);
}

#[test]
fn approved_request_expires_after_approved_ttl() {
    let pending = Approval::example();
    let now = pending.request.create_time + 2.hours();
    let approved =
        apply(&pending, None, &approve("alice"), None, &People::default(), now).answer.unwrap();
    assert_eq!(approved.status.decide_time, Some(now));
    assert_eq!(approved.deadline(), now + 1.hour());
}

#[test]
fn deadline_saturates_at_the_maximum_timestamp() {
    let forever = Approval::example().with_request(|r| r.approved_ttl = SignedDuration::MAX);
    let approved = after_all(forever, &[approve("alice")]);
    assert_eq!(approved.deadline(), Timestamp::MAX);
}

#[test]
fn verdict_event_contains_the_verdict() {
    let reviewed = after_all(requiring(3), &[approve("alice"), approve("bob")]);
    let outcome = apply_in_time(&reviewed, &deny("alice"));
    let verdict = outcome.only_event().verdict().unwrap();
    assert_eq!(verdict.approver, example_principal("alice"));
    assert_eq!(verdict.decision, Decision::Deny);
    assert_eq!(verdict.reason, text("Looks right"));
    assert_eq!(verdict.time, reviewed.last_moment());
}

#[test]
fn repeating_a_verdict_changes_nothing_after_settling_either() {
    for (state, verdict) in [
        (State::Approved, approve("bob")),
        (State::Consumed, approve("bob")),
        (State::Revoked, approve("bob")),
        (State::Denied, deny("bob")),
    ] {
        let settled = Approval::example_in(state);
        let again = apply_in_time(&settled, &verdict);
        assert_eq!(again, Transition::unchanged(Ok(settled)));
    }
}

#[test]
fn changing_a_verdict_after_settling_is_refused() {
    let approved = Approval::example_in(State::Approved);
    let refused = apply_in_time(&approved, &deny("bob"));
    assert_eq!(refused.answer, Err(Error::NotPending(State::Approved)));
}

fn refused(approval: &Approval, command: &Command, people: &People) -> Option<Error> {
    apply(approval, None, command, None, people, approval.last_moment()).answer.err()
}

fn listed(name: &str, principals: &[&str], aliases: &[&str]) -> People {
    let alias = |name: &&str| Alias::parse(name).unwrap();
    let person = Person {
        name: alias(&name),
        principals: principals.iter().map(|name| Principal::parse(name).unwrap()).collect(),
        aliases: aliases.iter().map(alias).collect(),
    };
    People::new(vec![person], Vec::new())
}

#[test]
fn nobody_approves_their_own_request_and_everybody_may_deny_it() {
    for (approval, requester, why) in [
        (Approval::example(), "backend", Error::SelfApproval),
        (on_behalf_of("A. Smith <alice@corp.example>"), "alice", Error::RequestedForCaller),
        (on_behalf_of("alice"), "backend", Error::SelfApproval),
    ] {
        assert_eq!(refused(&approval, &approve(requester), &People::default()), Some(why));
        assert_eq!(after_all(approval, &[deny(requester)]).state(), State::Denied);
    }
}

fn already_counted(name: &str) -> Error {
    Error::AlreadyCounted { approver: example_principal(name) }
}

#[test]
fn a_person_with_two_principals_is_one_person() {
    let alice = listed("alice", &["tokens:alice", "tokens:asmith"], &["a.smith@corp.example"]);
    let own = Approval::example().with_request(|request| {
        request.operation.requested_by = example_principal("alice");
    });
    assert_eq!(refused(&own, &approve("asmith"), &alice), Some(Error::SamePerson));
    let named = on_behalf_of("a.smith");
    assert_eq!(refused(&named, &approve("alice"), &alice), Some(Error::RequestedForCaller));

    let reviewed = after_all(requiring(2), &[approve("alice")]);
    let again = apply(&reviewed, None, &approve("asmith"), None, &alice, reviewed.last_moment());
    assert_eq!(again, Transition::unchanged(Err(already_counted("alice"))));
}

/// Without any list of people: `tokens:alice` requests or approves, and `corp:alice` approves.
#[test]
fn nobody_approves_with_two_logins() {
    let login = |principal, decision| Command::Decide {
        approver: Actor::new(Principal::parse(principal).unwrap(), None),
        decision,
        reason: text("Looks right"),
        request_hash: None,
        last_run: None,
        allow_retry: false,
        groups: Vec::new(),
        signature: None,
        passkeys: Vec::new(),
    };
    let other_login = login("corp:Alice@corp.example", Decision::Approve);
    let own = requiring(2).with_request(|request| {
        request.operation.requested_by = example_principal("alice");
    });
    assert_eq!(refused(&own, &other_login, &People::default()), Some(Error::SamePerson));

    let reviewed = after_all(requiring(2), &[approve("alice")]);
    assert_eq!(
        refused(&reviewed, &other_login, &People::default()),
        Some(already_counted("alice"))
    );
    assert_eq!(after_all(reviewed, &[approve("bob")]).state(), State::Approved);

    // Sharing a name can only remove permissions, never grant them.
    let withdraw = Command::Withdraw {
        requester: Principal::parse("corp:alice").unwrap(),
        reason: text("No longer needed"),
    };
    assert_eq!(refused(&own, &withdraw, &People::default()), Some(Error::RoleMissing));
    let denied = after_all(own, &[login("corp:alice", Decision::Deny)]);
    assert_eq!(denied.state(), State::Denied);
}

#[test]
fn an_alias_of_the_issuer_makes_two_principals_one_person() {
    let email = |subject| Actor {
        alias: Some(Alias::parse("Alice@corp.example").unwrap()),
        ..Actor::example(subject)
    };
    let approve = |approver| Command::Decide {
        approver,
        decision: Decision::Approve,
        reason: text(""),
        request_hash: None,
        last_run: None,
        allow_retry: false,
        groups: Vec::new(),
        signature: None,
        passkeys: Vec::new(),
    };

    let reviewed = after_all(requiring(2), &[approve(email("a1"))]);
    assert_eq!(
        refused(&reviewed, &approve(email("a2")), &People::default()),
        Some(already_counted("a1"))
    );

    let own = Approval::example().with_request(|request| {
        request.requester_alias = email("a1").alias;
    });
    let nobody = People::default();
    assert_eq!(refused(&own, &approve(email("a2")), &nobody), Some(Error::SamePerson));

    // The request came with a token that lacks the alias, and the approver is logged in with it.
    let own = Approval::example().with_request(|request| {
        request.operation.requested_by = example_principal("a1");
    });
    assert_eq!(refused(&own, &approve(email("a1")), &nobody), Some(Error::SelfApproval));
}

/// Approvers may confirm their own agent's requests, but never their own.
#[test]
fn self_approval_is_for_the_person_in_on_behalf_of_alone() {
    let allowed = on_behalf_of("alice").with_request(|request| request.self_approval = true);
    assert_eq!(after_all(allowed.clone(), &[approve("alice")]).state(), State::Approved);
    assert_eq!(
        refused(&allowed, &approve("backend"), &People::default()),
        Some(Error::SelfApproval)
    );
}

#[test]
fn approvals_of_a_distrusted_principal_do_not_count_and_its_denials_stand() {
    let distrust = |subject| People::new(Vec::new(), vec![example_principal(subject)]);
    let pending = Approval::example();
    assert_eq!(
        refused(&pending, &approve("alice"), &distrust("alice")),
        Some(Error::NotAnApprover)
    );

    let approved = Approval::example_in(State::Approved);
    let recount = |approval: &Approval, people| {
        apply(approval, None, &Command::Recount, None, &people, approval.last_moment())
    };
    assert_eq!(recount(&approved, distrust("bob")).kinds(), [EventKind::Revoked]);
    assert_eq!(recount(&approved, distrust("carol")).kinds(), []);
    let denied = Approval::example_in(State::Denied);
    assert_eq!(recount(&denied, distrust("bob")).kinds(), []);

    let reviewed = after_all(requiring(2), &[approve("bob")]);
    let alone =
        apply(&reviewed, None, &approve("alice"), None, &distrust("bob"), reviewed.last_moment());
    assert_eq!(alone.kinds(), [EventKind::Reviewed]);
}

#[test]
fn a_verdict_on_another_request_is_refused() {
    let shown = |request_hash| Command::Decide {
        approver: Actor::example("alice"),
        decision: Decision::Approve,
        reason: text("Looks right"),
        request_hash: Some(request_hash),
        last_run: None,
        allow_retry: false,
        groups: Vec::new(),
        signature: None,
        passkeys: Vec::new(),
    };

    let approval = Approval::example();
    let other = RequestHash::from_bytes(&[7; 32]).unwrap();
    let refused = apply_in_time(&approval, &shown(other));
    assert_eq!(refused, Transition::unchanged(Err(Error::HashMismatch)));

    let own = approval.request.operation.request_hash;
    assert!(apply_in_time(&approval, &shown(own)).answer.is_ok());
}

#[test]
fn late_verdict_records_the_expiry() {
    let reviewed = after_all(requiring(2), &[approve("bob")]);
    let late =
        apply(&reviewed, None, &approve("alice"), None, &People::default(), reviewed.deadline());
    let expired = late.only_event();
    assert_eq!(expired.actor, None);
    assert_eq!(expired.approval.status.verdicts, reviewed.status.verdicts);
    assert_eq!(expired.approval.deadline(), reviewed.deadline());
    assert_eq!(late.answer, Err(Error::NotPending(State::Expired)));
}

#[test]
fn only_the_requester_can_withdraw() {
    for other in ["alice", "backend-2"] {
        let refused = apply_in_time(&on_behalf_of("alice"), &withdraw(other));
        assert_eq!(refused, Transition::unchanged(Err(Error::RoleMissing)));
    }
}

#[test]
fn only_the_consumer_reports_a_result() {
    let consumed = Approval::example_in(State::Consumed);
    let refused = apply_in_time(&consumed, &report("backend-2", OperationResult::Failed));
    assert_eq!(refused, Transition::unchanged(Err(Error::NotTheRequester)));
}

#[test]
fn reported_result_cannot_be_changed() {
    let failed = report("backend", OperationResult::Failed);
    let reported = after_all(Approval::example_in(State::Consumed), std::slice::from_ref(&failed));
    assert_eq!(reported.status.result, Some(OperationResult::Failed));
    let again = apply_in_time(&reported, &failed);
    assert_eq!(again, Transition::unchanged(Ok(reported.clone())));
    let other = apply_in_time(&reported, &report("backend", OperationResult::Succeeded));
    let recorded = Error::ResultRecorded(OperationResult::Failed);
    assert_eq!(other, Transition::unchanged(Err(recorded)));
}

#[test]
fn an_unknown_result_is_settled_once() {
    let unknown = report("backend", OperationResult::Unknown);
    let reported = after_all(Approval::example_in(State::Consumed), &[unknown]);
    for by in ["backend", "alice"] {
        let settled = after_all(reported.clone(), &[report(by, OperationResult::Succeeded)]);
        assert_eq!(settled.status.result, Some(OperationResult::Succeeded));
        assert_eq!(settled.state(), State::Consumed);
        for late in [OperationResult::Failed, OperationResult::Unknown] {
            let refused = apply_in_time(&settled, &report("backend", late)).answer;
            assert_eq!(refused, Err(Error::ResultRecorded(OperationResult::Succeeded)));
        }
    }
}

#[test]
fn erased_approval_takes_no_further_result() {
    let unknown = report("backend", OperationResult::Unknown);
    let mut erased = after_all(Approval::example_in(State::Consumed), &[unknown]);
    erased.erase_time = Some(erased.request.create_time);
    let late = apply_in_time(&erased, &report("alice", OperationResult::Succeeded));
    assert_eq!(late, Transition::unchanged(Err(Error::ResultRecorded(OperationResult::Unknown))));
}

#[test]
fn event_records_actor_and_note() {
    for (state, command, actor, note) in [
        (State::Pending, approve("alice"), "alice", None),
        (State::Pending, withdraw("backend"), "backend", Some("No longer needed")),
        (State::Approved, revoke("alice"), "alice", Some("Wrong workspace")),
        (State::Consumed, report("backend", OperationResult::Unknown), "backend", Some("Took 3 s")),
    ] {
        let outcome = apply_in_time(&Approval::example_in(state), &command);
        assert_eq!(outcome.events[0].actor, Some(example_principal(actor)));
        assert_eq!(outcome.events[0].note, note.map(text));
    }
}

#[test]
fn verdict_records_the_workspace_that_the_role_names() {
    let pending = Approval::example();
    let team = WorkspaceId::parse("team").unwrap();
    let now = pending.last_moment();
    let outcome = apply(&pending, None, &approve("alice"), Some(&team), &People::default(), now);
    assert_eq!(outcome.only_event().verdict().unwrap().role_workspace, Some(team));
}

#[test]
fn request_that_does_not_match_its_hash_can_only_be_denied() {
    let altered = requiring(2).with_request(|request| {
        request.operation.context = approval_api::digest::Context::from_canonical("{}");
    });
    let refused = apply_in_time(&altered, &approve("alice"));
    let id = altered.id().to_string();
    assert!(matches!(refused.answer, Err(Error::Internal(why)) if why.contains(&id)));
    assert_eq!(refused.events, []);
    assert_eq!(after_all(altered, &[deny("alice")]).state(), State::Denied);
}
