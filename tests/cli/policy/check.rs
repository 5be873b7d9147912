//! `policy check`: prints the policy, or every mistake in it.

use std::{path::Path, process::Output};

use approval_policy::file;
use test_support::{
    edit::{Edit, inline},
    program::approvalctl,
    server::ACTIONS,
    snapshot::assert_snapshot,
};

async fn check(file: &Path) -> Output {
    approvalctl().args(["policy", "check"]).arg(file).output().await.unwrap()
}

/// Checks a policy with this text, under the name `policy.toml`.
async fn check_text(text: impl AsRef<[u8]>) -> (Option<i32>, String, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("policy.toml");
    std::fs::write(&path, text).unwrap();
    let output = check(&path).await;
    let to_text = |bytes: Vec<u8>| {
        let text = String::from_utf8(bytes).unwrap();
        text.replace(&format!("{}/", dir.path().display()), "")
    };
    (output.status.code(), to_text(output.stdout), to_text(output.stderr))
}

/// Names that a list could blur, and text that would tamper with the terminal.
const VALID_POLICY: &str = r#"
unlisted_actions = "refuse"
distrusted = ["corp:carol", "tokens:carol"]

[defaults]
pending_ttl = "1440 minutes"

[actions.deploy]
description = "Löscht\u001b[2Jalles\n\u202eund\u200b削除"
approvals_required = 2
approved_ttl = "90m"
deny_cooldown = "0s"
escalate_after = []
max_pending = 5
required_context = ["name", "the region"]
require_known_person = true

[actions.secret_write]
self_approval = true
confirm = "login"

[[people]]
name = "alice"
principals = ["corp:00u1abcd"]
aliases = ["A. Smith", "a.smith@corp.example"]

[[bindings]]
role = "requester"
principals = ["tokens:backend", "tokens:a, tokens:b"]
namespaces = ["*"]
workspaces = ["-", "team/\u202eeno", "ws-1"]

[[bindings]]
role = "approver"
groups = ["corp:admins"]
workspaces = ["*"]
actions = ["deploy", "secret_write"]
"#;

#[tokio::test]
async fn a_valid_policy_is_printed_as_a_table() {
    let digest = file::parse(VALID_POLICY).unwrap().digest().to_owned();
    let (code, printed, problems) = check_text(VALID_POLICY).await;
    assert_snapshot!("check_valid_policy", printed);
    assert!(printed.contains(digest.as_str()), "{printed}");
    assert!(!printed.contains(['\u{1b}', '\u{202e}', '\u{200b}']), "{printed:?}");
    assert_eq!(code, Some(0));
    assert_eq!(problems.as_str(), "");
}

#[tokio::test]
async fn a_policy_without_approvers_is_reported() {
    let (_, printed, _) = check_text(ACTIONS).await;
    assert_snapshot!("check_policy_without_bindings", printed);

    let asks = r#"
        [[bindings]]
        role = "requester"
        principals = ["tokens:a"]
        workspaces = ["*"]
"#;
    let (code, out, _) = check_text(asks).await;
    assert_eq!(code, Some(0), "{out}");
    assert!(out.ends_with("no approver: every request waits until it expires\n"), "{out}");
}

#[tokio::test]
async fn a_quorum_that_a_requester_can_make_impossible_is_reported() {
    let two = r#"
[actions.deploy]
approvals_required = 2
[[bindings]]
role = "approver"
principals = ["corp:alice", "corp:bob"]
workspaces = ["*"]
actions = ["*"]
"#;

    let (code, printed, _) = check_text(two).await;
    assert_snapshot!("check_impossible_quorum", printed.lines().last().unwrap());
    assert!(printed.contains("must approve"), "{printed}");
    assert_eq!(code, Some(0));

    let (_, printed, _) =
        check_text(two.must_replace("corp:bob", "corp:bob\", \"corp:carol")).await;
    assert!(!printed.contains("must approve"), "{printed}");
}

#[tokio::test]
async fn a_case_that_allows_more_than_its_author_means_is_reported_with_its_line() {
    let refunds = r#"
[actions.refund]
fields = { amount = "number" }
approvers_from = ["tokens:finance"]

[[actions.refund.cases]]
when = "context.amount <= 50"
allow = true
"#;
    let (code, printed, problems) = check_text(refunds).await;
    assert_snapshot!("check_missing_lower_limit", printed.lines().last().unwrap());
    assert_eq!(code, Some(0));
    assert_eq!(problems.as_str(), "");

    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
    };
    write("policy.toml", refunds);
    let files = r#"
        [policy]
        file = "policy.toml"
        [auth.tokens]
        file = "tokens.toml"
