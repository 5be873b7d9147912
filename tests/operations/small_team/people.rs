//! `person add`, `person remove`, `connect`, and each person's ntfy topic.

use std::{
    fs,
    net::SocketAddr,
    os::unix::fs::{MetadataExt, chown},
    path::Path,
    process::Stdio,
};

use approval_client::proto::{ApprovalState, RequireApprovalRequest};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use test_support::{
    edit::Edit,
    harness::{request, request_with},
    poll::eventually,
    port::unused_address,
    processes::send_signal,
    program::{CommandOutput, RESUME_RESTORE, Terminal, bare, run},
    receiver::Receiver,
    requests::for_person,
    server::start,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};
use tonic::Code;

use super::{Installation, URL, mode, private_database::terminate, private_home};

const FILES: [&str; 3] = ["policy.toml", "tokens.toml", "ntfy-topics.toml"];

/// A command that uses an admin listener at a known address, as a reload needs.
pub(super) fn with_admin(
    installation: &Installation,
    admin: SocketAddr,
    arguments: &[&str],
) -> Command {
    let mut command = installation.command(arguments);
    command.env("APPROVAL_AUTHORITY_ADMIN__LISTEN", admin.to_string());
    command
}

pub(super) fn succeeded(output: CommandOutput) -> String {
    assert_eq!(output.code, Some(0), "{output:?}");
    output.out
}

pub(super) fn topic_of(installation: &Installation, person: &str) -> String {
    let file: toml::Table = installation.read("ntfy-topics.toml").parse().unwrap();
    let mut topics = file["topics"].as_array().unwrap().iter();
    let entry = topics.find(|entry| entry["person"].as_str() == Some(person)).expect(person);
    entry["topic"].as_str().unwrap().to_owned()
}

#[tokio::test]
#[ignore = "slow"]
async fn command_that_cannot_write_its_output_finishes_and_then_fails() {
    let installation = Installation::new(&[]).await;
    for arguments in [
        &["token", "new", "ci"][..],
        &["key", "new", "example.com", "other.key"],
        &["person", "add", "carol"],
        &["passkeys", "invite", "carol"],
    ] {
        let mut command = with_admin(&installation, unused_address(), arguments);
        command.stdout(fs::File::create("/dev/full").unwrap()).stderr(Stdio::piped());
        let output = command.spawn().unwrap().wait_with_output().await.unwrap();
        let why = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}");
        assert!(why.contains("its output was not written: No space left"), "{why}");
    }
    assert!(installation.read("tokens.toml").contains("carol"));

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = installation.command(&["token", "new", "ci"]);
    assert!(command.stdout(writer).stderr(Stdio::null()).status().await.unwrap().success());
}

#[tokio::test]
#[ignore = "slow"]
async fn person_add_changes_nothing_if_a_file_is_edited_meanwhile() {
    let installation = Installation::new(&["--ntfy", "http://127.0.0.1:1"]).await;
    // Replacing the topic of an earlier Carol would be recorded as a removal.
    let topics = installation.read("ntfy-topics.toml").must_replace("\"bob\"", "\"carol\"");
    fs::write(installation.dir.join("ntfy-topics.toml"), topics).unwrap();
    let contents = || FILES.map(|file| installation.read(file));
    let removals = || fs::read(installation.dir.join("removals.jsonl")).ok();

    let path = installation.dir.join("tokens.toml");
    let tokens = fs::File::open(&path).unwrap();
    tokens.lock().unwrap();
    let inode = format!(":{} ", tokens.metadata().unwrap().ino());
    let is_waiting = |lock: &str| lock.contains("->") && lock.contains(&inode);
    let edit = async {
        eventually("the command waits for the file's lock", async || {
            fs::read_to_string("/proc/locks").unwrap().lines().any(is_waiting)
        })
        .await;
        fs::write(&path, installation.read("tokens.toml") + "# edited\n").unwrap();
        let edited = contents();
        tokens.unlock().unwrap();
        edited
    };
    let earlier_removals = removals();
    let add = run(with_admin(&installation, unused_address(), &["person", "add", "carol"]));
    let (added, edited) = tokio::join!(add, edit);
    assert!(added.code == Some(1) && added.err.contains("changed meanwhile"), "{added:?}");
    assert_eq!(contents(), edited);
    assert_eq!(removals(), earlier_removals);
}

fn request_for(person: &str, action: &str) -> RequireApprovalRequest {
    for_person(person, request(person, action))
}

