//! `person add`, `person remove`, `connect`, and each person's ntfy topic.

use std::{fs, net::SocketAddr, path::Path};

use approval_client::proto::{ApprovalState, RequireApprovalRequest};
use serde_json::Value;
use tokio::process::Command;
use tonic::Code;

use super::{Installation, URL, mode, private_home};
use crate::{
    cli::{CommandOutput, Terminal, bare, run},
    harness::request,
    notify::receiver::Receiver,
    poll,
    port::unused_address,
    server::start,
};

const FILES: [&str; 3] = ["policy.toml", "tokens.toml", "ntfy-topics.toml"];

/// A command that uses an admin listener at a known address, as a reload needs.
fn with_admin(installation: &Installation, admin: SocketAddr, arguments: &[&str]) -> Command {
    let mut command = installation.command(arguments);
    command.env("APPROVAL_AUTHORITY_ADMIN__LISTEN", admin.to_string());
    command
}

fn succeeded(output: CommandOutput) -> String {
    assert_eq!(output.code, Some(0), "{output:?}");
    output.out
}

fn topic_of(installation: &Installation, person: &str) -> String {
    let file: toml::Table = installation.read("ntfy-topics.toml").parse().expect("TOML");
    let mut topics = file["topics"].as_array().expect("topics").iter();
    let entry = topics.find(|entry| entry["person"].as_str() == Some(person)).expect(person);
    entry["topic"].as_str().expect("a topic").to_owned()
}

fn request_for(person: &str, action: &str) -> RequireApprovalRequest {
    RequireApprovalRequest { on_behalf_of: person.to_owned(), ..request(person, action) }
}

#[tokio::test]
async fn added_person_gets_their_own_notifications_until_they_are_removed() {
    let mut ntfy = Receiver::new().await;
    let installation = Installation::new(&["--ntfy", &format!("http://{}", ntfy.address)]).await;
    let actions = "[actions.own]\nself_approval = true\n\n\
        [actions.shared]\nseverity = \"high\"\n\n\
        [actions.slow]\nself_approval = true\nseverity = \"high\"\nescalate_after = [\"1s\"]\n";
    let policy = format!("{}\n{actions}", installation.read("policy.toml"));
    fs::write(installation.dir.join("policy.toml"), policy).expect("written");
    let (before, admin) = (FILES.map(|file| installation.read(file)), unused_address());
    let person = |change| run(with_admin(&installation, admin, &["person", change, "carol"]));
    let (_server, address) = start(with_admin(&installation, admin, &["serve"])).await;

    let printed = succeeded(person("add").await);
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| topic_of(&installation, name));
    let connect = format!("approvalctl connect {URL} --workspace carol --user carol");
    for expected in [&connect, &format!("{URL}/invite/"), &carol] {
        assert!(printed.contains(expected), "{expected}: {printed}");
    }
    assert!(!printed.contains(installation.read("carol-agent.token").trim()));
    for file in FILES.iter().chain(&["carol-agent.token"]) {
        assert_eq!(mode(&installation.dir.join(file)), 0o600, "{file}");
    }
    let again = person("add").await;
    assert!(again.err.contains("nothing was changed"), "{again:?}");

    let agent = installation.caller(address, "carol-agent").await;
    for action in ["own", "slow"] {
        agent.ask(request_for("carol", action)).await.expect("the token works without a restart");
    }
    // The new workers may have started after those requests.
    succeeded(installation.run(&["notify", "replay", "phone", "--from", "1"]).await);
    let mut messages: Vec<Value> = Vec::new();
    let mut topics_of = |text: &str| -> Vec<String> {
        messages.extend(ntfy.received().iter().map(|received| received.json()));
        let about = messages.iter().filter(|message| message.to_string().contains(text));
        about.map(|message| message["topic"].as_str().expect("a topic").to_owned()).collect()
    };
    // Only the escalated request reaches the others.
    for (title, topic) in [("Own", &carol), ("Slow", &alice), ("Slow", &bob)] {
        while !topics_of(title).contains(topic) {
            poll::pause().await;
        }
    }
    assert!(topics_of("Own").iter().all(|topic| *topic == carol));
    // Carol cannot approve this one, so Bob hears of it at once.
    agent.ask(request_for("carol", "shared")).await.expect("held");
    while !topics_of("Shared").contains(&bob) {
        poll::pause().await;
    }

    let removed = succeeded(person("remove").await);
    assert!(removed.contains("invitation"), "{removed}");
    assert_eq!(FILES.map(|file| installation.read(file)), before);
    assert!(!installation.dir.join("carol-agent.token").exists());
    let refused = agent.ask(request_for("carol", "own")).await;
    assert_eq!(refused.expect_err("no token").code(), Code::Unauthenticated);
    assert!(person("remove").await.err.contains("nobody is named carol"));
}

