//! A release's fixtures never change, and every release's schema is upgraded to the same one.

use std::{fs, os::unix::fs::PermissionsExt};

use approval_store::log::history::HistoryChange;
use tempfile::TempDir;
use test_support::{database::Database, documents::root, program::run};
use tokio::process::Command;

use super::fixture::{Fixture, assert_success, run_in};
use crate::production::migrations::shape;

/// Files and directories that never change. A directory has the checksum of `cat DIRECTORY/*`.
const RELEASED: [(&str, &str); 21] = [
    ("migrations/V1__schema", "94ba9e607984acf0c0349e292bf8d2881909554c820a88fdc35378d3d6dbff3f"),
    ("tests/fixtures/8bee3c0d", "15a4cf7417244db861c70b56069d8dd443c42ec8099bc585c47bcaea3517b4a7"),
    ("tests/fixtures/0.1.0", "0ad7f12d4dae1cbe4614dd48fe4b8f22d6bf591d9f9bf53caf3b03c72182564f"),
    (
        "tests/fixtures/directories/0.1.0",
        "50d8913bf0272f317d6a7fdc3cd3900de2351c1160411cd8bd0a6cca1dc067c3",
    ),
    ("migrations/V2__history", "4582c15b000559823dbdb9b9d7220a99a1be432b2b3592abcdc906e6358ca464"),
    (
        "migrations/V3__people.sql",
        "fa70a6efec3d226b3ffaba6000d92f62008ae66e49cfab77c53b6475dcbd2693",
    ),
    (
        "migrations/V4__announcements.sql",
        "311c6225b9eb12a1665ad197382c3ae2e7c50c4d4b02cfe29dc737a9415de5d6",
    ),
    ("tests/fixtures/0.2.0", "b053807919cad9079c2c59dc4295c4d4e0aeb4b8f30e15344a4715c7fb7fcbb6"),
    (
        "tests/fixtures/directories/0.2.0",
        "1afdca91b33d324ac83b6b9fdc717e1345d08f5b533be7daba2ff4e835088515",
    ),
    (
        "migrations/V5__restored_dumps.sql",
        "de89b2894597cafc72c066c48fe05cbf6f196d8b318c4b7ccfb85dfd2483899b",
    ),
    (
        "migrations/V6__tree_heights.sql",
        "1d7f079950692e2440d780d0792f8663d5ec4828e1163b033f7f7383fc5ff612",
    ),
    (
        "migrations/V7__questions.sql",
        "6328952f2cc6ee4eac638ff5a01032cd1e4b457b21c4b88c543d7be95fcbefb6",
    ),
    (
        "migrations/V8__stopped_people.sql",
        "1c890e1395f9fe537a8713cc495ddd64b0caa898288e1a64d73bb30497d1ff7c",
    ),
    (
        "migrations/V9__short_ids.sql",
        "b58ee5c8523359a0d7341a1b400a0deae27bc3de51266b7aa028c6b1670f378e",
    ),
    (
        "migrations/V10__reviewers.sql",
        "134fa936958803f19d0983f19b223e9ed08add8550b29931cbc05c9cec4148d7",
    ),
    (
        "migrations/V11__past_stops.sql",
        "6d8cbb85f4a4969ba314ec8c4e7f001e0a045b1fd5523ed3ebb90e91a69e6340",
    ),
    (
        "migrations/V12__cached_checks.sql",
        "2969df69576a20c30d4b3871fe009c4f72efba633e5526ef6f3f30a131fb4d39",
    ),
    (
        "migrations/V13__planner_rows.sql",
        "8271b12ff225d982bf44cb85dc696dc1620ce42a5a0fcea0199206d025f8407c",
    ),
    (
        "migrations/V14__guards.sql",
        "197d813c18a6f39bbb5a2f00732682f3a45466af788fc73a73a3150b2e889446",
    ),
    ("tests/fixtures/0.3.0", "0b57800b9fd4510d8a912fb3bbb684e37927424570c9d630cf1ad6ecbbbe95ea"),
    (
        "tests/fixtures/directories/0.3.0",
        "ea70e2b38ba5ed0533c0569c9567d3feb5ab5ce920fd907a03c905f6f12a8df3",
    ),
];

#[test]
fn released_files_are_unchanged() {
    for (path, checksum) in RELEASED {
        let mut files = match fs::read_dir(root().join(path)) {
            Ok(entries) => entries.map(|entry| entry.unwrap().path()).collect(),
            Err(_) => vec![root().join(path)],
        };
        files.sort();
        let content: Vec<u8> = files.iter().flat_map(|file| fs::read(file).unwrap()).collect();

        assert_eq!(approval_api::digest::sha256_hex(&content), checksum, "revert {path}");
    }
}

#[tokio::test]
async fn every_release_is_upgraded_to_the_schema_of_a_new_database() {
    let expected = shape(&Database::new().await.restore_dump().await).await;

    for fixture in Fixture::all() {
        let database = fixture.load_dump().await;
        database.owners_store().migrate().await.unwrap();

        // A dump changes how PostgreSQL brackets some expressions, so both have passed through one.
        let upgraded = shape(&database.restore_dump().await).await;
        let differences: Vec<_> = upgraded.lines().filter(|it| !expected.contains(it)).collect();
        assert!(upgraded == expected, "{differences:#?}");
    }
}

#[tokio::test]
async fn migration_does_not_disguise_a_dump_that_repeats_the_oid() {
    let database = Fixture(root().join("tests/fixtures/0.2.0")).load_dump().await;
    let repeat = "UPDATE approval_authority.history
        SET events_oid = 'approval_authority.events'::regclass::oid::bigint";
    database.execute(repeat).await;

    let store = database.owners_store();
    store.migrate().await.unwrap();

    assert_eq!(store.history_change().await.unwrap(), Some(HistoryChange::Restore));
}

#[tokio::test]
async fn database_from_before_any_release_is_left_alone_with_a_remedy() {
    let fixture = Fixture(root().join("tests/fixtures/8bee3c0d"));
    let database = fixture.load().await;
    database.execute("UPDATE approval_authority.schema_history SET checksum = '1'").await;
    let before = shape(&database).await;
    let dir = TempDir::new().unwrap();
    fixture.copy_to(dir.path(), &database);

    let refused = run_in(dir.path(), &["migrate"]).await;

    assert_eq!(refused.code, Some(1), "{refused:?}");
    for words in ["a development build before 0.1.0", "approvalctl list", "an empty database"] {
        assert!(refused.err.contains(words), "{refused:?}");
    }
    assert_eq!(shape(&database).await, before);
}

#[tokio::test]
#[ignore = "needs Python"]
async fn generator_refuses_to_overwrite_an_earlier_version() {
    // It works on a copy, so that a failure of this test cannot damage the fixtures.
    let dir = TempDir::new().unwrap();
    let mut copy = Command::new("cp");
    copy.arg("-r").arg(root().join("tests/fixtures")).arg(dir.path());
    assert_success(&run(copy).await);
    let old_server = dir.path().join("approval-authority");
    fs::write(&old_server, "#!/bin/sh\necho approval-authority 0.2.0\n").unwrap();
    fs::set_permissions(&old_server, PermissionsExt::from_mode(0o755)).unwrap();

    let mut generate = Command::new(dir.path().join("fixtures/generate"));
    generate.env("PATH", format!("{}:{}", dir.path().display(), std::env::var("PATH").unwrap()));
    let refused = run(generate).await;

    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.err.contains("the fixtures of 0.2.0 must not change"), "{refused:?}");
}
