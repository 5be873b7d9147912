//! The pages for readers: README.md, SECURITY.md, CHANGELOG.md, docs/ and those of the clients.
//! These tests run their commands, and `make docs` checks their links.

use std::{
    fs,
    path::{Path, PathBuf},
};

use approval_core::approval::{EventKind, State};

mod auditing;
mod pipeline;
mod production;
mod tutorials;

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_WORKSPACE_DIR"))
}

pub fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|why| panic!("{path}: {why}"))
}

/// All files in a directory and its subdirectories.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn pages() -> Vec<PathBuf> {
    let docs = files(&root().join("docs")).into_iter();
    let docs = docs.filter(|page| page.extension().is_some_and(|extension| extension == "md"));
    let clients = fs::read_dir(root().join("clients")).expect("the folder");
    let clients = clients.map(|client| client.expect("a client").path().join("README.md"));
    // The commands for people have pages of the service.
    let clients = clients.filter(|page| page.exists());
    let others = ["README.md", "SECURITY.md", "CHANGELOG.md", "CONTRIBUTING.md"]
        .map(|page| root().join(page));
    docs.chain(clients).chain(others).collect()
}

/// The text below a heading, on whichever page it stands.
pub fn section(heading: &str) -> String {
    let heading = format!("\n## {heading}\n");
    let texts = pages().into_iter().map(|page| fs::read_to_string(page).expect("a page"));
    let text = texts.into_iter().find(|text| text.contains(&heading)).expect(&heading);
    let (_, below) = text.split_once(&heading).expect("found above");
    below.split("\n## ").next().expect("the text").to_owned()
}

/// The first piece of a policy below a heading.
pub fn recipe(heading: &str) -> String {
    let section = section(heading);
    let (_, block) = section.split_once("```toml").expect("a block");
    block.split("```").next().expect("its text").to_owned()
}

#[test]
fn state_diagram_has_exactly_the_allowed_transitions() {
    let diagram = section("States");
    for before in State::ALL.iter().copied().map(Some).chain([None]) {
        for after in State::ALL {
            let arrow = format!("{} --> {}: ", before.map_or("[*]", State::as_str), after.as_str());
            let labels = diagram.lines().filter_map(|line| line.trim().strip_prefix(&arrow));
            let drawn: Vec<&str> = labels.flat_map(|label| label.split([',', ' '])).collect();
            for kind in EventKind::ALL {
                assert_eq!(
                    drawn.contains(&kind.as_str()),
                    kind.allows_transition(before, *after),
                    "{arrow}{kind:?} in docs/explanation/architecture.md"
                );
            }
        }
    }
}

/// All texts below a directory.
pub fn texts(dir: &Path) -> String {
    files(dir).into_iter().map(|path| fs::read_to_string(path).unwrap_or_default()).collect()
}

/// Tests move, too, and the comments, pages and scripts that name their files do not notice.
#[test]
fn every_referenced_test_file_exists() {
    let dirs = ["benches", "crates", "docs", "extensions", "scripts", "server", "src"];
    let texts = dirs.map(|dir| texts(&root().join(dir))).concat();
    let named: Vec<&str> = texts.split("tests/it/").skip(1).collect();
    assert!(named.len() >= 5, "{named:?}");
    for rest in named {
        let is_over = |c: char| !c.is_alphanumeric() && !"_-./".contains(c);
        let path = rest.split(is_over).next().expect("one part").trim_end_matches('.');
        assert!(root().join("tests/it").join(path).exists(), "tests/it/{path}");
    }
}

/// SECURITY.md names the test for each promise, and links to its file.
#[test]
fn every_test_named_in_security_md_is_in_the_linked_file() {
    let page = read("SECURITY.md");
    // Only tests have names of so many words.
    let named = page.split('`').skip(1).step_by(2).filter(|name| name.matches('_').count() >= 3);
    let named: Vec<&str> = named.collect();
    assert!(named.len() >= 15, "{named:?}");
    for name in named {
        let (_, link) = page.split_once(&format!("\n[`{name}`]: ")).expect(name);
        let path = link.lines().next().expect("a path");
        assert!(read(path).contains(&format!("fn {name}(")), "{name} is not in {path}");
    }
}
