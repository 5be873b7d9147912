//! The key `reviewer` of a case, and the role of that name.

use approval_api::{
    digest::Context,
    names::{Action, Principal, Text, WorkspaceId},
};
use approval_core::approval::{Approval, Operation, Proxied, State};

use crate::{Policy, Requirement, file, severity::Severity};

const ACTION: &str = "[actions.run_sql]; fields = { database = 'string', sql = 'string' }";
const CASE: &str = "[[actions.run_sql.cases]]; when = 'context.database == \"staging\"'";
const REVIEWER: &str = "extra_fields = ['sql']; reviewer = true";
const BINDING: &str = "[[bindings]]; workspaces = ['*']; principals = ['corp:bot']";
const ROLE: &str = "role = 'reviewer'; actions = ['*']";

/// The parts have `;` between their lines.
fn parse(parts: &[&str]) -> Result<Policy, String> {
    let errors = file::parse(&parts.join(";").replace(';', "\n"));
    errors.map_err(|errors| errors.iter().map(ToString::to_string).collect())
}

fn run_sql(context: &str) -> Operation {
    Operation::new(
        WorkspaceId::parse("w1").unwrap(),
        Action::parse("run_sql").unwrap(),
        Context::from_canonical(context),
        Principal::parse("tokens:backend").unwrap(),
        None,
    )
}

#[test]
fn only_a_routine_case_can_have_a_reviewer() {
    let by_tag = "[[actions.run_sql.cases]]; when = '\"test\" in tags'";
    let refusal = "[[actions.run_sql.refuse]]; when = '\"prod\" in tags'; reason = 'No'";
    let not_routine = "a case with reviewer needs";

    for (parts, problem) in [
        (&[ACTION, "reviewer = true"][..], "unknown"),
        (&["[defaults]; reviewer = true", ACTION], "unknown"),
        (&[ACTION, "approvals_required = 2", CASE, REVIEWER], not_routine),
        (&[ACTION, "approvers_from = ['corp:dba']", CASE, REVIEWER], not_routine),
        (&[ACTION, "severity = 'high'", CASE, REVIEWER], not_routine),
        (&["[defaults]; confirm = 'login'", ACTION, CASE, REVIEWER], not_routine),
        (&[ACTION, CASE, REVIEWER, "allow = true"], "sets either"),
        (&[ACTION, by_tag, "reviewer = true"], "must not read path or tags"),
        (&[ACTION, by_tag, "approvals_required = 1", CASE, REVIEWER], "must not read path or tags"),
        (&[ACTION, refusal, CASE, REVIEWER], "must not follow a refusal"),
    ] {
        let errors = parse(parts).unwrap_err();
        assert!(errors.contains(problem), "{parts:?}: {errors}");
    }
}

#[test]
fn case_matches_only_if_it_names_every_field() {
    let policy = parse(&[ACTION, CASE, REVIEWER]).unwrap();
    let staging = r#"{"database":"staging","sql":"a"}"#;
    let ambiguous = Proxied { is_ambiguous: true, ..Proxied::default() };

    for (context, proxied, expected) in [
        (staging, None, true),
        (staging, Some(&ambiguous), false),
        (r#"{"database":"production","sql":"a"}"#, None, false),
        (r#"{"database":"staging","sql":"a","user":"root"}"#, None, false),
    ] {
        let requirement = policy.requirement(&run_sql(context), proxied, &Text::empty(), None);
        let Ok(Requirement::Gated(terms)) = requirement else { panic!("{requirement:?}") };
        assert_eq!(terms.allows_reviewer, expected, "{context}");
    }
}

#[test]
fn request_that_skips_the_case_keeps_the_severity_of_the_next_one() {
    let normal = "severity = 'normal'";
    let high = "severity = 'high'";
    let policy = parse(&[ACTION, high, CASE, REVIEWER, normal, CASE, high]).unwrap();

    for (is_reviewable, expected) in [(true, Severity::Normal), (false, Severity::High)] {
        let approval = Approval::example().with_request(|request| {
            request.operation = run_sql("{}");
            request.condition = Some("context.database == \"staging\"".into());
            request.is_reviewable = is_reviewable;
        });
        assert_eq!(policy.severity(&approval.request), expected);
    }
}

#[test]
fn reviewer_is_one_named_program_without_another_role() {
    for (more, problem) in [
        (&["groups = ['corp:bots']"][..], "cannot have groups"),
        (&[BINDING, "role = 'approver'; actions = ['*']"], "cannot also have the role approver"),
        (&[BINDING, "role = 'requester'"], "cannot also have the role requester"),
        (&[BINDING, "role = 'admin'"], "cannot also have the role admin"),
        (&[BINDING, "role = 'reviewer'"], "needs actions"),
        (&[BINDING, "role = 'reviewer'; actions = ['run_sql']"], "the same actions"),
        (&["[[people]]; name = 'sam'; principals = ['corp:bot']"], "[[people]]"),
    ] {
        let errors = parse(&[&[ACTION, BINDING, ROLE][..], more].concat()).unwrap_err();
        assert!(errors.contains(problem), "{more:?}: {errors}");
    }
}

#[test]
fn reviewer_does_not_make_a_request_approvable() {
    let policy = parse(&[ACTION, CASE, REVIEWER, BINDING, ROLE]).unwrap();
    let approval = Approval::example().with_request(|request| request.is_reviewable = true);

    assert!(policy.blocked_reason(&approval, &[]).unwrap().contains("names nobody"));
}

#[test]
fn verdict_needs_the_role_in_which_it_was_given() {
    let group = "[[bindings]]; role = 'approver'; groups = ['corp:sre']; workspaces = ['*']; actions = ['*']";

    for (role, by_reviewer, counts) in [
        (ROLE, true, true),
        (ROLE, false, false),
        ("role = 'reviewer'; actions = ['run_sql']", true, false),
        ("role = 'approver'; actions = ['*']", true, false),
    ] {
        let policy = parse(&[ACTION, group, BINDING, role]).unwrap();
        let mut approval = Approval::example_in(State::Approved);
        approval.status.verdicts[0].approver = Principal::parse("corp:bot").unwrap();
        approval.status.verdicts[0].by_reviewer = by_reviewer;

        assert_eq!(policy.lapses(&approval, &[]).is_empty(), counts, "{role} {by_reviewer}");
    }
}
