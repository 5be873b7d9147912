use std::collections::HashSet;

use approval_api::{
    names::{Alias, Namespace, Text, WorkspaceId},
    selector::Selector,
};
use approval_core::{approval::Operation, error::Error};

use super::*;
use crate::{Binding, Requirement};

mod cases;
mod errors;
mod presentation;
mod reviewers;

/// A policy that uses every setting.
const FULL_POLICY: &str = r#"
unlisted_actions = "refuse"
distrusted = ["corp:mallory"]
link_hosts = ["git.example.com"]

[defaults]
approvals_required = 1
pending_ttl = "24h"
approved_ttl = "1h"
deny_cooldown = "15m"
escalate_after = ["1h", "4h"]
max_pending = 100

[actions.deploy]
title = "Deploy to {workspace}"
description = "Puts a release into production"
severity = "high"
approvals_required = 2
pending_ttl = "2h"
approved_ttl = "10m"
deny_cooldown = "0s"
escalate_after = []
max_pending = 5
required_context = ["name", "region"]
require_reason = true
require_known_person = true
self_approval = true
confirm = "login"
diff = ["before", "after"]
highlight = ["DROP "]

[[people]]
name = "alice"
principals = ["corp:alice", "tokens:alice"]
aliases = ["a.smith@corp.example"]

[[bindings]]
role = "requester"
principals = ["tokens:backend"]
namespaces = ["*"]
workspaces = ["*"]

[[bindings]]
role = "approver"
principals = ["corp:alice", "corp:bob"]
groups = ["corp:admins"]
namespaces = ["acme", "default"]
workspaces = ["ws-1", "ws-2"]
actions = ["deploy"]
"#;

/// Parses `text`, followed by the actions that the tests' routes and tools name.
pub(crate) fn parse_routes(text: &str) -> Result<Policy, Vec<FileError>> {
    parse(&format!(
        "{text}\n[actions.delete_workspace]\n[actions.deprovision_workspace]\n[actions.secret_write]\n"
    ))
}

fn policy(text: &str) -> Policy {
    match parse(text) {
        Ok(policy) => policy,
        Err(errors) => panic!("{errors:?}"),
    }
}

fn action(name: &str) -> Action {
    Action::parse(name).unwrap()
}

/// An operation of this action.
fn of(name: &str) -> Operation {
    Operation { action: action(name), ..Operation::example() }
}

fn rule(text: &str, name: &str) -> Rule {
    policy(text).actions()[&action(name)].clone()
}

/// A policy of one binding, which begins on line 2, with these lines in it.
fn binding(lines: &[&str]) -> String {
    format!("\n[[bindings]]\n{}\n", lines.join("\n"))
}

/// A file may be truncated before its first action.
#[test]
fn file_without_actions_refuses_every_action() {
    let policy = policy("[defaults]\nmax_pending = 7\n");
    assert!(policy.actions().is_empty());
    let gating = policy.requirement(&of("delete_workspace"), None, &Text::empty(), None);
    assert!(matches!(gating, Err(Error::ActionUnknown(_))), "{gating:?}");
}

#[test]
fn rule_inherits_unset_keys_from_the_defaults() {
    let text = "[defaults]\napprovals_required = 3\n[actions.deploy]\npending_ttl = \"2h\"\n";
    let deploy = rule(text, "deploy");
    assert_eq!(deploy.approvals_required, 3);
    assert_eq!(deploy.pending_ttl, SignedDuration::from_hours(2));
    assert_eq!(deploy.approved_ttl, SignedDuration::from_hours(1));
    let hours = [1, 4].map(SignedDuration::from_hours);
    assert_eq!(deploy.escalate_after, hours);
}

#[test]
fn every_rule_key_is_parsed() {
    let expected = Rule {
        shell_rules: Default::default(),
        title: Some(Title::try_from("Deploy to {workspace}".to_owned()).unwrap()),
        description: "Puts a release into production".to_owned(),
        severity: Severity::High,
        approvals_required: 2,
        pending_ttl: SignedDuration::from_hours(2),
        approved_ttl: SignedDuration::from_mins(10),
        deny_cooldown: SignedDuration::ZERO,
        escalate_after: Vec::new(),
        max_pending: 5,
        required_context: vec!["name".to_owned(), "region".to_owned()],
        series_key: None,
        series: None,
        require_reason: true,
        require_known_person: true,
        self_approval: true,
        confirm: Some(Confirmation::Login),
        diff: Some(["before".to_owned(), "after".to_owned()]),
        highlight: vec!["DROP ".to_owned()],
        money: BTreeMap::new(),
        refusals: Vec::new(),
        approvers_from: Vec::new(),
        fields: FieldTypes::new(),
        stored_as_sent: Vec::new(),
        cases: Vec::new(),
    };

    assert_eq!(rule(FULL_POLICY, "deploy"), expected);
}