#[tokio::test]
#[ignore = "slow"]
async fn added_person_gets_their_own_notifications_until_they_are_removed() {
    let mut ntfy = Receiver::new().await;
    let installation = Installation::new(&["--ntfy", &format!("http://{}", ntfy.address)]).await;
    let actions = r#"
        [actions.own]
        self_approval = true

        [actions.covert]
        self_approval = true
        severity = "high"

        [actions.shared]
        severity = "high"

        [actions.slow]
        self_approval = true
        severity = "high"
        escalate_after = ["1s"]
"#;
    let policy = format!("{}\n{actions}", installation.read("policy.toml"));
    fs::write(installation.dir.join("policy.toml"), policy).unwrap();
    let before = FILES.map(|file| installation.read(file));
    let admin = unused_address();
    let person = |change| run(with_admin(&installation, admin, &["person", change, "carol"]));
    let (_server, address) = start(with_admin(&installation, admin, &["serve"])).await;

    // As after `sudo`. Only root can do this.
    drop(chown(installation.dir.join("tokens.toml"), Some(1), None));
    let printed = succeeded(person("add").await);
    let owner = |file: &str| fs::metadata(installation.dir.join(file)).expect(file).uid();
    assert_eq!(owner("carol-agent.token"), owner("tokens.toml"));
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
        about.map(|message| message["topic"].as_str().unwrap().to_owned()).collect()
    };
    // Only the escalated request reaches the others.
    for (title, topic) in [("Own", &carol), ("Slow", &alice), ("Slow", &bob)] {
        eventually("the topic is notified", async || topics_of(title).contains(topic)).await;
    }
    assert!(topics_of("Own").iter().all(|topic| *topic == carol));
    // Carol cannot approve this one, so Bob hears of it at once.
    agent.require_pending(request_for("carol", "shared")).await;
    eventually("Bob is notified", async || topics_of("Shared").contains(&bob)).await;

    // Her agent cannot keep her phone silent by naming another owner.
    let covert = for_person("bob", request("carol", "covert"));
    agent.require_pending(covert).await;
    eventually("Carol is notified", async || topics_of("Covert").contains(&carol)).await;

    let removed = succeeded(person("remove").await);
    assert!(removed.contains("invitation") && !removed.contains("restart"), "{removed}");
    assert_eq!(FILES.map(|file| installation.read(file)), before);
    assert!(!installation.dir.join("carol-agent.token").exists());
    let refused = agent.ask(request_for("carol", "own")).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
    assert!(person("remove").await.err.contains("nobody is named carol"));
}