#[tokio::test]
async fn no_file_changes_if_one_has_an_unknown_form() {
    let installation = Installation::new(&["--ntfy", "https://ntfy.example.com"]).await;
    let inline = "topics = [{ person = \"bob\", topic = \"b\" }]\n";
    fs::write(installation.dir.join("ntfy-topics.toml"), inline).expect("written");
    let before = (installation.files(), FILES.map(|file| installation.read(file)));
    for arguments in [["person", "add", "carol"], ["person", "remove", "bob"]] {
        let refused = installation.run(&arguments).await;
        assert!(refused.code == Some(1) && refused.err.contains("[[topics]]"), "{refused:?}");
        assert_eq!((installation.files(), FILES.map(|file| installation.read(file))), before);
    }
}

/// `connect` on a laptop without any agent in its `PATH`.
fn connect(home: &Path, server: SocketAddr) -> Terminal {
    let mut command = bare(&["connect", &format!("http://{server}"), "--wait=0s"]);
    command.args(["--workspace=alice", "--user=alice"]).env_clear().env("HOME", home);
    Terminal::start(command)
}

#[tokio::test]
async fn connect_stores_a_valid_token_unseen_and_installs_the_chosen_hooks() {
    let (installation, home) = (Installation::new(&[]).await, private_home());
    let (_server, address) = installation.serve().await;
    for agent in [".claude", ".codex"] {
        fs::create_dir(home.path().join(agent)).expect("created");
    }
    let token = installation.read("alice-agent.token");
    let mut terminal = connect(home.path(), address);
    for (prompt, answer) in [("shown):", token.as_str()), ("claude?", "y\n"), ("codex?", "\n")] {
        terminal.shows(prompt).await;
        terminal.types(answer);
    }
    let (code, screen) = terminal.ends().await;
    assert!(code == Some(0) && !screen.contains(token.trim()), "{screen}");
    let settings = fs::read_to_string(home.path().join(".claude/settings.json")).expect("a hook");
    assert!(settings.contains("--user=alice") && !settings.contains(token.trim()), "{settings}");
    assert!(!home.path().join(".codex/hooks.json").exists());
    let viewer = installation.caller(address, "viewer").await;
    let tests = viewer.list(Default::default()).await.expect("a list").approvals;
    let [test] = &tests[..] else { panic!("{tests:?}") };
    assert_eq!((test.on_behalf_of.as_str(), test.state()), ("alice", ApprovalState::Withdrawn));

    // Bob's token does not work in Alice's workspace, so hers stays.
    let mut terminal = connect(home.path(), address);
    terminal.shows("shown):").await;
    terminal.types(&installation.read("bob-agent.token"));
    assert_eq!(terminal.ends().await.0, Some(5));
    let state = home.path().join(".local/state/approval-authority");
    let stored = state.join(format!("agent-127.0.0.1_{}.token", address.port()));
    assert_eq!((fs::read_to_string(&stored).expect("stored"), mode(&stored)), (token, 0o600));
    assert!(!stored.with_extension("unchecked").exists());
}
