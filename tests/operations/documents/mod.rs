//! The pages for readers: README.md, SECURITY.md, CHANGELOG.md, docs/ and those of the clients.
//! These tests run their commands, and `make docs` checks their links.

use approval_core::approval::{EventKind, State};
use regex::Regex;
use test_support::documents::{read, root, section, texts};

mod auditing;
mod pipeline;
mod production;
mod replace_your_gate;
mod schema;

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

/// Tests move, too, and the comments, pages and scripts that name their files do not notice.
#[test]
fn every_referenced_test_file_exists() {
    let dirs = ["benches", "crates", "docs", "extensions", "scripts", "server", "src"];
    let texts = dirs.map(|dir| texts(&root().join(dir))).concat();
    // The paths start at the top directory, or lead there with `../`.
    let pattern = Regex::new(r#"(?:[\s`"(]|\.\./)(tests/\w+/[\w./-]*\w)"#).unwrap();

    let named: Vec<_> = pattern.captures_iter(&texts).map(|found| found[1].to_owned()).collect();

    assert!(named.len() >= 5, "{named:?}");
    let missing: Vec<_> = named.iter().filter(|path| !root().join(path).exists()).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// The threat model names the test for each promise, and links to its file.
#[test]
fn every_test_named_in_the_threat_model_is_in_the_linked_file() {
    let page = read("docs/explanation/threat-model.md");
    // Only tests have names of so many words.
    let named = page.split('`').skip(1).step_by(2).filter(|name| name.matches('_').count() >= 3);
    let named: Vec<&str> = named.collect();
    assert!(named.len() >= 15, "{named:?}");
    for name in named {
        let (_, link) = page.split_once(&format!("\n[`{name}`]: ../../")).expect(name);
        let path = link.lines().next().unwrap();
        assert!(read(path).contains(&format!("fn {name}(")), "{name} is not in {path}");
    }
}