#[test]
fn every_binding_key_is_parsed() {
    let expected = Binding {
        patterns: Vec::new(),
        role: Role::Approver,
        principals: ["corp:alice", "corp:bob"].map(|p| Principal::parse(p).unwrap()).into(),
        groups: vec![Principal::parse("corp:admins").unwrap()],
        namespaces: Selector::Some(
            ["acme", "default"].map(|n| Namespace::parse(n).unwrap()).into(),
        ),
        workspaces: Selector::Some(["ws-1", "ws-2"].map(|w| WorkspaceId::parse(w).unwrap()).into()),
        actions: Selector::Some(vec![action("deploy")]),
    };
    assert_eq!(policy(FULL_POLICY).bindings()[1], expected);
}

#[test]
fn people_have_principals_and_aliases() {
    let alice = Person {
        name: Alias::parse("alice").unwrap(),
        principals: ["corp:alice", "tokens:alice"].map(|p| Principal::parse(p).unwrap()).into(),
        aliases: vec![Alias::parse("a.smith@corp.example").unwrap()],
    };
    let distrusted = vec![Principal::parse("corp:mallory").unwrap()];
    assert_eq!(**policy(FULL_POLICY).people(), People::new(vec![alice], distrusted));
}

#[test]
fn an_action_can_switch_off_what_the_defaults_switch_on() {
    let text = "[defaults]\nself_approval = true\nrequired_context = [\"name\"]\n\
        [actions.deploy]\n[actions.scale]\nself_approval = false\nrequired_context = []\n";
    let options = |name| {
        let rule = rule(text, name);
        (rule.self_approval, rule.required_context.len())
    };
    assert_eq!([options("deploy"), options("scale")], [(true, 1), (false, 0)]);
}

#[test]
fn wildcard_selects_everything() {
    let whole = policy(FULL_POLICY);
    let requester = &whole.bindings()[0];
    assert_eq!(requester.namespaces, Selector::All);
    assert_eq!(requester.workspaces, Selector::All);
}

