//! `watch` across server restarts.

use std::{process::Stdio, time::Duration};

use nix::sys::signal::Signal;
use test_support::{
    fixture::Fixture,
    port::unused_address,
    program::{Person, Terminal},
    requests::with_reason,
    server::{ServerBuilder, log_of, until},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout},
};

struct Watcher {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Watcher {
    fn start(person: &Person, arguments: &[&str]) -> Self {
        let mut command = person.command(&[&["watch"], arguments].concat());
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    async fn line(&mut self) -> String {
        let line = tokio::time::timeout(Duration::from_secs(30), self.lines.next_line());
        line.await.unwrap().unwrap().unwrap()
    }

    /// The next message with an approval's event, of a watch that prints JSON.
    async fn event(&mut self) -> serde_json::Value {
        loop {
            let line = self.line().await;
            let message: serde_json::Value = serde_json::from_str(&line).unwrap();
            if message["event"].get("approval").is_some() {
                return message;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_survives_a_killed_server_and_prints_each_event_once() {
    let Fixture { database, mut server, backend, .. } = Fixture::spawn().await;
    let address = server.address;
    let before = backend.require_pending_id("w1", "delete_workspace").await;
    let viewer = Person::of("viewer", address);
    let mut text = Watcher::start(&viewer, &[]);
    let mut json = Watcher::start(&viewer, &["--from", "oldest", "--output", "json"]);
    let mut log_lines = log_of(&mut text.child);
    let short = |id: &str| format!("{}  Delete workspace w", &id[28..]);
    let first = text.line().await;
    assert!(first.contains("  pending          ") && first.contains(&short(&before)), "{first}");
    assert!(first.contains("by tokens:backend: \"because\", 24 h left"), "{first}");

    let during = backend.require_pending_id("w2", "delete_workspace").await;
    let second = text.line().await;
    assert!(second.contains("requested") && second.contains(&short(&during)), "{second}");

    server.signal(Signal::SIGKILL);
    server.child.wait().await.unwrap();
    let lost = until(&mut log_lines, "retrying").await;
    assert!(!lost.join("\n").contains("status:"), "plain words: {lost:?}");
    let listen = address.to_string();
    let server =
        ServerBuilder::new(&database.url).settings(&[("SERVER__LISTEN", &listen)]).spawn().await;
    server.caller("alice").await.deny(&during).await;
    let third = text.line().await;
    assert!(third.contains("denied") && third.contains(&short(&during)), "{third}");
    assert!(third.contains("by tokens:alice: \"as discussed\""), "{third}");
    until(&mut log_lines, "reconnected").await;

    let mut events = Vec::new();
    for _ in 0..3 {
        let message = json.event().await;
        assert!(message["cursor"].as_str().is_some_and(|cursor| !cursor.is_empty()));
        events.push((message["event"]["revision"].clone(), message["event"]["type"].clone()));
    }
    let expected = [("1", "REQUESTED"), ("2", "REQUESTED"), ("3", "DENIED")];
    let expected = expected.map(|(revision, kind)| {
        (revision.into(), serde_json::Value::from(format!("EVENT_TYPE_{kind}")))
    });
    assert_eq!(events, expected);
}

#[tokio::test]
async fn a_watch_has_colours_escapes_text_and_resumes_after_a_cursor() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    let hostile = with_reason(
        "\u{1b}[2J\u{202e}\n",
        test_support::harness::request("w1\u{200d}", "delete_workspace"),
    );
    let one = backend.require_pending(hostile).await.id;
    let viewer = Person::of("viewer", server.address);
    let mut terminal = Terminal::start(viewer.command(&["watch", "--from", "oldest"]));
    terminal
        .shows(r#"Delete workspace w1\u{200d}  by tokens:backend: "\u{1b}[2J\u{202e}\n""#)
        .await;
    assert!(terminal.screen.contains("\u{1b}[33mrequested"), "{:?}", terminal.screen);
    assert!(!terminal.screen.contains("\u{1b}[2J"), "{:?}", terminal.screen);

    let mut json = Watcher::start(&viewer, &["--from", "oldest", "-o", "json"]);
    let first = json.event().await;
    assert_eq!(first["event"]["approval"]["id"], one.as_str());
    server.caller("alice").await.approve(&one).await;
    let mut after = Watcher::start(&viewer, &["--after", first["cursor"].as_str().unwrap()]);
    let next = after.line().await;
    assert!(
        next.contains("approved") && next.contains("by tokens:alice: \"as discussed\""),
        "{next}"
    );
    let revoke = ["revoke", &one, "--reason", "a slip"];
    assert_eq!(Person::of("bob", server.address).runs(&revoke).await.code, Some(0));
    let last = after.line().await;
    assert!(last.contains("revoked") && last.contains("by tokens:bob: \"a slip\""), "{last}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_waits_for_a_server_that_is_not_up_yet() {
    let address = unused_address();
    let viewer = Person::of("viewer", address);
    let mut watch = Watcher::start(&viewer, &["--output", "json"]);
    let mut log_lines = log_of(&mut watch.child);
    until(&mut log_lines, "retrying").await;
    let listen = address.to_string();
    let Fixture { server: _server, .. } =
        Fixture::spawn_with(|server| server.settings(&[("SERVER__LISTEN", &listen)])).await;
    until(&mut log_lines, "connected").await;
}

#[tokio::test]
async fn watch_names_a_moved_ancestor_as_such() {
    let Fixture { server, backend, admin, .. } = Fixture::new().await;
    for (id, parent) in [("org", ""), ("tree", "org"), ("other", "")] {
        admin.put_workspace(id, parent).await.unwrap();
    }
    backend.require("tree", "delete_workspace").await;
    let lead = Person::of("tree-approver", server.address);
    let mut watcher = Watcher::start(&lead, &[]);
    // The pending request shows that the stream has started.
    watcher.line().await;

    admin.put_workspace("org", "other").await.unwrap();

    let lines = [watcher.line().await, watcher.line().await];
    assert!(lines.iter().any(|line| line.ends_with("moved            ancestor org")), "{lines:?}");
}