"#;
    write("server.toml", files);
    let hash = "0".repeat(64);
    for (group, is_empty) in [("finance", false), ("finances", true)] {
        let tokens = format!(
            r#"
            [[tokens]]
            subject = "a"
            sha256 = "{hash}"
            groups = ["{group}"]
"#
        );
        write("tokens.toml", &tokens);
        let mut command = approvalctl();
        command.args(["policy", "check", "--config"]).arg(dir.path().join("server.toml"));
        let output = command.output().await.unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        let warning = "line 4: no token has the group tokens:finance, so nobody is a member";
        assert_eq!(printed.contains(warning), is_empty, "{printed}");
        assert_eq!(output.status.code(), Some(0), "{printed}");
    }
}

/// The warnings about an action with these keys and `allow` cases. A case is a condition and the
/// name of its budget, or "" for none.
async fn warnings(keys: &str, cases: &[(&str, &str)]) -> Vec<String> {
    let mut lines = vec!["[actions.act]".to_owned(), keys.trim_end().to_owned()];
    for (when, budget) in cases {
        lines.push("[[actions.act.cases]]".to_owned());
        lines.push(format!("when = {when:?}"));
        lines.push("allow = true".to_owned());
        if !budget.is_empty() {
            lines.push(format!("budget = {{ name = {budget:?}, max_calls = 40, window = '1h' }}"));
        }
    }
    let policy = lines.join("\n") + "\n";
    let (code, printed, errors) = check_text(policy).await;
    assert_eq!(code, Some(0), "{errors}");
    printed.lines().filter_map(|line| line.strip_prefix("warning: ")).map(str::to_owned).collect()
}

#[track_caller]
fn assert_one_warning(warnings: &[String], expected: &str) {
    assert!(matches!(warnings, [warning] if warning.contains(expected)), "{warnings:?}");
}

const AMOUNT: &str = r#"fields = { amount = "number" }"#;
const ENV: &str = r#"fields = { env = "string" }"#;
const SMALL: &str = "context.amount > 0 && context.amount <= 20";
const MEDIUM: &str = "context.amount > 20 && context.amount <= 50";
const UP_TO_MEDIUM: &str = "context.amount > 0 && context.amount <= 50";
const NO_WARNINGS: [&str; 0] = [];

#[tokio::test]
async fn later_allow_case_that_voids_a_budget_is_reported() {
    let expected = r#"line 4: act, case 1: the budget "hourly" does not limit {"amount":"#;
    for later in [SMALL, UP_TO_MEDIUM, "workspace == 'sandbox'"] {
        assert_one_warning(&warnings(AMOUNT, &[(SMALL, "hourly"), (later, "")]).await, expected);
    }
    for cases in [[(SMALL, "hourly"), (MEDIUM, "")], [(SMALL, ""), (UP_TO_MEDIUM, "hourly")]] {
        assert_eq!(warnings(AMOUNT, &cases).await, NO_WARNINGS);
    }
}

#[tokio::test]
async fn budgets_that_add_up_are_reported() {
    let expected = r#"line 8: act, case 2: the budgets "hourly" (case 1) and "daily" add up"#;
    for later in [SMALL, UP_TO_MEDIUM] {
        let cases = [(SMALL, "hourly"), (later, "daily")];
        assert_one_warning(&warnings(AMOUNT, &cases).await, expected);
    }
    // No sampled operation matches this condition.
    let narrow = "context.amount * 7.0 == 21.0";
    assert_one_warning(&warnings(AMOUNT, &[(narrow, "hourly"), (narrow, "daily")]).await, expected);
    for later in [(MEDIUM, "daily"), (UP_TO_MEDIUM, "hourly")] {
        assert_eq!(warnings(AMOUNT, &[(SMALL, "hourly"), later]).await, NO_WARNINGS);
    }
}

