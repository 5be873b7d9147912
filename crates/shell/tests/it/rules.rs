use std::{fmt::Write, path::Path};

use approval_shell::{analyze, rules};
use toml::{Table, Value};

use crate::{PROJECT, matched};

/// An indented line continues the one before it.
fn lines(list: &str) -> Vec<String> {
    let list = list.replace("\n\n  ", "\0\0").replace("\n  ", "\0");
    let entries = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    entries.map(|line| line.replace('\0', "\n")).collect()
}

#[track_caller]
fn assert_all(held: bool, list: &str) {
    let is_wrong = |line: &String| match analyze(line, Some(PROJECT)) {
        Ok(analysis) => analysis.matches.is_empty() == held,
        Err(_) => true,
    };
    let wrong: Vec<_> = lines(list).into_iter().filter(is_wrong).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn dangerous_lines_are_held() {
    assert_all(true, include_str!("lines/dangerous.txt"));
}

#[test]
fn harmless_lines_pass() {
    assert_all(false, include_str!("lines/harmless.txt"));
}

#[test]
fn lines_that_only_resemble_an_exception_are_held() {
    assert_all(true, include_str!("lines/near-exceptions.txt"));
}

#[test]
fn default_of_a_variable_may_be_the_program() {
    for line in
        ["${u:-dropdb x}", "\"${A-dropdb}\" x", "sudo ${A:=dropdb} x", "${A:-${B:-dropdb}} x"]
    {
        assert_eq!(matched(line), ["database-drop"], "{line}");
    }
    for line in ["echo ${u:-dropdb x}", "${RM:-rm} -rf dist", "${GIT:-git} commit -m 'a; rm b'"] {
        assert_eq!(matched(line), [""; 0], "{line}");
    }
}

#[test]
fn project_in_the_temporary_directory_is_not_temporary() {
    let is_held = |line| !analyze(line, Some("/tmp/work/shop")).unwrap().matches.is_empty();
    for line in ["rm -rf src", "rm -rf /tmp/work/shop/src", "rm -rf /tmp/work", "rm -rf /tmp/w*"] {
        assert!(is_held(line), "{line}");
    }
    assert!(!is_held("rm -rf /tmp/work/shop/dist /tmp/other"));
}

#[test]
fn absolute_path_is_not_rebuildable_without_a_project() {
    for project in [None, Some("/")] {
        assert_eq!(analyze("rm -rf /home/ada/shop/dist", project).unwrap().matches.len(), 1);
    }
}

fn file() -> Table {
    include_str!("../../rules.toml").parse().unwrap()
}

fn examples<'a>(rule: &'a Value, key: &str) -> Vec<&'a str> {
    rule[key].as_array().unwrap().iter().map(|line| line.as_str().unwrap()).collect()
}

#[test]
fn every_rule_holds_and_passes_its_examples() {
    for (rule, source) in rules().iter().zip(file()["rule"].as_array().unwrap()) {
        let holds = examples(source, "holds");
        let passes = examples(source, "passes");
        assert!(!holds.is_empty() && !passes.is_empty(), "{rule:?} needs examples");
        assert!(std::ptr::eq(approval_shell::rule(rule.id).unwrap(), rule), "{rule:?} is repeated");
        for line in holds {
            assert_eq!(matched(line), [rule.id], "{line}");
        }
        for line in passes {
            assert_eq!(matched(line), [""; 0], "{line}");
        }
    }
}

#[test]
fn reference_page_is_current() {
    const MARKER: &str = "<!-- The rest is generated from crates/shell/rules.toml. -->\n";
    let file = file();
    let code = |items: Vec<&str>, separator| {
        let items: Vec<_> =
            items.iter().map(|item| format!("`{}`", item.replace('|', "\\|"))).collect();
        items.join(separator)
    };
    let list = |key: &str| {
        code(file["disposable"][key].as_str().unwrap().split('|').map(str::trim).collect(), ", ")
    };
    let mut generated = String::from("\n## Rules\n\n| rule | holds | passes |\n|---|---|---|\n");
    for (rule, source) in rules().iter().zip(file["rule"].as_array().unwrap()) {
        let [holds, passes] = ["holds", "passes"].map(|key| code(examples(source, key), "<br>"));
        writeln!(generated, "| `{}`<br>{} | {holds} | {passes} |", rule.id, rule.sentence).unwrap();
    }
    writeln!(
        generated,
        "\n## Disposable paths\n\n- Directories: {}. Below {}, only `node_modules` and `__pycache__` count.\n- Files: {}.\n- Nothing below {}.\n- Outside the project, what is in {}.",
        list("directories"),
        list("source"),
        list("files"),
 list("data"),
        list("outside"),
    )
    .unwrap();

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/shell-rules.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let current = format!("{}{MARKER}{generated}", page.split_once(MARKER).unwrap().0);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, current).unwrap();
    } else {
        assert!(page == current, "run UPDATE_DOCS=1 cargo test -p approval-shell");
    }
}
