//! The lines in these tests are text for the parser. Never run them.
#![allow(clippy::unwrap_used)]

mod bounds;
mod masking;
mod rules;
mod spans;
mod team;

use approval_shell::{Location, RuleSet};

const PROJECT: Location = Location {
    directory: "/home/ada/shop",
    git_root: Some("/home/ada/shop"),
    home: Some("/home/ada"),
};

/// The ids of the built-in rules for which the hook holds `line`.
#[track_caller]
fn matched(line: &str) -> Vec<&'static str> {
    selected(RuleSet::built_in(), line, PROJECT)
}

#[track_caller]
fn selected<'r>(rules: &'r RuleSet, line: &str, location: Location) -> Vec<&'r str> {
    match rules.select(line, location) {
        Ok(matches) => matches.iter().map(|found| &*found.rule.id).collect(),
        Err(error) => panic!("{error}: {line}"),
    }
}
