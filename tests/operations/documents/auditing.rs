//! The page for auditors stays true while the code changes.

use std::fs;

use test_support::documents::{files, read, root};

const PAGE: &str = "docs/explanation/auditing.md";

#[test]
fn listed_files_exist() {
    let page = read(PAGE);
    for link in page.split("](../../").skip(1) {
        let path = link.split([')', '#']).next().unwrap();
        assert!(root().join(path).is_file(), "{PAGE} links to {path}, which is gone");
    }
}

#[test]
fn only_one_line_approves_and_only_one_consumes() {
    let sources = ["crates", "extensions", "server", "src"].map(|dir| files(&root().join(dir)));
    let sources = sources.concat().into_iter().filter_map(|path| {
        let name = path.strip_prefix(root()).ok()?.to_str()?.to_owned();
        let is_product = name.ends_with(".rs") && !name.contains("test");
        let text = is_product.then(|| fs::read_to_string(&path).unwrap())?;
        Some((name, text.split("#[cfg(test)]\nmod tests {").next()?.to_owned()))
    });
    let sources: Vec<(String, String)> = sources.collect();

    for (state, file) in [("Approved", "transition/verdict.rs"), ("Consumed", "gate/mod.rs")] {
        assert!(read(PAGE).contains(&format!("status.state = State::{state};")));
        let assignments = [format!("state = State::{state}"), format!("state: State::{state}")];

        let mut found = Vec::new();
        for (name, text) in &sources {
            let lines = text.lines().filter(|line| assignments.iter().any(|it| line.contains(it)));
            found.extend(lines.map(|_| name.as_str()));
        }
        assert_eq!(found, [format!("crates/core/src/approval/{file}")], "see {PAGE}");
    }
}
