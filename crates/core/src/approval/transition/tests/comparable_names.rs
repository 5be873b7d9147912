//! Approvers whose token has no name to compare with `on_behalf_of`.

use approval_api::names::{Alias, OnBehalfOf, Principal, Text};

use crate::{
    approval::{
        Approval, Decision, State,
        people::{Actor, People, Person},
        transition::{Command, apply},
    },
    error::Error,
};

/// People sign in to the page at `corp`, and `app` is a platform's issuer.
fn people() -> People {
    let listed = Person {
        name: Alias::parse("kim").unwrap(),
        principals: vec![Principal::parse("corp:listed").unwrap()],
        aliases: Vec::new(),
    };
    People::new(vec![listed], Vec::new())
        .with_issuers(["corp".into(), "app".into()].into())
        .with_page_issuer("corp")
}

/// A principal, followed by the names that its token claims.
fn login(text: &str) -> Actor {
    let mut words = text.split(' ');
    let principal = Principal::parse(words.next().unwrap()).unwrap();
    Actor { claimed_names: words.collect(), ..Actor::new(principal, None) }
}

fn request_for(person: &str, state: State) -> Approval {
    Approval::example_in(state)
        .with_request(|request| request.operation.on_behalf_of = OnBehalfOf::parse(person).ok())
}

fn verdict(approver: Actor, decision: Decision, allow_retry: bool) -> Command {
    Command::Decide {
        approver,
        decision,
        reason: Text::empty(),
        request_hash: None,
        last_run: None,
        groups: Vec::new(),
        allow_retry,
        passkeys: Vec::new(),
        signature: None,
    }
}

fn run(approval: &Approval, command: &Command, people: &People) -> Result<Approval, Error> {
    apply(approval, None, command, None, people, approval.request.create_time).answer
}

#[test]
fn approver_needs_a_name_of_the_kind_that_the_request_has() {
    for (approver, person, may_approve) in [
        ("corp:00u1", "sam@corp.example", false),
        ("corp:00u1", "sam", false),
        ("corp:00u1", "", true),
        ("corp:00u1 zorro", "sam", true),
        ("corp:00u1 zorro", "Sam <sam＠corp.example>", false),
        ("corp:00u1 @zorro", "sam@corp.example", false),
        ("corp:00u1 ann@corp.example", "sam@corp.example", true),
        ("corp:ann@corp.example", "sam", true),
        ("corp:listed", "sam@corp.example", true),
        ("app:7", "8", true),
        ("app:7", "@sam", true),
        ("app:7", "agent of sam@corp.example", false),
        ("tokens:ann", "sam@corp.example", true),
    ] {
        let command = verdict(login(approver), Decision::Approve, false);

        let result = run(&request_for(person, State::Pending), &command, &people());

        let expected = if may_approve { None } else { Some(Error::NoComparableName) };
        assert_eq!(result.err(), expected, "{approver} for {person}");
    }
}

/// The ways to write the address of a mailbox.
fn spellings(mailbox: &str, domain: &str) -> [String; 8] {
    [
        format!("{mailbox}@{domain}"),
        format!("live.com#{mailbox}@{domain}"),
        format!("corp\\{mailbox}@{domain}"),
        format!("{mailbox}_{domain}#EXT#@t.onmicrosoft.com"),
        format!("live.com#{mailbox}_{domain}#EXT#@t.onmicrosoft.com"),
        format!("\"{mailbox}\"@{domain}"),
        format!("{mailbox}%40{domain}"),
        format!("mailto%3A{mailbox}%40{domain}"),
    ]
}

