//! `policy test`, with its guide and the platform example.

#![allow(clippy::unwrap_used)]

use std::{fs, path::Path, process::Command};

const POLICY: &str = r#"
[actions.refund]
approvals_required = 2
approvers_from = ["corp:security", "corp:finance/{namespace}"]
fields = { amount = "number" }
[[actions.refund.refuse]]
when = "context.amount > 900"
reason = "ask finance"
[[actions.refund.cases]]
when = "context.amount > 0"
allow = true
budget = { name = "refunds", sum = "amount", max_sum = 20, max_calls = 50, window = "24h" }

[actions.drop]
approvals_required = 2
approvers_from = ["corp:finance/{namespace}"]
[[actions.drop.cases]]
when = "'test' in path || 'solo' in tags"
approvals_required = 1
self_approval = true

[[backends.api.routes]]
request = "POST /drop"
action = "drop"
workspace_id = "body:/name"
[[backends.api.routes]]
request = "DELETE /orders"
refuse = "orders are kept"
"#;

const REFUND: &str = "action = 'refund'; workspace = 'w1'";
const DROP: &str = "action = 'drop'; workspace = 'w1'";
const MISSPELT: &str = "action = 'dorp'; workspace = 'w1'";
const DELETE: &str = "method = 'DELETE'";
const POST: &str = "method = 'POST'; path = '/drop'; body = '@body.json'; \
                    headers.Content-Type = 'application/json'";