#[tokio::test]
#[ignore = "slow"]
async fn removal_is_not_confirmed_before_the_server_has_reloaded() {
    let installation = Installation::new(&["--ntfy", "http://127.0.0.1:1"]).await;
    let topics = installation.read("ntfy-topics.toml").must_replace("\"bob\"", "\"passkeys:Bob\"");
    fs::write(installation.dir.join("ntfy-topics.toml"), topics).unwrap();
    let admin = unused_address();
    let (_server, address) = start(with_admin(&installation, admin, &["serve"])).await;
    let agent = installation.caller(address, "bob-agent").await;
    let remove = |admin| run(with_admin(&installation, admin, &["person", "remove", "bob"]));

    let unreached = remove(unused_address()).await;
    assert!(unreached.code == Some(1) && unreached.err.contains("needs a reload"), "{unreached:?}");
    let last_update = unreached.out.lines().rfind(|line| line.starts_with("Updated")).unwrap();
    assert!(last_update.ends_with("policy.toml."), "a repeat needs it longest: {unreached:?}");
    assert!(!installation.read("ntfy-topics.toml").contains("Bob"));
    agent.ask(request("bob", "deploy")).await.expect("the server still has the old files");

    assert!(succeeded(remove(admin).await).contains("Removed bob."));
    assert!(remove(admin).await.err.contains("nobody is named bob"));
    let refused = agent.ask(request("bob", "deploy")).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
#[ignore = "slow"]
async fn topics_work_after_a_restore_and_each_gets_a_test_message() {
    let mut ntfy = Receiver::new().await;
    let old = Installation::new(&["--ntfy", &format!("http://{}", ntfy.address)]).await;
    let topics = ["alice", "bob"].map(|name| topic_of(&old, name));
    let (server, _) = old.serve().await;
    let database = old.connect_as_owner().await;
    let cursors = "SELECT count(DISTINCT endpoint) FROM approval_authority.endpoint_cursors
            WHERE endpoint <> '*coverage'";
    eventually("both topics have a cursor", async || {
        database.query_one(cursors, &[]).await.unwrap().get::<_, i64>(0) >= 2
    })
    .await;
    let archive = old.dir.join("../backup.tar.gz").display().to_string();
    succeeded(old.run(&["backup", &archive]).await);
    terminate(server).await;

    let new = Installation::empty();
    succeeded(new.run(&["restore", &archive]).await);
    succeeded(new.run(RESUME_RESTORE).await);
    assert_eq!(mode(&new.dir.join("ntfy-topics.toml")), 0o600);
    let printed = succeeded(new.run(&["notify", "test", "phone"]).await);
    for topic in &topics {
        assert_eq!(ntfy.next().await.json()["topic"], *topic);
        assert!(!printed.contains(topic), "{printed}");
    }
    let (_server, address) = new.serve().await;
    // Each topic is notified of the restore's stop and of its end.
    for _ in 0..2 * topics.len() {
        ntfy.next().await;
    }
    let mut own = request_with("bob", "use_tool", json!({ "tool": "Write" }));
    own.on_behalf_of = "bob".to_owned();
    new.caller(address, "bob-agent").await.require_pending(own).await;
    assert_eq!(ntfy.next().await.json()["topic"], topics[1]);

    fs::write(new.dir.join("ntfy-topics.toml"), "\n").unwrap();
    let empty = new.run(&["notify", "test", "phone"]).await;
    assert!(empty.code == Some(1) && empty.err.contains("notifies nobody"), "{empty:?}");
}

#[tokio::test]
async fn nobody_is_added_if_a_file_has_an_unknown_form() {
    let installation = Installation::new(&["--ntfy", "https://ntfy.example.com"]).await;
    let inline = "topics = [{ person = 'bob', topic = 'b' }]\n";
    fs::write(installation.dir.join("ntfy-topics.toml"), inline).unwrap();
    let before = (installation.files(), FILES.map(|file| installation.read(file)));
    let refused = installation.run(&["person", "add", "carol"]).await;
    assert!(refused.code == Some(1) && refused.err.contains("[[topics]]"), "{refused:?}");
    assert_eq!((installation.files(), FILES.map(|file| installation.read(file))), before);
}

/// `connect` on a laptop without any agent in its `PATH`.
fn connect(home: &Path, server: SocketAddr) -> Terminal {
    let mut command = bare(&["connect", &format!("http://{server}"), "--wait=0s"]);
    command.args(["--workspace=alice", "--user=alice"]).env_clear().env("HOME", home);
    Terminal::start(command)
}

#[tokio::test]
#[ignore = "slow"]
async fn connect_stores_a_valid_token_unseen_and_installs_the_chosen_hooks() {
    let installation = Installation::new(&[]).await;
    let home = private_home();
    let (_server, address) = installation.serve().await;
    for agent in [".claude", ".codex"] {
        fs::create_dir(home.path().join(agent)).unwrap();
    }
    let token = installation.read("alice-agent.token");
    let mut terminal = connect(home.path(), address);
    for (prompt, answer) in [("shown):", token.as_str()), ("claude?", "y\n"), ("codex?", "\n")] {
        terminal.shows(prompt).await;
        terminal.types(answer);
    }
    let (code, screen) = terminal.ends().await;
    assert!(code == Some(0) && !screen.contains(token.trim()), "{screen}");
    let settings = fs::read_to_string(home.path().join(".claude/settings.json")).unwrap();
    assert!(settings.contains("--user=alice") && !settings.contains(token.trim()), "{settings}");
    assert!(!home.path().join(".codex/hooks.json").exists());
    let viewer = installation.caller(address, "viewer").await;
    let tests = viewer.listed().await;
    let [test] = &tests[..] else { panic!("{tests:?}") };
    assert_eq!(test.on_behalf_of.as_str(), "alice");
    assert_eq!(test.state(), ApprovalState::Withdrawn);

    // Bob's token does not work in Alice's workspace, so hers stays.
    let mut terminal = connect(home.path(), address);
    terminal.shows("shown):").await;
    terminal.types(&installation.read("bob-agent.token"));
    assert_eq!(terminal.ends().await.0, Some(5));
    let state = home.path().join(".local/state/approval-authority");
    let stored = state.join(format!("agent-127.0.0.1_{}.token", address.port()));
    assert_eq!(fs::read_to_string(&stored).unwrap(), token);
    assert_eq!(mode(&stored), 0o600);
    assert!(!stored.with_extension("unchecked").exists());
}

#[tokio::test]
#[ignore = "slow"]
async fn connect_warns_of_another_user_and_withdraws_its_test_after_ctrl_c() {
    let installation = Installation::new(&[]).await;
    let home = private_home();
    let (_server, address) = installation.serve().await;

    let mut command = bare(&["connect", &format!("http://{address}"), "--yes", "--wait=1h"]);
    command.args(["--workspace=alice", "--user=bob"]).env_clear().env("HOME", home.path());
    let token = fs::File::open(installation.dir.join("alice-agent.token")).unwrap();
    command.stdin(token).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    while !lines.next_line().await.unwrap().unwrap().starts_with("Sent a test") {}

    send_signal(&child, Signal::SIGINT);

    let warnings = child.wait_with_output().await.unwrap().stderr;
    let warnings = String::from_utf8_lossy(&warnings);
    assert!(warnings.contains("tokens:alice-agent, but --user is bob"), "{warnings}");

    let viewer = installation.caller(address, "viewer").await;
    let tests = viewer.listed().await;
    assert_eq!(tests[0].state(), ApprovalState::Withdrawn);
}