#[test]
fn nobody_approves_for_their_own_address_however_it_is_written() {
    for person in spellings("carol_b", "corp.example") {
        let pending = request_for(&person, State::Pending);
        let error =
            |approver| run(&pending, &verdict(approver, Decision::Approve, false), &people()).err();

        assert_eq!(error(login("app:7")), Some(Error::NoComparableName), "{person}");
        for name in spellings("carol_b", "corp.example") {
            let aliased = Actor { alias: Alias::parse(&name).ok(), ..login("app:7") };
            for carol in [login(&format!("app:7 {name}")), login(&format!("app:{name}")), aliased] {
                assert_eq!(error(carol), Some(Error::RequestedForCaller), "{name} for {person}");
            }
        }
    }
}

#[test]
fn wrapped_address_of_somebody_else_approves_and_keeps_counting() {
    let others = [("dave", "corp.example"), ("d'carol", "corp.example"), ("carol", "b.example")];
    for name in others.into_iter().flat_map(|(mailbox, domain)| spellings(mailbox, domain)) {
        let approve = verdict(login(&format!("app:7 {name}")), Decision::Approve, false);

        for person in ["carol@corp.example", "carol_corp.example#EXT#@t.onmicrosoft.com"] {
            let approved = run(&request_for(person, State::Pending), &approve, &people());

            let recounted = run(&approved.expect(&name), &Command::Recount, &people());
            assert_eq!(recounted.unwrap().state(), State::Approved, "{name} for {person}");
        }
    }
}

#[test]
fn nameless_approver_can_only_prevent_an_operation() {
    let nameless = || login("corp:00u1");
    let reason = Text::empty;
    let revoke = || Command::Revoke { approver: nameless(), is_identified: true, reason: reason() };
    let lift = Command::LiftDenial { approver: nameless(), reason: reason(), passkeys: Vec::new() };

    for (state, command, is_allowed) in [
        (State::Pending, verdict(nameless(), Decision::Deny, false), true),
        (State::Approved, revoke(), true),
        // These let the requester ask again at once.
        (State::Pending, verdict(nameless(), Decision::Deny, true), false),
        (State::Pending, revoke(), false),
        (State::Denied, lift, false),
    ] {
        let result = run(&request_for("sam", state), &command, &people());

        let expected = if is_allowed { None } else { Some(Error::NoComparableName) };
        assert_eq!(result.err(), expected, "{command:?}");
    }
}

#[test]
fn self_approval_needs_no_name() {
    let pending = request_for("sam@corp.example", State::Pending)
        .with_request(|request| request.self_approval = true);

    let result = run(&pending, &verdict(login("corp:00u1"), Decision::Approve, false), &people());

    assert_eq!(result.unwrap().state(), State::Approved);
}

#[test]
fn verdict_from_before_the_rule_still_counts() {
    let approve = verdict(login("corp:00u1"), Decision::Approve, false);
    let pending = request_for("sam@corp.example", State::Pending);
    let approved = run(&pending, &approve, &People::default()).unwrap();

    for command in [Command::Recount, approve] {
        assert_eq!(run(&approved, &command, &people()).unwrap(), approved);
    }
    assert_eq!(pending.count_eligible([login("corp:00u1")].into_iter(), &people()), 1);
}

#[test]
fn only_an_unlisted_token_with_a_name_can_lack_an_address() {
    for (token, known, expected) in [
        ("corp:7 e777", "peter@corp.example", true),
        ("corp:7 e777@tenant.example", "peter@corp.example", true),
        ("corp:7 peter@tenant.example", "peter@corp.example", true),
        ("corp:e777@tenant.example", "peter@corp.example", true),
        ("corp:7 Peter@corp.example", "peter+git@corp.example", false),
        ("corp:7 peter@corp.example", "peter_corp.example#EXT#@tenant.example", false),
        ("corp:7 live.com#peter@corp.example", "peter@corp.example", false),
        ("corp:peter@corp.example", "peter@corp.example", false),
        ("corp:7 e777", "zorro", false),
        ("corp:7", "peter@corp.example", false),
        ("corp:listed e777", "peter@corp.example", false),
    ] {
        let lacks_address = people().lacks_address(&login(token), &[known].into_iter().collect());

        assert_eq!(lacks_address, expected, "{token}: {known}");
    }
}
