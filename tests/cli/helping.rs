//! Help, completions and manual pages.

use std::path::Path;

use test_support::{
    documents::texts,
    program::{bare, bare_server, run},
};
use tokio::process::Command;

type Start = fn(&[&str]) -> Command;

const PROGRAMS: [(&str, Start); 2] = [("approval-authority", bare_server), ("approvalctl", bare)];

/// The commands that a help text lists before its arguments and options.
fn commands(help: &str) -> Vec<String> {
    let sections = help.split("\n\n").skip_while(|section| !section.starts_with("Usage:")).skip(1);
    let lists =
        sections.take_while(|it| !it.starts_with("Arguments:") && !it.starts_with("Options:"));
    let names =
        lists.flat_map(str::lines).filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !name.is_empty() && *name != "help").map(str::to_owned).collect()
}

#[tokio::test]
async fn help_lists_commands_in_groups_within_80_columns() {
    for (_, start) in PROGRAMS {
        let help = run(start(&["--help"])).await.out;
        let (list, _) = help.split_once("\nOptions:\n").expect(&help);
        let headings: Vec<&str> = list.lines().filter_map(|line| line.strip_suffix(':')).collect();
        assert!(headings.len() >= 2 && !headings.contains(&"Commands"), "{help}");
        let too_long: Vec<&str> = list.lines().filter(|line| line.len() > 80).collect();
        assert!(too_long.is_empty(), "shorten the first sentence: {too_long:#?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn every_command_has_an_example_in_its_help() {
    for (program, start) in PROGRAMS {
        let mut left = vec![Vec::<String>::new()];
        let mut seen = 0;

        while let Some(command) = left.pop() {
            let arguments: Vec<&str> =
                command.iter().map(String::as_str).chain(["--help"]).collect();
            let help = run(start(&arguments)).await.out;
            let below = commands(&help);
            left.extend(
                below.iter().map(|name| [&command[..], std::slice::from_ref(name)].concat()),
            );

            let example = format!("\n  {program} {}", command.join(" "));
            assert!(!below.is_empty() || help.contains(&example), "{command:?}: {help}");
            seen += 1;
        }

        assert!(seen >= 15, "{program} has {seen} commands");
    }
}

#[tokio::test]
async fn docs_mention_every_command() {
    let pages = texts(&Path::new(env!("CARGO_WORKSPACE_DIR")).join("docs"));
    for (program, start) in PROGRAMS {
        for command in commands(&run(start(&["--help"])).await.out) {
            let is_named = |before: &str| pages.contains(&format!("{before}{command}"));
            assert!(
                is_named("`") || is_named(&format!("{program} ")),
                "{command} is missing in docs/"
            );
        }
    }
}

#[tokio::test]
async fn command_of_the_other_program_gets_a_pointer_to_it() {
    let [server, ctl] = PROGRAMS;
    for ((owner, start_owner), (_, start_other)) in [(server, ctl), (ctl, server)] {
        for command in commands(&run(start_owner(&["--help"])).await.out) {
            if ["completions", "man"].contains(&command.as_str()) {
                continue;
            }
            let ran = run(start_other(&[command.as_str()])).await;
            assert_eq!(ran.code, Some(2), "{command}: {ran:?}");
            assert_eq!(ran.err.lines().count(), 1, "{command}: {ran:?}");
            assert!(ran.err.contains(&format!("{owner} {command}")), "{command}: {ran:?}");
        }
    }
}

/// The typed words, and the completion of the last one.
const COMPLETIONS: &[(&str, &str)] = &[
    ("pen", "pending"),
    ("approve --req", "--request-hash"),
    ("list --state with", "withdrawn"),
    ("policy ch", "check"),
];

#[tokio::test]
async fn bash_completes() {
    let script = run(bare(&["completions", "bash"])).await;
    assert_eq!(script.code, Some(0), "{script:?}");

    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("script"), script.out).unwrap();

    // As bash does it where Tab is pressed: the name of the program, the word, and the one before
    // it.
    let ask = r#"source ./script; COMP_WORDS=(approvalctl "$@"); COMP_CWORD=$#
        set -- $(complete -p approvalctl | grep -o -- '-F [^ ]*')
        "$2" approvalctl "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#;
    for (words, offered) in COMPLETIONS {
        let mut bash = Command::new("bash");
        bash.args(["-c", ask, "bash"]).args(words.split(' ')).current_dir(dir.path());
        let ran = run(bash).await;
        assert_eq!(ran.out.trim(), *offered, "{words}");
        assert_eq!(ran.err.as_str(), "", "{words}");
    }
}

#[tokio::test]
async fn the_manual_pages_can_be_read() {
    let page = run(bare(&["man"])).await.out;
    assert!(
        page.starts_with(".ie") && page.contains(".TH approval") && page.contains("Exit codes")
    );
    let dir = tempfile::tempdir().unwrap();
    let man_dir = dir.path().join("man1");
    let ran = run(bare(&["man", "--dir", &man_dir.display().to_string()])).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let page = std::fs::read_to_string(man_dir.join("approvalctl-approve.1")).unwrap();
    let ran = run(bare_server(&["man", "--dir", &man_dir.display().to_string()])).await;
    assert!(man_dir.join("approval-authority-serve.1").exists(), "{ran:?}");
    assert!(page.contains("Examples:") && page.contains("request\\-hash"), "{page}");
}
