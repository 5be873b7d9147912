//! `hook install` and `hook uninstall`. `make agent-test` runs their settings in the real agents.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, symlink},
    path::PathBuf,
};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::binding,
    hook::{HELD_MESSAGE, actions, call, hook},
    program::{CommandOutput, Person, Terminal, Token, bare, run},
    server::policy_text,
};
use tokio::process::Command;

use super::hook::{refusal, server};

pub(super) const CLAUDE_FILE: &str = ".claude/settings.json";

const JSON_SETTINGS: &str = r#"{
    "theme": "dark",
    "hooks": {
        "PreToolUse": [
            {
                "hooks": [{ "type": "command", "command": "echo approvalctl hook is next" }]
            }
        ]
    },
    "apiKey": 1.50
}
"#;

const COMMENTED_SETTINGS: &str = "{\n  // mine\n  \"ui\": {}\n}\n";

const TOML_SETTINGS: &str = r#"# mine
default_model = "k" # also mine

[[hooks]]
event = "Stop"
command = "true"

[providers.k]
api_key = "secret"
"#;

pub(super) struct Home(TempDir);

impl Home {
    pub(super) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(super) fn write(&self, file: &str, text: &str) -> PathBuf {
        let file = self.0.path().join(file);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, text).unwrap();
        file
    }

    pub(super) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap_or_default()
    }

    /// A command without the developer's variables, which could lead to their real settings.
    pub(super) fn isolated(&self, command: &Command) -> Command {
        let mut isolated = Command::new(command.as_std().get_program());
        isolated.args(command.as_std().get_args()).env_clear().env("HOME", self.0.path());
        isolated.current_dir(self.0.path());
        isolated
    }

    async fn run(&self, command: Command) -> CommandOutput {
        run(self.isolated(&command)).await
    }

    pub(super) async fn install(&self, person: &Person, arguments: &[&str]) -> CommandOutput {
        let arguments =
            [&["hook", "install", "--workspace", "prod", "--user", "sam"], arguments].concat();
        self.run(person.command(&arguments)).await
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn install_is_repeatable_and_uninstall_restores_the_file() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let person = Person::of("backend", server.address);
    for (agent, file, original, timeout) in [
        ("claude", CLAUDE_FILE, JSON_SETTINGS, r#""timeout": 330,"#),
        ("codex", ".codex/hooks.json", JSON_SETTINGS, r#""timeout": 330,"#),
        ("gemini", ".gemini/settings.json", COMMENTED_SETTINGS, r#""timeout": 330000,"#),
        ("qwen", ".qwen/settings.json", COMMENTED_SETTINGS, r#""timeout": 330000,"#),
        ("copilot", ".copilot/hooks/approval-authority.json", JSON_SETTINGS, r#"Sec": 330,"#),
        ("kimi", ".kimi-code/config.toml", TOML_SETTINGS, "timeout = 330\n"),
    ] {
        home.write(file, original);
        let ran = home.install(&person, &[agent, "--wait", "5m"]).await;
        assert!(ran.code == Some(0) && ran.out.contains(file), "{ran:?}");
        assert_eq!(ran.err.contains("runs the call"), agent != "claude", "{ran:?}");
        assert_eq!(ran.err.contains("trust the hooks"), agent == "codex", "{ran:?}");
        let installed = home.read(file);
        assert!(ran.out.starts_with("Installed"), "{ran:?}");
        assert!(installed.contains(timeout) && installed.contains(" || exit 2"), "{installed}");
        assert_eq!(installed.contains(r#""onFailure": "block""#), agent == "claude");
        assert_eq!(installed.contains(r#""name""#), agent == "gemini", "{installed}");

        let status = home.run(bare(&["hook", "status"])).await;
        assert!(
            status.code == Some(0) && status.out.contains(&format!("{agent}: ok")),
            "{status:?}"
        );

        let ran = home.install(&person, &[agent, "--tool", "Write", "--resume-within", "0s"]).await;
        assert!(ran.out.starts_with("Replaced the existing hook"), "{ran:?}");
        let changed = home.read(file);
        assert_eq!(changed.matches("--workspace").count(), 1, "{changed}");
        assert!(!changed.contains("matcher") && !changed.contains("hook wake"), "{changed}");
        home.install(&person, &[agent, "--wait", "5m"]).await;
        assert_eq!(home.read(file), installed);

        for words in ["Removed the hook", "is not in"] {
            let ran = home.run(bare(&["hook", "uninstall", agent])).await;
            assert!(ran.code == Some(0) && ran.out.contains(words), "{ran:?}");
            assert_eq!(home.read(file), original);
        }
    }
    assert_eq!(home.read(".codex/config.toml"), "", "only the user can trust a hook");
    let listed = server.caller("alice").await.listed().await;
    assert_eq!(listed, [], "the checks request nothing");
}

#[tokio::test]
async fn installed_command_works_from_any_directory_and_keeps_its_options() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let token = home.write("agent's token", "backend-token-for-tests");
    fs::set_permissions(token, Permissions::from_mode(0o600)).unwrap();
    let address = server.address.to_string();
    home.write("'$HOME' rules", include_str!("../support/src/team-rules.toml"));
    let install = ["hook", "install", "gemini", "--workspace", "prod", "--user", "Sam Lee"];
    let options = ["--server", &address, "--token-file", "agent's token", "--wait", "0s"];
    let rules = ["--rules", "'$HOME' rules", "--skip", "git-discard"];
    let ran = home.run(bare(&[&install[..], &options, &rules].concat())).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");

    let settings: Value = serde_json::from_str(&home.read(".gemini/settings.json")).unwrap();
    let line = settings["hooks"]["BeforeTool"][0]["hooks"][0]["command"].as_str().unwrap();
    assert!(!line.contains("$HOME"), "Gemini CLI would expand it: {line}");
    let ask = async |command: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).env_clear().current_dir("/");
        hook(shell, &call(command, "t")).await
    };
    assert_eq!(ask("echo -rf").await.code, Some(0));
    assert_eq!(ask("git reset --hard").await.code, Some(0));
    for command in ["make", "git push -f"] {
        assert!(refusal(&ask(command).await).starts_with(HELD_MESSAGE));
    }
    let listed = server.caller("alice").await.listed().await;
    assert_eq!(listed[0].on_behalf_of, "Sam Lee");
}

#[tokio::test]
async fn install_asks_for_the_owner_and_needs_the_option_without_a_terminal() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let person = Person::of("backend", server.address);
    let install = || person.command(&["hook", "install", "claude", "--workspace", "prod"]);

    let ran = home.run(install()).await;
    assert!(ran.code == Some(2) && ran.err.contains("add --user"), "{ran:?}");
    assert_eq!(home.read(CLAUDE_FILE), "");

    let mut terminal = Terminal::start(home.isolated(&install()));
    terminal.shows("Who does the agent work for?").await;
    terminal.types("sam@example.com\n");
    let (code, screen) = terminal.ends().await;
    assert_eq!(code, Some(0), "{screen}");
    let settings = home.read(CLAUDE_FILE);
    assert!(settings.contains("--user=sam@example.com"), "{settings}");
}

#[tokio::test]
async fn install_keeps_links_modes_and_neighbouring_hooks() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let person = Person::of("backend", server.address);
    let handler = |command: &str| json!({ "type": "command", "command": command });
    let handlers = [handler("approvalctl hook --workspace old"), handler("true")];
    let settings = json!({ "hooks": { "PreToolUse": [{ "hooks": handlers }] } });
    let target = home.write("dotfiles/claude.json", &settings.to_string());
    fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();
    fs::create_dir(home.0.path().join(".claude")).unwrap();
    symlink(&target, home.0.path().join(CLAUDE_FILE)).unwrap();

    assert_eq!(home.install(&person, &["claude"]).await.code, Some(0));
    let settings: Value = serde_json::from_str(&home.read("dotfiles/claude.json")).unwrap();
    let groups = settings["hooks"]["PreToolUse"].as_array().unwrap();
    assert_eq!(groups.len(), 2);
    assert_eq!(groups[0], json!({ "hooks": [handler("true")] }));
    assert_eq!(fs::metadata(target).unwrap().permissions().mode() & 0o777, 0o640);
}

#[tokio::test]
async fn unusable_settings_file_stays_untouched() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let person = Person::of("backend", server.address);

    let gemini = ".gemini/settings.json";
    let kimi = ".kimi-code/config.toml";

    for (agent, file, text, words) in [
        ("claude", CLAUDE_FILE, "{\n\"key\": \"secret\",}", "line 2"),
        ("claude", CLAUDE_FILE, COMMENTED_SETTINGS, "not valid JSON"),
        ("claude", CLAUDE_FILE, "[]", "not a JSON object"),
        ("claude", CLAUDE_FILE, r#"{"hooks": []}"#, "not an object"),
        ("claude", CLAUDE_FILE, r#"{"hooks": {"Stop": {}}}"#, "not a list"),
        ("claude", CLAUDE_FILE, r#"{"hooks": {}, "hooks": {}}"#, "duplicate key"),
        ("claude", CLAUDE_FILE, r#"{"disableAllHooks": true}"#, "would not run"),
        ("gemini", gemini, r#"{"hooksConfig": {"enabled": false}}"#, "would not run"),
        ("gemini", gemini, r#"{"hooksConfig": {"disabled": ["wait-for-approval"]}}"#, "not run"),
        ("kimi", kimi, "\napi_key = \"secret", "line 2"),
        ("kimi", kimi, "hooks = 1", "not a list"),
    ] {
        home.write(file, text);
        let ran = home.install(&person, &[agent]).await;
        assert!(ran.code == Some(1) && ran.err.contains(words), "{text}: {ran:?}");
        assert!(ran.err.contains("was not changed") && !ran.err.contains("secret"), "{ran:?}");
        assert_eq!(home.read(file), text);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn install_checks_the_server_the_token_and_the_policy_first() {
    let run_command = actions().split("[actions.use_tool]").next().unwrap().to_owned();
    let roles = binding("requester", "alice", "workspaces = [\"prod\"]");
    let policy = format!("{}\n{run_command}\n{roles}", policy_text());
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    let home = Home::new();
    let agent = Person::of("backend", server.address);
    let offline = Person::of("backend", ([127, 0, 0, 1], 1).into());
    for (person, arguments, words) in [
        (&offline, &["claude"][..], "cannot be reached"),
        (&Person::of("nobody-known", server.address), &["claude"], "valid credential"),
        (&Person::of("viewer", server.address), &["claude"], "cannot request run_command in prod"),
        (&Person::of("alice", server.address), &["claude"], "has the approver role"),
        (&agent, &["claude", "--tool", "Write"], "add [actions.use_tool]"),
        (&agent, &["kimi", "--wait", "10m"], "at most 570s"),
        (&agent, &["codex", "--skip-agent-prompt"], "only for claude"),
        (&agent, &["claude", "--rules", "missing.toml"], "cannot use --rules"),
        (&agent, &["claude", "--tool", "("], "--tool is not a valid pattern"),
    ] {
        let ran = home.install(person, arguments).await;
        assert!(ran.code != Some(0) && ran.err.contains(words), "{words}: {ran:?}");
    }
    let ran = home
        .run(bare(&["hook", "install", "claude", "--workspace", "prod", "--user", "sam"]))
        .await;
    assert!(ran.err.contains("--token-file is required"), "{ran:?}");

    let printed = home.install(&offline, &["claude", "--print"]).await;
    let printed: Value = serde_json::from_str(&printed.out).unwrap();
    assert_eq!(printed["hooks"]["Stop"][0]["hooks"][0]["asyncRewake"], true);
    assert_eq!(home.run(bare(&["hook", "uninstall", "claude"])).await.code, Some(0));
    assert_eq!(fs::read_dir(home.0.path()).unwrap().count(), 0, "nothing was written");
}

#[tokio::test]
async fn install_replaces_every_entry_of_another_copy() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let person = Person::of("backend", server.address);
    home.install(&person, &["claude"]).await;
    let installed = home.read(CLAUDE_FILE);
    let ctl = test_support::program::ctl().canonicalize().unwrap().display().to_string();
    for old in ["/usr/bin/approvalctl", "'/opt/my tools/approvalctl'"] {
        let settings = installed.must_replace(&ctl, old);
        assert_eq!(settings.matches(old).count(), 4, "{settings}");
        home.write(CLAUDE_FILE, &settings);
        let ran = home.install(&person, &["claude"]).await;
        assert!(ran.out.starts_with("Replaced the existing hook"), "{ran:?}");
        assert_eq!(home.read(CLAUDE_FILE), installed);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn status_finds_what_keeps_a_hook_from_working() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let person = Person::of("backend", server.address);
    let status = async || home.run(bare(&["hook", "status"])).await;
    home.write(".codex/config.toml", "");
    let ran = status().await;
    assert!(ran.code == Some(1) && ran.err.contains("no hook is installed"), "{ran:?}");
    assert!(ran.out.starts_with("codex: no hook") && ran.out.lines().count() == 1, "{ran:?}");

    home.install(&person, &["claude", "--skip", "infra-apply", "--skip-agent-prompt"]).await;
    let ran = status().await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(ran.out.contains("--skip=infra-apply --skip-agent-prompt"), "{ran:?}");

    let installed = home.read(CLAUDE_FILE);
    assert!(!ran.out.contains("VS Code"), "{ran:?}");
    home.write(CLAUDE_FILE, &installed.must_replace(" --shell-only", ""));
    let ran = status().await;
    assert!(ran.code == Some(0) && ran.out.contains("In VS Code, this hook holds"), "{ran:?}");

    let address = server.address.to_string();
    let wrong_token = Token::of("unknown");
    let token = installed.split("--token-file=").nth(1).and_then(|rest| rest.split(' ').next());
    for (old, new, words) in [
        ("|PowerShell", "", "outdated or was edited"),
        (" || exit 2", "", "outdated or was edited"),
        ("--wait=30s", "--wait=1h", "outdated or was edited"),
        ("approvalctl hook", "approvalctl-gone hook", "not the path of an executable"),
        ("infra-apply", "renamed", "no such rule"),
        ("hook report claude", "hook", "more than once"),
        ("\"hooks\": {", "\"disableAllHooks\": true, \"hooks\": {", "would not run"),
        (address.as_str(), "127.0.0.1:1", "cannot be reached"),
        (token.unwrap(), wrong_token.path().to_str().unwrap(), "valid credential"),
    ] {
        home.write(CLAUDE_FILE, &installed.must_replace(old, new));
        let ran = status().await;
        assert!(ran.code == Some(1) && ran.out.contains(words), "{old}: {ran:?}");
    }
}

#[tokio::test]
async fn geminis_hook_has_a_name_that_status_does_not_require() {
    let Fixture { server, .. } = server().await;
    let home = Home::new();
    let file = ".gemini/settings.json";
    let person = Person::of("backend", server.address);
    home.install(&person, &["gemini"]).await;

    let mut settings: Value = serde_json::from_str(&home.read(file)).unwrap();
    let gate = settings["hooks"]["BeforeTool"][0]["hooks"][0].as_object_mut().unwrap();
    assert_eq!(gate.remove("name"), Some("wait-for-approval".into()));
    home.write(file, &settings.to_string());

    let ran = home.run(bare(&["hook", "status"])).await;
    assert!(ran.code == Some(0) && ran.out.contains("gemini: ok"), "{ran:?}");
}
