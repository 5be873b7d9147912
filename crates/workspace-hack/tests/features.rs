//! `make run` builds this test, because cargo then enables the same features as for `make test`.
//! So it must need no library of its own.

use std::{collections::BTreeMap, process::Command};

/// Aligning these would compile more code than it saves.
const COMPILED_TWICE: [&str; 1] = ["refinery-core"];

#[test]
fn libraries_have_one_set_of_features() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--workspace", "--locked", "--prefix=none", "--format={p}|{f}"]);
    // Without a target, the tree merges both copies of a library, and hides one's dependencies.
    cargo.arg("--target=host-tuple");
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let tree = String::from_utf8(output.stdout).unwrap().replace(" (*)", "");
    let mut features_by_package = BTreeMap::new();
    for (package, features) in tree.lines().filter_map(|line| line.split_once('|')) {
        let first = *features_by_package.entry(package).or_insert(features);
        if !COMPILED_TWICE.iter().any(|name| package.starts_with(name)) {
            assert_eq!(first, features, "align {package} in crates/workspace-hack/Cargo.toml");
        }
    }
    assert!(!features_by_package.is_empty());
}
