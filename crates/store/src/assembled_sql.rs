//! Snapshots of the statements that are assembled at run time. `snapshots/LABEL.snap` has the exact
//! text that PostgreSQL gets, so reviewers can read each statement and see its changes.

use std::{fs, path::Path};

use crate::{approvals, batch, evidence::leaves, log};

fn statements() -> [&'static str; 17] {
    [
        &approvals::READ,
        &approvals::columns::INSERT,
        &approvals::columns::UPDATE,
        &approvals::locks::LOCK,
        &approvals::pending::AS_OF,
        &batch::lookup::LOOKUP,
        &batch::lookup::LOCKING_LOOKUP,
        &batch::related::LOCK,
        &batch::writes::APPEND_AND_INSERT,
        &batch::writes::APPEND_AND_UPDATE,
        &leaves::APPROVALS,
        &leaves::EVENTS,
        &leaves::PLAIN_EVENTS,
        &leaves::PLAIN_EVENTS_BETWEEN,
        &leaves::USE_EVENT,
        &log::columns::APPEND,
        &log::events::EVENTS_AFTER,
    ]
}

#[test]
fn statements_match_their_snapshots() {
    let mut settings = insta::Settings::new();
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    for statement in statements() {
        let (_, rest) = statement.split_once("/* ").expect("a label");
        let (label, _) = rest.split_once('(').expect("a label");
        settings.bind(|| insta::assert_snapshot!(label, statement));
    }
}

#[test]
fn every_assembled_statement_has_a_snapshot() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    assert_eq!(count_assembled(&sources), statements().len());
}

/// Counts the lazily built strings in a source file, or in all below a directory.
fn count_assembled(path: &Path) -> usize {
    if path.is_dir() {
        fs::read_dir(path).unwrap().map(|entry| count_assembled(&entry.unwrap().path())).sum()
    } else {
        // In two parts, so that this line does not count.
        fs::read_to_string(path).unwrap().matches(concat!("LazyLock", "<String>")).count()
    }
}
