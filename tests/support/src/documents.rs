//! The documentation, whose examples the tests run.

use std::{
    fs,
    path::{Path, PathBuf},
};

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_WORKSPACE_DIR"))
}

pub fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|why| panic!("{path}: {why}"))
}

/// All files in a directory and its subdirectories.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn pages() -> Vec<PathBuf> {
    let docs = files(&root().join("docs")).into_iter();
    let docs = docs.filter(|page| page.extension().is_some_and(|extension| extension == "md"));
    let readmes = ["clients", "examples"]
        .into_iter()
        .flat_map(|dir| fs::read_dir(root().join(dir)).unwrap())
        .map(|entry| entry.unwrap().path().join("README.md"))
        // Not every entry is a directory with a README.
        .filter(|page| page.exists());
    let others = ["README.md", "SECURITY.md", "CHANGELOG.md", "CONTRIBUTING.md"]
        .map(|page| root().join(page));
    docs.chain(readmes).chain(others).collect()
}

/// The text below a heading, from the first page that has it.
pub fn section(heading: &str) -> String {
    let mut texts = pages().into_iter().map(|page| fs::read_to_string(page).unwrap());
    texts.find_map(|text| find_section(&text, heading)).expect(heading)
}

/// The text below a heading of one page.
pub fn section_of(path: &str, heading: &str) -> String {
    find_section(&read(path), heading).expect(heading)
}

fn find_section(text: &str, heading: &str) -> Option<String> {
    let (_, below) = text.split_once(&format!("\n## {heading}\n"))?;
    below.split("\n## ").next().map(str::to_owned)
}

/// The first TOML block below a heading.
pub fn recipe(heading: &str) -> String {
    let section = section(heading);
    let (_, block) = section.split_once("```toml").unwrap();
    block.split("```").next().unwrap().to_owned()
}

/// The contents of all files below a directory.
pub fn texts(dir: &Path) -> String {
    files(dir).into_iter().map(|path| fs::read_to_string(path).unwrap_or_default()).collect()
}
