//! Help, completions and manual pages.

use std::path::Path;

use tokio::process::Command;

use super::{bare, run};
use crate::documents::texts;

const GROUPS: [&str; 5] = ["Get started", "Decide", "Gate", "Operate", "Audit"];

/// The commands that a help text lists.
fn commands(help: &str) -> Vec<String> {
    let is_list = |section: &&str| {
        let heading = section.lines().next().and_then(|line| line.strip_suffix(':'));
        heading.is_some_and(|heading| heading == "Commands" || GROUPS.contains(&heading))
    };
    let lines = help.split("\n\n").filter(is_list).flat_map(str::lines);
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !name.is_empty() && *name != "help").map(str::to_owned).collect()
}

#[tokio::test]
async fn help_lists_commands_in_groups_within_80_columns() {
    let help = run(bare(&["--help"])).await.out;
    let (list, _) = help.split_once("\nOptions:\n").expect(&help);
    let headings: Vec<&str> = list.lines().filter_map(|line| line.strip_suffix(':')).collect();
    assert_eq!(headings, GROUPS, "{help}");
    let too_long: Vec<&str> = list.lines().filter(|line| line.len() > 80).collect();
    assert!(too_long.is_empty(), "shorten the first sentence: {too_long:#?}");
}

#[tokio::test]
async fn every_command_has_an_example_in_its_help() {
    let help = run(bare(&["--help"])).await.out;
    let mut left: Vec<Vec<String>> = commands(&help).into_iter().map(|name| vec![name]).collect();
    let mut seen = 0;
    while let Some(command) = left.pop() {
        let arguments: Vec<&str> = command.iter().map(String::as_str).chain(["--help"]).collect();
        let help = run(bare(&arguments)).await.out;
        let below = commands(&help);
        left.extend(below.iter().map(|name| [&command[..], std::slice::from_ref(name)].concat()));
        let example = format!("\n  approval-authority {}", command.join(" "));
        assert!(!below.is_empty() || help.contains(&example), "{command:?}: {help}");
        seen += 1;
    }
    assert!(seen >= 15, "{seen} commands");
}

#[tokio::test]
async fn docs_mention_every_command() {
    let pages = texts(&Path::new(env!("CARGO_MANIFEST_DIR")).join("docs"));
    for command in commands(&run(bare(&["--help"])).await.out) {
        let is_named = |before| pages.contains(&format!("{before}{command}"));
        assert!(is_named("`") || is_named("approval-authority "), "{command} is missing in docs/");
    }
}

/// The typed words, and the completion of the last one.
const COMPLETIONS: &[(&str, &str)] = &[
    ("app", "approve"),
    ("approve --req", "--request-hash"),
    ("list --state with", "withdrawn"),
    ("policy ch", "check"),
];

#[tokio::test]
async fn bash_completes() {
    let script = run(bare(&["completions", "bash"])).await;
    assert_eq!(script.code, Some(0), "{script:?}");
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("script"), script.out).expect("written");
    // As bash does it where Tab is pressed: the name of the program, the word, and the one before
    // it.
    let ask = r#"source ./script; COMP_WORDS=(approval-authority "$@"); COMP_CWORD=$#
        set -- $(complete -p approval-authority | grep -o -- '-F [^ ]*')
        "$2" approval-authority "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#;
    for (words, offered) in COMPLETIONS {
        let mut bash = Command::new("bash");
        bash.args(["-c", ask, "bash"]).args(words.split(' ')).current_dir(dir.path());
        let ran = run(bash).await;
        assert_eq!((ran.out.trim(), ran.err.as_str()), (*offered, ""), "{words}");
    }
}

#[tokio::test]
async fn the_manual_pages_can_be_read() {
    let page = run(bare(&["man"])).await.out;
    assert!(
        page.starts_with(".ie") && page.contains(".TH approval") && page.contains("Exit codes")
    );
    let dir = tempfile::tempdir().expect("a directory");
    let man_dir = dir.path().join("man1");
    let ran = run(bare(&["man", "--dir", &man_dir.display().to_string()])).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let page =
        std::fs::read_to_string(man_dir.join("approval-authority-approve.1")).expect("a page");
    assert!(page.contains("Examples:") && page.contains("request\\-hash"), "{page}");
}
