//! `--help`, as the binary prints it.

#![allow(clippy::unwrap_used)]

use std::process::Command;

fn help(command: &[&str], columns: &str) -> String {
    let mut program = Command::new(env!("CARGO_BIN_EXE_approvalctl"));
    let output = program.args(command).arg("--help").env_clear().env("COLUMNS", columns).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn commands_are_listed_by_task() {
    insta::assert_snapshot!(help(&[], "80"));
}

#[test]
fn examples_are_the_same_in_a_narrow_terminal() {
    let [narrow, wide] = ["30", "200"].map(|columns| help(&["hook", "install"], columns));
    assert_ne!(narrow, wide);
    let (_, examples) = wide.split_once("\nExamples:\n").expect(&wide);
    assert!(narrow.ends_with(examples), "{narrow}");
}
