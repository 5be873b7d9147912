use approval_api::{
    digest::Context,
    names::{Action, WorkspaceId},
};
use serde_json::{Value, json};

use super::*;
use crate::{Policy, file, lint};

const POLICY: &str = r#"
[actions.run]
title = "{command}, for {workspace}"
fields = { command = "shell" }
"#;

fn policy(more: &str) -> Policy {
    file::parse(&format!("{POLICY}{more}\n")).unwrap_or_else(|errors| panic!("{errors:?}"))
}

fn operation(context: &Value) -> Operation {
    Operation {
        workspace_id: WorkspaceId::parse("bob").unwrap(),
        action: Action::parse("run").unwrap(),
        context: Context::from_canonical(&context.to_string()),
        ..Operation::example()
    }
}

#[test]
fn title_shows_a_short_line_and_the_worst_command_of_a_long_one() {
    let long = "a".repeat(120);
    let placeholder = format!("masked-secret-{}", "0".repeat(32));

    for (command, expected) in [
        ("cd infra/prod && terraform destroy", "\"cd infra/prod && terraform destroy\""),
        ("sudo dropdb shop", "sudo dropdb shop, in /srv"),
        (&format!("cd {long} && dropdb b"), "dropdb b, and 1 more command"),
        (
            &format!("rm -r a; ls {long}; dropdb b"),
            "dropdb b, in /srv, and 2 more commands (1 dangerous)",
        ),
        (
            &format!("A={placeholder} dropdb shop -a {placeholder} -b {placeholder}"),
            "A=… dropdb shop -a … -b …, in /srv",
        ),
        (&long, &long),
        ("rm -r 'a, for alice'", "\"rm -r 'a, for alice'\", in /srv"),
        ("ls -l", "\"ls -l\""),
        ("dropdb 'a", "\"dropdb 'a\""),
    ] {
        let operation = operation(&json!({ "command": command, "cwd": "/srv" }));
        assert_eq!(policy("").title(&operation), format!("{expected}, for bob"));
    }
}

#[test]
fn message_title_has_no_text_of_the_command() {
    for (command, expected) in [
        ("terraform destroy -var key=abc", "Destroys infrastructure: terraform destroy"),
        ("rm -r abc; git push -f abc", "Rewrites a remote branch: git push -f; Deletes files: rm"),
        ("login abc", "A shell command"),
        ("dropdb 'abc", "A shell command"),
    ] {
        let operation = operation(&json!({ "command": command, "cwd": "/srv" }));
        assert_eq!(policy("").message_title(&operation), format!("{expected}, for bob"));
    }
}

#[test]
fn policy_reads_a_teams_rules_but_not_its_exceptions() {
    const RULES: &str = r#"
[[rule]]
id = "payout"
message = "Pays merchants"
commands = ["shopctl pay"]

[[rule]]
id = "database-drop"
except = ["dropdb scratch"]
"#;
    let when = "'payout' in rules || 'database-drop' in rules";
    let refusal = format!("refuse = [{{ when = {when:?}, reason = 'no' }}]");
    let text = format!("shell_rules = 'rules.toml'{POLICY}{refusal}\n");
    let parse = |rules: &str| file::parse_with(&text, &|_: &str| Ok(rules.into()));
    let policy = parse(RULES).unwrap();
    let run = |command: &str| operation(&json!({ "command": command }));
    for (command, is_refused) in [("shopctl pay", true), ("dropdb scratch", true), ("ls", false)] {
        assert_eq!(policy.refusal(&run(command), None).is_some(), is_refused, "{command}");
    }
    let pay = run("shopctl pay 5");
    assert_eq!(policy.describe(&pay).shell_warnings().next().unwrap().message, "Pays merchants");
    assert_eq!(policy.message_title(&pay), "Pays merchants: shopctl pay, for bob");

    let changed = parse(&RULES.replace("shopctl", "shop")).unwrap();
    assert_ne!(changed.digest(), policy.digest());
    assert_eq!(file::named_files(&text), ["rules.toml"]);
    for result in [parse(""), file::parse(&text)] {
        assert!(format!("{:?}", result.unwrap_err()).contains("in shell_rules"));
    }
}

#[test]
fn title_omits_a_directory_that_another_argument_may_replace() {
    let context = json!({ "command": "dropdb a", "cwd": "/srv", "input": { "workdir": "/" } });
    assert_eq!(policy("").title(&operation(&context)), "dropdb a, for bob");
}

#[test]
fn powershell_is_not_read_as_bash() {
    let policy = policy("");
    let context = json!({ "command": "rm -r a", "tool": "PowerShell" });
    let operation = operation(&context);
    assert_eq!(policy.title(&operation), "\"rm -r a\", for bob");
    assert_eq!(policy.describe(&operation).shell_warnings().count(), 0);
}

#[test]
fn refusal_reads_the_rules_and_refuses_what_cannot_be_parsed() {
    let policy = policy("refuse = [{ when = \"'infra-destroy' in rules\", reason = 'no' }]");
    for (context, is_refused) in [
        (json!({ "command": "ls && sudo terraform destroy" }), true),
        (json!({ "command": "git commit -m 'terraform destroy'" }), false),
        (json!({ "command": "dropdb a" }), false),
        (json!({ "command": "echo 'a" }), true),
        (json!({ "command": "ls", "tool": "PowerShell" }), true),
    ] {
        let operation = operation(&context);
        let refusal = policy.rule(&operation.action).refusal(&operation, None, None);
        assert_eq!(refusal.is_some(), is_refused, "{context}");
    }
}

#[test]
fn rules_are_only_for_refusals_of_shell_fields() {
    let refuse = |id: &str| format!("refuse = [{{ when = \"'{id}' in rules\", reason = 'no' }}]");
    for (text, problem) in [
        (
            POLICY.to_owned() + "cases = [{ when = \"!('infra-apply' in rules)\", allow = true }]",
            "only a",
        ),
        (POLICY.to_owned() + &refuse("infra-destory"), "no shell rule"),
        (POLICY.replace("shell", "string") + &refuse("infra-destroy"), "of the type"),
    ] {
        let errors = format!("{:?}", file::parse(&(text + "\n")).expect_err(problem));
        assert!(errors.contains(problem), "{errors}");
    }
}

#[test]
fn case_that_no_call_of_the_hook_can_match_is_reported() {
    let warnings = |extra_fields: &str| {
        let policy = policy(&format!(
            "cases = [{{ when = \"context.command == 'make'\", allow = true{extra_fields} }}]"
        ));
        lint::warnings(policy.rule(&operation(&json!({})).action))
    };
    assert!(warnings("")[0].1.contains("cwd and tool"));
    assert_eq!(warnings(", extra_fields = ['cwd', 'tool']"), []);
}
