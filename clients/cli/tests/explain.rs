//! `policy explain` on a computer that has only a policy file.

use std::{fs, process::Command};

const POLICY: &str = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount > 0"
allow = true
budget = { name = "refunds", sum = "amount", max_sum = 200, max_calls = 50, window = "24h" }
"#;

#[test]
fn policy_file_is_explained_without_a_configuration() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("new.toml"), POLICY).unwrap();
    let explain = |more: &[&str]| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_approvalctl"));
        program.args(["policy", "explain", "--action", "refund", "--workspace", "w1"]).args(more);
        let output = program.current_dir(dir.path()).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let within = explain(&["--policy", "new.toml", "--context", r#"{"amount": 200}"#]);
    assert!(within.starts_with("allow: refund in w1, within a budget"), "{within}");
    let over = explain(&["--policy", "new.toml", "--context", r#"{"amount": 201}"#]);
    assert!(over.starts_with("hold: ") && over.contains("\nOver budget: 201"), "{over}");
    assert!(explain(&[]).contains("pass --policy or --config"));
}

#[test]
fn refusals_are_explained_and_listed_with_their_reasons() {
    let refusals = r#"
[[actions.refund.refuse]]
when = "context.amount > 900"
reason = "ask finance"
[[backends.api.routes]]
request = "DELETE /orders"
refuse = "orders are kept"
"#;
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("new.toml"), format!("{POLICY}{refusals}")).unwrap();

    let policy = |line: &str| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_approvalctl"));
        program.arg("policy").args(line.split(' ')).current_dir(dir.path());
        String::from_utf8(program.output().unwrap().stdout).unwrap()
    };

    assert_eq!(
        policy("explain --policy new.toml DELETE /orders"),
        "refuse: 403, orders are kept\n"
    );
    assert_eq!(
        policy(
            r#"explain --policy new.toml --action refund --workspace w1 --context {"amount":901}"#
        ),
        "refuse: refund in w1, because the policy refuses it: ask finance\n"
    );

    let listed = policy("check new.toml");
    assert!(listed.contains("ask finance") && listed.contains("orders are kept"), "{listed}");
}

#[test]
fn option_that_would_have_no_effect_is_an_error() {
    for line in [
        "explain GET /orders --workspace w1",
        "explain GET /orders --below team",
        "explain GET /orders --context {}",
        "explain GET /orders --namespace acme",
        "explain --action refund --workspace w1 --backend api",
        "explain --action refund --workspace w1 --header x-team:red",
        "explain --action refund --workspace w1 --body {}",
        "draft --backend api --graphql /graphql --base-path /v1",
        "draft --backend api --graphql /graphql -- true",
    ] {
        let mut program = Command::new(env!("CARGO_BIN_EXE_approvalctl"));

        let output = program.arg("policy").args(line.split(' ')).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();

        assert!(error.contains("cannot be used with"), "{line}: {error}");
    }
}
