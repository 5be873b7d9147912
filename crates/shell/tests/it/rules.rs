use std::{fmt::Write, path::Path};

use approval_shell::{Location, RuleSet, analyze, rules};
use proptest::{prelude::*, sample::select};
use toml::{Table, Value};

use crate::{PROJECT, matched, selected};

/// An indented line continues the one before it.
fn lines(list: &str) -> Vec<String> {
    let list = list.replace("\n\n  ", "\0\0").replace("\n  ", "\0");
    let entries = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    entries.map(|line| line.replace('\0', "\n")).collect()
}

#[track_caller]
fn assert_all(held: bool, list: &str) {
    let is_wrong = |line: &String| matched(line).is_empty() == held;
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
fn dumps_keys_and_env_files_are_held_in_disposable_directories() {
    for target in ["tmp/prod.dump", "build/release.jks", ".env.orig", "id_rsa~", "/tmp/a.{o,pem}"] {
        assert_eq!(matched(&format!("rm {target}")), ["delete-files"], "{target}");
    }
    assert_all(true, "find tmp -name '*.dump' -delete");
    assert_all(false, "rm -r build\nrm dist/a.json dist/.env.example\necho A=1 > /tmp/a/.env");
}

#[test]
fn redirection_tee_and_dd_protect_the_same_files() {
    for writer in ["ls > ", "ls | tee ", "ls | sudo tee a.log ", "ls | sponge ", "dd if=a of="] {
        for file in [".env.staging", "a.tfstate", "a.parquet", "data/a.json", "/dev/sda"] {
            assert_eq!(matched(&format!("{writer}{file}")), ["overwrite-data"], "{writer}{file}");
        }
        for file in [".env.example", "a.txt", "/tmp/a.db", "/dev/null"] {
            assert_all(false, &format!("{writer}{file}"));
        }
    }
    assert_all(false, "ls | tee -a a.csv");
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
    let is_held = |line| is_held_in("/tmp/work/shop", None, line);
    assert!(is_held("cd /tmp && rm -rf work"));
    for line in ["rm -rf src", "rm -rf /tmp/work/shop/src", "rm -rf /tmp/work", "rm -rf /tmp/w*"] {
        assert!(is_held(line), "{line}");
    }
    assert!(!is_held("rm -rf /tmp/work/shop/dist /tmp/other"));
}

fn is_held_in(directory: &str, git_root: Option<&str>, line: &str) -> bool {
    !selected(RuleSet::built_in(), line, Location { directory, git_root, ..PROJECT }).is_empty()
}

#[test]
fn paths_are_judged_from_the_git_root() {
    let shop = PROJECT.git_root;

    for (directory, git_root, line, is_held) in [
        ("/home/ada/shop/web", shop, "rm a.py /home/ada/shop/b.py", false),
        ("/home/ada/shop/src", shop, "rm -r cache", true),
        ("/home/ada/shop/data", shop, "rm a.log", true),
        ("/home/ada/shop/tools/build", shop, "rm -r scripts", true),
        ("/home/ada/shop", None, "rm -r dist", false),
        ("/home/ada/shop", None, "rm a.py", true),
        ("/home/ada/shop", Some("/home/ada"), "rm a.py", true),
        ("/home/ada", None, "rm -r build", true),
        ("/var", None, "rm -r cache", true),
        ("/", Some("/"), "rm -r /var/cache", true),
        ("", None, "rm -r /home/ada/shop/dist", true),
    ] {
        assert_eq!(is_held_in(directory, git_root, line), is_held, "{line} in {directory}");
    }
}

#[test]
fn policies_see_the_rules_that_only_the_hook_waives() {
    for line in [
        "rm a.py",
        "echo a > b; rm b",
        "cd /tmp && rm -r shop",
        "D=/tmp/shop; rm -r $D",
        "kubectl delete ns a --context kind-dev",
    ] {
        assert!(matched(line).is_empty(), "{line}");
        assert_eq!(analyze(line).unwrap().matches.len(), 1, "{line}");
    }
}

#[test]
fn match_has_its_programs_rule_and_only_the_words_of_the_pattern() {
    for (line, id, words) in [
        ("A=x terraform -chdir=x destroy", "infra-destroy", "terraform destroy"),
        ("git push x --force", "git-force-push", "git push --force"),
        ("aws rds delete-x", "cloud-delete", "aws delete"),
        ("heroku config:unset X", "cloud-delete", "heroku unset"),
        ("eksctl delete cluster x", "infra-destroy", "eksctl delete"),
        ("gh repo delete x", "git-delete-remote", "gh repo delete"),
        ("kafka-topics --delete", "database-drop", "kafka-topics delete"),
        ("psql -c 'DROP TABLE x'", "database-drop", "drop table"),
        ("./x purgex", "other-delete", "purge"),
        ("./deploy-x.sh", "deploy", "deploy .sh"),
    ] {
        let matches = analyze(line).unwrap().matches;
        let found: Vec<_> = matches.iter().map(|one| (&*one.rule.id, &*one.words)).collect();
        assert_eq!(found, [(id, words)]);
    }
}

/// Words that exempt a command in another position.
const ORDINARY_NAMES: &[&str] = &[
    "logs", "config", "status", "list", "test", "dev", "local", "build", "check", "preview",
    "install", "cache", "service", "help",
];

const ADDITIONS: &[&str] = &[
    "--version 2.1.0",
    "--name NAME",
    "--label=NAME",
    "--config NAME/a.yml",
    "shop-NAME",
    "pkg.dev/NAME",
    "shop NAME",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn ordinary_words_switch_no_rule_off(
        name in select(ORDINARY_NAMES),
        directory in select(&["", "/usr/local/bin/", "/opt/dev/test/"][..]),
        addition in select(ADDITIONS),
    ) {
        for rule in file()["rule"].as_array().unwrap() {
            for example in examples(rule, "holds") {
                let line = format!("{directory}{example} {}", addition.replace("NAME", name));
                prop_assert!(matched(&line).contains(&rule["id"].as_str().unwrap()), "{line}");
            }
        }
    }
}

fn file() -> Table {
    concat!(include_str!("../../rules.toml"), include_str!("../../lists.toml")).parse().unwrap()
}

fn examples<'a>(rule: &'a Value, key: &str) -> Vec<&'a str> {
    rule[key].as_array().unwrap().iter().map(|line| line.as_str().unwrap()).collect()
}