/// The exit code, and stdout followed by stderr.
fn run(dir: &Path, arguments: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_approvalctl"));
    let output = command.args(arguments.split(' ')).current_dir(dir).output().unwrap();
    let code = output.status.code().unwrap();
    (code, String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn run_files(policy: &str, tests: &str) -> (i32, String) {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("ci")).unwrap();
    for (name, text) in
        [("policy.toml", policy), ("ci/tests.toml", tests), ("ci/body.json", r#"{"name": "w1"}"#)]
    {
        fs::write(dir.path().join(name), text).unwrap();
    }
    run(dir.path(), "policy test policy.toml ci/tests.toml")
}

fn example(input: &str, more: &str) -> String {
    format!("[[tests]]; name = 'one'; {input}; {more}\n").replace("; ", "\n")
}

fn assert_fails(policy: &str, tests: &str, message: &str) {
    let (code, printed) = run_files(policy, tests);
    assert!(code == 1 && printed.contains(message), "{tests}\nexit {code}: {printed}");
}

fn assert_passes(policy: &str, tests: &str) {
    assert_eq!(run_files(policy, tests), (0, "1 of 1 tests passed\n".to_owned()), "{tests}");
}

#[test]
fn only_the_actual_outcome_passes() {
    for (input, more, actual) in [
        (REFUND, "context.amount = 20", "allow"),
        (REFUND, "context.amount = 21", "hold"),
        (REFUND, r#"context = '{"amount": 901, "note": null}'"#, "refuse"),
        (REFUND, "context.amuont = 901", "invalid"),
        (POST, "backend = 'api'", "hold"),
        (DELETE, "path = '/orders'", "refuse"),
        ("method = 'POST'", "path = '/drop'", "invalid"),
    ] {
        for expected in ["allow", "hold", "refuse", "invalid"] {
            let tests = example(input, &format!("{more}; expect = '{expected}'"));
            if expected == actual {
                assert_passes(POLICY, &tests);
            } else {
                let message = format!("expected: {expected}\n  actual:   {actual}\n");
                assert_fails(POLICY, &tests, &message);
            }
        }
    }
}

#[test]
fn each_optional_expectation_is_compared() {
    let finance = r#"["corp:finance/default"]"#;
    let both = r#"["corp:finance/acme", "corp:security"]"#;
    let large_refund = "expect = 'hold'; context.amount = 21; namespace = 'acme'";

    for (input, more, key, actual, wrong) in [
        (DROP, "expect = 'hold'", "approvals_required", "2", "1"),
        (DROP, "expect = 'hold'; below = ['test']", "approvals_required", "1", "2"),
        (DROP, "expect = 'hold'", "self_approval", "false", "true"),
        (POST, "expect = 'hold'; tags = ['solo']", "self_approval", "true", "false"),
        (POST, "expect = 'hold'", "approvers_from", finance, "[]"),
        (REFUND, large_refund, "approvers_from", both, r#"["corp:security"]"#),
        (REFUND, "expect = 'allow'; context.amount = 5", "within_budget", "true", "false"),
        (DELETE, "expect = 'refuse'; path = '/odrers'", "unlisted", "true", "false"),
    ] {
        assert_passes(POLICY, &example(input, &format!("{more}; {key} = {actual}")));
        let message = format!("expected: {key} = {wrong}\n  actual:   {key} = {actual}\n");
        assert_fails(POLICY, &example(input, &format!("{more}; {key} = {wrong}")), &message);
    }
}

#[test]
fn misspelt_action_fails_even_with_the_expected_outcome() {
    for (setting, outcome) in [("allow", "allow"), ("gate", "hold"), ("refuse", "refuse")] {
        let policy = format!("unlisted_actions = '{setting}'{POLICY}");
        let tests = example(MISSPELT, &format!("expect = '{outcome}'"));
        assert_fails(&policy, &tests, "actual:   unlisted = true");
        assert_passes(&policy, &(tests + "unlisted = true"));
    }
}

#[test]
fn observed_backend_does_not_count_as_holding() {
    let policy = format!("[backends.api]\nmode = 'observe'{POLICY}");
    assert_fails(&policy, &example(POST, "expect = 'hold'"), "actual:   pass");
    assert_passes(&policy, &example(POST, "expect = 'pass'"));
}

#[test]
fn key_that_cannot_apply_is_an_error() {
    for (input, setting) in [
        (DROP, "approvals_required = 2"),
        (DROP, "approvers_from = []"),
        (DROP, "self_approval = false"),
        (DROP, "within_budget = false"),
        (DROP, "path = '/'"),
        (DROP, "backend = 'api'"),
        (DROP, "headers = {}"),
        (DROP, "body = ''"),
        (POST, "workspace = 'w1'"),
        (POST, "below = []"),
        (POST, "context = {}"),
        (POST, "namespace = 'acme'"),
    ] {
        let (key, _) = setting.split_once(' ').unwrap();

        let tests = example(input, &format!("expect = 'refuse'; {setting}"));
        assert_fails(POLICY, &tests, &format!("ci/tests.toml: line 2: {key} applies only"));
    }
}

#[test]
fn all_keys_that_cannot_apply_are_named() {
    let tests = example(DROP, "expect = 'allow'; body = ''; self_approval = true");
    for key in ["body", "self_approval"] {
        assert_fails(POLICY, &tests, &format!("ci/tests.toml: line 2: {key} applies only"));
    }
}

#[test]
fn policy_that_needs_a_missing_setting_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let policy = POLICY.replace("workspace_id", "redact = ['body:/password']\nworkspace_id");
    fs::write(dir.path().join("policy.toml"), policy).unwrap();
    fs::write(dir.path().join("tests.toml"), example(DROP, "expect = 'hold'")).unwrap();
    for (config, expected, message) in [
        ("[proxy]", 1, "set proxy.redaction_key_file"),
        ("proxy.redaction_key_file = 'key'", 0, "tests passed"),
    ] {
        fs::write(dir.path().join("config.toml"), config).unwrap();
        let (code, printed) =
            run(dir.path(), "policy test policy.toml tests.toml --config config.toml");
        assert!(code == expected && printed.contains(message), "exit {code}: {printed}");
    }
}

#[test]
fn failure_names_the_key_that_permits_an_unread_field() {
    let tests = example(REFUND, "expect = 'allow'; context = { amount = 5, order = 7 }");
    assert_fails(POLICY, &tests, "order. If they do not matter, list them in extra_fields");
}

#[test]
fn invalid_test_file_is_an_error() {
    let valid = example(DROP, "expect = 'hold'");

    for (tests, message) in [
        (String::new(), "there are no tests"),
        (valid.replace("tests", "test"), "unknown field `test`"),
        (valid.repeat(2), "line 7: each test needs its own name"),
        (valid.replace("one", " "), "each test needs its own name"),
        (valid.replace("hold", "held"), "expected one of `allow`"),
        (valid.replace("hold", "pass"), "applies only to a test with method"),
        (format!("{valid}quorum = 2"), "unknown field `quorum`"),
        (format!("{valid}approvals_required = 0"), "at least 1"),
        (format!("{valid}context.days = [2030-01-31]"), "JSON has no dates"),
        (format!("{valid}context = 5"), "must be an object"),
        (format!("{valid}{DELETE}"), "either action and workspace"),
        (example(DROP, ""), "missing field `expect`"),
        (example("", "expect = 'hold'"), "either action and workspace"),
        (example(POST, "expect = 'refuse'; backend = 'other'"), "set backend to one of api"),
    ] {
        assert_fails(POLICY, &tests, message);
    }
}

#[test]
fn guide_shows_the_real_output() {
    let guide = include_str!("../../../docs/guides/test-a-policy.md");
    let blocks = guide.split("```").skip(1).step_by(2);
    let blocks: Vec<&str> = blocks.map(|block| block.split_once('\n').unwrap().1).collect();
    let [policy, tests, console] = blocks[..] else { panic!("{blocks:?}") };
    assert_eq!(run_files(policy, tests), (0, "2 of 2 tests passed\n".to_owned()));
    let (_, output) = console.split_once('\n').unwrap();
    assert_eq!(run_files(&policy.replace("20", "200"), tests), (1, output.to_owned()));
}

#[test]
fn platform_policy_passes_its_tests() {
    let readme = include_str!("../../../examples/platform/README.md");
    let arguments = readme.lines().find_map(|line| line.strip_prefix("approvalctl ")).unwrap();
    let (code, printed) = run(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), arguments);
    assert!(code == 0 && printed.ends_with(" tests passed\n"), "{printed}");
}