#[test]
fn a_binding_without_namespaces_is_for_the_default_one() {
    let text =
        binding(&[r#"role = "viewer""#, r#"groups = ["corp:all"]"#, r#"workspaces = ["*"]"#]);
    let namespaces = policy(&text).bindings()[0].namespaces.clone();
    assert_eq!(namespaces, Selector::Some(vec![Namespace::default_namespace()]));
    assert!(!namespaces.selects(&Namespace::parse("acme").unwrap()));
}

#[test]
fn an_unlisted_action_is_treated_as_the_file_says() {
    let unlisted = |word: &str| {
        let policy = policy(&format!("unlisted_actions = {word:?}\n[actions.secret_write]\n"));
        policy.requirement(&of("unheard_of"), None, &Text::empty(), None)
    };
    assert_eq!(unlisted("allow"), Ok(Requirement::Unlisted));
    assert!(matches!(unlisted("refuse"), Err(Error::ActionUnknown(_))));
    assert!(
        matches!(unlisted("gate"), Ok(Requirement::Gated(terms)) if terms.approvals_required == 1)
    );
}

#[test]
fn unlisted_action_is_allowed_whatever_its_name() {
    let own = policy("unlisted_actions = \"allow\"\n[actions.deploy]\n");
    let gating = |name: &str| own.requirement(&of(name), None, &Text::empty(), None);
    assert!(matches!(gating("deploy"), Ok(Requirement::Gated(_))));
    for name in ["secret_read", "secret_write", "delete_workspace"] {
        assert_eq!(gating(name), Ok(Requirement::Unlisted), "{name}");
    }
}

#[test]
fn listed_action_is_gated_regardless_of_unlisted_actions() {
    for word in ["allow", "gate", "refuse"] {
        let policy = policy(&format!("unlisted_actions = {word:?}\n[actions.secret_write]\n"));
        let gating = policy.requirement(&of("secret_write"), None, &Text::empty(), None);
        assert!(matches!(gating, Ok(Requirement::Gated(_))), "{word}: {gating:?}");
    }
}

#[test]
fn comments_and_layout_do_not_change_the_digest() {
    let other_words = FULL_POLICY
        .replace("max_pending = 100\n", "")
        .replace("[defaults]\n", "[defaults]\nmax_pending = 100\n")
        .replace("[\"1h\", \"4h\"]", "[ '1h', # first\n  '4h' ]")
        .replace("[actions.deploy]", "# Reviewed in May.\n[actions . 'deploy']\n");
    assert_ne!(other_words, FULL_POLICY);
    assert_eq!(policy(&other_words).digest(), policy(FULL_POLICY).digest());
}

#[test]
fn changing_a_setting_changes_the_digest() {
    let changes = [
        ("approvals_required = 1\n", "approvals_required = 2\n"),
        ("\"24h\"", "\"25h\""),
        ("approved_ttl = \"1h\"", "approved_ttl = \"90m\""),
        ("\"15m\"", "\"16m\""),
        ("[\"1h\", \"4h\"]", "[\"1h\", \"5h\"]"),
        ("max_pending = 100", "max_pending = 101"),
        ("deploy", "deploy_all"),
        ("into production", "into use"),
        ("approvals_required = 2", "approvals_required = 3"),
        ("\"2h\"", "\"3h\""),
        ("\"10m\"", "\"11m\""),
        ("\"0s\"", "\"1s\""),
        ("escalate_after = []", "escalate_after = [\"1h\"]"),
        ("max_pending = 5", "max_pending = 6"),
        ("\"region\"", "\"zone\""),
        ("require_reason = true", "require_reason = false"),
        ("require_known_person = true", "require_known_person = false"),
        ("self_approval = true", "self_approval = false"),
        ("name = \"alice\"", "name = \"alicia\""),
        ("tokens:alice", "mtls:alice"),
        ("a.smith@", "alice.smith@"),
        ("corp:mallory", "corp:trudy"),
        ("\"requester\"", "\"viewer\""),
        ("tokens:backend", "corp:backend"),
        ("groups = [\"corp:admins\"]\n", ""),
        ("namespaces = [\"*\"]", "namespaces = [\"acme\"]"),
        ("workspaces = [\"*\"]", "workspaces = [\"ws-1\"]"),
        ("corp:alice", "corp:carol"),
        ("\"acme\"", "\"acme-2\""),
        ("\"ws-2\"", "\"ws-3\""),
        ("actions = [\"deploy\"]", "actions = [\"*\"]"),
    ];

    let mut digests = HashSet::from([policy(FULL_POLICY).digest().to_owned()]);
    for (before, after) in changes {
        let changed = FULL_POLICY.replace(before, after);
        assert!(digests.insert(policy(&changed).digest().to_owned()), "{after}");
    }
}

#[test]
fn digest_is_the_hash_of_the_file_as_canonical_json() {
    let text = "version = 1\n[actions.deploy]\nmax_pending = 5\n";
    let json = r#"{"actions":{"deploy":{"max_pending":5}},"version":1}"#;
    assert_eq!(policy(text).digest(), sha256_hex(json));
}

#[test]
fn wait_of_a_route_is_part_of_the_digest() {
    let route = "[actions.drop]\n[[backends.api.routes]]\nrequest = 'DELETE /w/{workspace_id}'\naction = 'drop'\n";
    let waiting = |wait: &str| policy(&format!("{route}wait = '{wait}'\n"));
    assert_ne!(waiting("5s").digest(), waiting("6s").digest());
}

#[test]
fn unlisted_actions_setting_is_part_of_the_digest() {
    let digest = |said| {
        policy(&format!("unlisted_actions = \"{said}\"\n[actions.deploy]\n")).digest().to_owned()
    };
    assert_ne!(digest("gate"), digest("refuse"));
    assert_ne!(digest("gate"), digest("allow"));
}

#[test]
fn file_with_actions_refuses_unlisted_actions_by_default() {
    let policy = policy("[actions.deploy]\n");
    assert_eq!(policy.unlisted_actions(), UnlistedActions::Refuse);
}

#[test]
fn name_of_an_action_gives_it_no_title_or_quorum() {
    assert_eq!(rule("[actions.org_token_mint]\n", "org_token_mint"), Rule::default());
}