#[tokio::test]
async fn allow_case_that_only_excludes_strings_is_reported() {
    for (when, example) in [
        ("!context.env.contains('prod')", r#"also allows {"env":"PROD"}"#),
        ("context.env.contains('prod') == false", r#"also allows {"env":"PROD"}"#),
        ("!context.env.contains('..')", r#"also allows {"env":"anything"}"#),
    ] {
        assert_one_warning(&warnings(ENV, &[(when, "")]).await, example);
    }
    assert_eq!(warnings(ENV, &[("context.env in ['dev', 'DEV']", "")]).await, NO_WARNINGS);
}

#[tokio::test]
async fn unrecorded_allow_case_in_a_series_is_reported() {
    let series = ENV.add_key("series_key", inline("[]"));
    let dev = "context.env == 'dev'";
    let expected = "line 5: act, case 1: the case allows operations without recording them";
    assert_one_warning(&warnings(&series, &[(dev, "")]).await, expected);
    assert_eq!(warnings(&series, &[(dev, "hourly")]).await, NO_WARNINGS);
    assert_eq!(warnings(ENV, &[(dev, "")]).await, NO_WARNINGS);
}

#[tokio::test]
async fn mistakes_are_reported_with_their_lines() {
    let bad = r#"[defaults]
approved_ttl = "0s"
escalate_after = ["2h", "1h"]
[actions.deploy]
approvals_required = 0
[[bindings]]
role = "approver"
groups = ["corp:all"]
workspaces = ["*"]
"#;
    let (code, printed, problems) = check_text(bad).await;
    assert_snapshot!("check_mistakes", problems);
    assert_eq!(code, Some(1));
    assert_eq!(printed.as_str(), "");
    assert_eq!(problems.lines().count(), 4);

    let typo = "\"quorum\\u001b[2J\" = 2\n";
    let expected = "policy.toml: line 1: unknown field `quorum\\u{1b}[2J`, expected one of";
    let (code, printed, problems) = check_text(typo).await;
    assert!(problems.starts_with(expected), "{problems}");
    assert_eq!(code, Some(1));
    assert_eq!(printed.as_str(), "");
    assert_eq!(problems.lines().count(), 1);
}

#[tokio::test]
async fn other_files_are_refused() {
    let (code, printed, problems) = check_text("[defaults]\nmax_pending = \n").await;
    assert!(problems.starts_with("policy.toml: line 2: "), "{problems}");
    assert_eq!(code, Some(1));
    assert_eq!(printed.as_str(), "");

    let (code, _, problems) = check_text(b"# Zo\xeb\n").await;
    assert!(problems.starts_with("policy.toml: cannot be read: "), "{problems}");
    assert_eq!(code, Some(1));

    let nowhere = tempfile::tempdir().unwrap().path().join("policy.toml");
    let output = check(&nowhere).await;
    let problems = String::from_utf8(output.stderr).unwrap();
    assert!(problems.contains("policy.toml: cannot be read: No such file"), "{problems}");
    assert_eq!(output.status.code(), Some(1));
}

#[tokio::test]
async fn routes_are_listed_by_backend() {
    let policy = r#"
        [backends.git]
        namespace = "acme"
        principals = ["tokens:proxy"]
        [[backends.git.routes]]
        request = "GET /repos"
        allow = true
"#;
    let (code, printed, _) = check_text(policy).await;
    let heading = "\nbackend git: namespace acme, principals tokens:proxy\nREQUEST";
    let routes = printed.split_once(heading).map_or("", |(_, routes)| routes);
    assert!(code == Some(0) && routes.contains("GET /repos"), "{printed}");
}

#[tokio::test]
async fn required_group_is_not_shown_as_the_source_of_every_approver() {
    let policy = r#"
        [actions.pay]
        approvals_required = 2
        approvers_from = ['corp:security']
"#;
    let (code, out, _) = check_text(policy).await;
    assert_eq!(code, Some(0));
    assert!(out.contains("2, including 1 from corp:security"), "{out}");

    let either = r#"
        [actions.pay]
        approvers_from = ['corp:security', 'corp:finance']
"#;
    let (code, _, err) = check_text(either).await;
    assert_eq!(code, Some(1));
    assert!(err.contains("each entry needs its own approver") && err.contains("binding"), "{err}");
}

#[tokio::test]
async fn declared_list_gets_a_note_about_secrets_unless_it_is_stored_as_sent() {
    let fields = "fields = { argv = 'list', name = 'string', options = 'object' }";

    let (code, printed, _) =
        check_text(format!("[actions.a]\n{fields}\nstored_as_sent = ['options']\n")).await;

    assert_eq!(code, Some(0));
    assert_eq!(printed.matches("still searched for secrets").count(), 1, "{printed}");
    assert!(printed.contains(r#"set stored_as_sent = ["argv"]"#), "{printed}");
    assert!(printed.contains("stored_as_sent: options"), "{printed}");
}
