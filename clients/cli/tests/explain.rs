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
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("new.toml"), POLICY).expect("written");
    let explain = |more: &[&str]| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_approvalctl"));
        program.args(["policy", "explain", "--action", "refund", "--workspace", "w1"]).args(more);
        let output = program.current_dir(dir.path()).output().expect("the program");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
    };
    let within = explain(&["--policy", "new.toml", "--context", r#"{"amount": 200}"#]);
    assert!(within.starts_with("allow: refund in w1, within a budget"), "{within}");
    let over = explain(&["--policy", "new.toml", "--context", r#"{"amount": 201}"#]);
    assert!(over.starts_with("hold: ") && over.contains("\nOver budget: 201"), "{over}");
    assert!(explain(&[]).contains("pass --policy or --config"));
}