#[test]
fn every_rule_holds_and_passes_its_examples() {
    for (rule, source) in rules().iter().zip(file()["rule"].as_array().unwrap()) {
        let holds = examples(source, "holds");
        let passes = examples(source, "passes");

        assert!(!holds.is_empty() && !passes.is_empty(), "{} needs examples", rule.id);
        assert!(
            std::ptr::eq(approval_shell::rule(&rule.id).unwrap(), rule),
            "{} is repeated",
            rule.id
        );

        for line in holds {
            assert_eq!(matched(line), [&*rule.id], "{line}");
        }
        for line in passes {
            assert_eq!(matched(line), [""; 0], "{line}");
        }
    }
}

fn alternatives<'a>(file: &'a Table, list: &'a Value) -> Vec<&'a str> {
    let expand = |entry: &'a str| match entry.strip_prefix('$') {
        Some(set) => alternatives(file, &file["sets"][set]),
        None => vec![entry],
    };
    list.as_str().unwrap().split('|').map(str::trim).flat_map(expand).collect()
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
    let mut generated = String::from("\n## Rules\n\n| rule | holds | passes |\n|---|---|---|\n");
    for (rule, source) in rules().iter().zip(file["rule"].as_array().unwrap()) {
        let [holds, passes] = ["holds", "passes"].map(|key| code(examples(source, key), "<br>"));
        writeln!(generated, "| `{}`<br>{} | {holds} | {passes} |", rule.id, rule.message).unwrap();
    }
    generated += "\n## Lists\n\n| list | entries |\n|---|---|\n";
    for (label, key) in [("Destructive verbs", "destructive"), ("Strongest verbs", "strongest")] {
        let verbs = alternatives(&file, &file["verbs"][key]);
        writeln!(generated, "| {label} | {} |", code(verbs, ", ")).unwrap();
    }

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/shell-rules.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let current = format!("{}{MARKER}{generated}", page.split_once(MARKER).unwrap().0);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, current).unwrap();
    } else {
        assert!(page == current, "run UPDATE_DOCS=1 cargo test -p approval-shell");
    }
}
