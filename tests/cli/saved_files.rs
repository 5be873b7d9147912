//! Files as editors and shells really save them give the same result as clean ones.

use std::{fs, path::Path, process::Stdio};

use approval_api::text_file;
use approval_engine::auth::tokens::Tokens;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    database::Database,
    documents,
    edit::Edit,
    fixture::Fixture,
    harness::request_with,
    hook::{call, hook},
    program::{Person, bare, bare_server, run},
    server::{Process, policy_text, tokens_text, write_deployment},
};

type Save = fn(&str) -> Vec<u8>;

/// Ways to save a text.
const FORMS: [(&str, Save); 4] = [
    ("a byte order mark", |text| format!("\u{feff}{text}").into_bytes()),
    ("no final newline", |text| text.trim_end().into()),
    ("CRLF", |text| text.replace('\n', "\r\n").into_bytes()),
    ("PowerShell's >", |text| {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }),
];

fn save_again(file: &Path, form: fn(&str) -> Vec<u8>) {
    fs::write(file, form(&fs::read_to_string(file).unwrap())).unwrap();
}

#[tokio::test]
async fn server_and_client_read_their_files_in_every_form() {
    let database = Database::new().await;

    for (name, form) in FORMS {
        let dir = TempDir::new().unwrap();
        let config = write_deployment(dir.path(), "URL", "");
        let text = fs::read_to_string(&config).unwrap();
        fs::write(&config, text.must_replace("url = \"URL\"", "url_file = \"url\"")).unwrap();
        fs::write(dir.path().join("url"), format!("{}\n", database.url)).unwrap();
        fs::write(dir.path().join("token"), "backend-token-for-tests\n").unwrap();
        fs::write(dir.path().join("context.json"), "{\"name\": \"Zoë\"}\n").unwrap();
        for file in fs::read_dir(dir.path()).unwrap() {
            save_again(&file.unwrap().path(), form);
        }

        let server = Process::of(dir).await;
        let mut require = bare(&["require", "w1", "org_token_mint", "--output", "json"]);
        require.args(["--context", "@context.json", "--token-file", "token"]);
        require.args(["--server", &server.address.to_string()]).current_dir(server.file("."));
        let held = run(require).await;

        assert_eq!(held.code, Some(3), "{name}: {held:?}");
        let approval = &serde_json::from_str::<Value>(&held.out).unwrap()["approval"];
        assert_eq!(approval["context"], json!({ "name": "Zoë" }), "{name}");
        assert_eq!(approval["approvalsRequired"], 2, "{name}");
    }
}

#[tokio::test]
async fn hook_is_installed_into_settings_in_every_form() {
    let Fixture { server, .. } =
        Fixture::with_policy(&(policy_text() + &test_support::hook::actions())).await;
    let agent = Person::of("backend", server.address);

    for (name, form) in FORMS {
        let home = TempDir::new().unwrap();
        let settings = home.path().join(".claude/settings.json");
        fs::create_dir(settings.parent().unwrap()).unwrap();
        fs::write(&settings, form("{\n  \"model\": \"Zoë\"\n}\n")).unwrap();

        let mut install =
            agent.command(&["hook", "install", "claude", "--workspace", "w1", "--user", "sam"]);
        install.env("HOME", home.path()).env_remove("CLAUDE_CONFIG_DIR");
        let installed = run(install).await;

        assert_eq!(installed.code, Some(0), "{name}: {installed:?}");
        let saved: Value = serde_json::from_slice(&fs::read(&settings).unwrap()).unwrap();
        assert_eq!(saved["model"], "Zoë", "{name}");
        assert!(saved["hooks"]["PreToolUse"].is_array(), "{name}");
    }
}

#[tokio::test]
async fn new_token_is_appended_in_every_form_except_utf16() {
    for (name, form) in FORMS {
        let dir = TempDir::new().unwrap();
        let tokens = dir.path().join("tokens.toml");
        let old = form(&tokens_text());
        fs::write(&tokens, &old).unwrap();

        let mut new = bare_server(&["token", "new", "newcomer", "--token-file", "new.token"]);
        new.current_dir(dir.path()).stderr(Stdio::piped());
        new.stdout(fs::File::options().append(true).open(&tokens).unwrap());
        let output = new.spawn().unwrap().wait_with_output().await.unwrap();

        let is_refused = name == "PowerShell's >";
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(i32::from(is_refused)), "{name}: {error}");
        assert_eq!(error.contains("save the file as UTF-8"), is_refused, "{name}: {error}");
        assert_eq!(fs::read(&tokens).unwrap() == old, is_refused, "{name}");
        assert_eq!(dir.path().join("new.token").exists(), !is_refused, "{name}");
        assert!(Tokens::parse(&text_file::read(&tokens).unwrap()).is_ok(), "{name}");
    }
}

#[tokio::test]
async fn receipt_verifies_in_every_form() {
    let recorded = |file: &str| documents::read(&format!("tests/fixtures/0.1.0/{file}"));
    let key = recorded("evidence.pub");

    for (name, form) in FORMS {
        let dir = TempDir::new().unwrap();
        for file in ["receipt.json", "passkeys.json"] {
            fs::write(dir.path().join(file), form(&recorded(file))).unwrap();
        }

        let mut verify = bare(&["verify", "receipt.json", "--key", key.trim()]);
        verify.args(["--passkeys", "passkeys.json"]).current_dir(dir.path());
        let verified = run(verify).await;

        assert_eq!(verified.code, Some(0), "{name}: {verified:?}");
    }
}

#[tokio::test]
async fn large_context_and_large_tool_call_are_refused_before_they_are_parsed() {
    // If it were parsed, the error would be about its missing end.
    let many_objects = format!("{{\"a\": [{}", "{\"b\":1},".repeat(4_300_000));
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, &many_objects).unwrap();
    let agent = Person::of("backend", ([127, 0, 0, 1], 1).into());

    let context = format!("@{}", file.path().display());
    let refused = agent.runs(&["require", "w1", "wipe", "--context", &context]).await;
    assert!(refused.err.contains("the context is larger than 64 KiB"), "{refused:?}");

    for (input, limit) in [(many_objects, "32 MiB"), (call(&"a".repeat(3 << 20), "t"), "2 MiB")] {
        let refused = hook(agent.command(&["hook", "--workspace", "w1"]), &input).await;
        assert_eq!(refused.code, Some(2), "{refused:?}");
        assert!(refused.err.contains(&format!("larger than {limit}")), "{refused:?}");
    }
}

#[tokio::test]
async fn coloured_plan_gets_its_warning_under_a_title_with_an_emoji() {
    let action = "[actions.apply]\ntitle = \"⚠\u{fe0f} 🧑\u{200d}💻 Apply in {workspace}\"\nhighlight = [\"will be destroyed\"]\n";
    let Fixture { server, backend, .. } = Fixture::with_policy(&(policy_text() + action)).await;
    let plan =
        "\x1b[1m  # db.old\x1b[0m will be \x1b[1m\x1b[31mdestroyed\x1b[0m\n  - name = \"old\"\n";
    let id = backend.require_pending(request_with("w1", "apply", json!({ "plan": plan }))).await.id;

    let shown = Person::of("alice", server.address).runs(&["show", &id]).await.out;

    assert!(shown.contains("⚠ 🧑\u{200d}💻 Apply in w1"), "{shown}");
    assert!(shown.contains("\"will be destroyed\": 1"), "{shown}");
    assert!(shown.lines().any(|line| line.contains('!') && line.contains("db.old")), "{shown}");
    assert!(shown.contains(r"\u{1b}[31mdestroyed"), "{shown}");
}
