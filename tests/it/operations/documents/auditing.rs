//! The page for auditors stays true while the code changes.

use std::fs;

use crate::documents::{files, read, root};

const PAGE: &str = "docs/explanation/auditing.md";

#[test]
fn listed_files_exist_and_have_about_the_listed_size() {
    let page = read(PAGE);
    for link in page.split("](../../").skip(1) {
        let path = link.split([')', '#']).next().unwrap();
        assert!(root().join(path).is_file(), "{PAGE} links to {path}, which is gone");
    }

    let rows: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("| [`")).collect();
    assert!(rows.len() >= 30, "{rows:?}");

    let mut total = 0;
    for row in rows {
        let (path, _) = row.split_once('`').unwrap();
        let listed: usize = row.split(" | ").nth(1).and_then(|size| size.parse().ok()).expect(row);
        let actual = read(path).lines().count();
        assert!(listed.abs_diff(actual) <= 20 + listed / 4, "{path} has {actual} lines: {PAGE}");
        total += listed;
    }

    let (_, stated) = page.split_once("add up to about ").unwrap();
    let stated: usize = stated.split(' ').next().unwrap().replace(',', "").parse().unwrap();
    assert!(stated.abs_diff(total) <= 100, "the rows of {PAGE} add up to {total}");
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
