//! The lines in these tests are text for the parser. Never run them.
#![allow(clippy::unwrap_used)]

mod bounds;
mod masking;
mod rules;
mod spans;

const PROJECT: &str = "/home/ada/shop";

/// The ids of the rules that `line` matches.
#[track_caller]
fn matched(line: &str) -> Vec<&'static str> {
    match approval_shell::analyze(line, Some(PROJECT)) {
        Ok(analysis) => analysis.matches.iter().map(|found| found.rule.id).collect(),
        Err(error) => panic!("{error}: {line}"),
    }
}
