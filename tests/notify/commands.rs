//! `notify test` and `notify replay`, and how `serve` refuses endpoints with problems.

use std::process::Output;

use axum::http::StatusCode;
use test_support::{
    database::Database,
    edit::Edit,
    fixture::Fixture,
    notify::{Endpoint, KEYS, until_followed},
    program::refuses,
    receiver::Receiver,
    server::{Process, program, write_deployment},
};
use tokio::process::Command;

use super::check_signature;

async fn run(mut command: Command) -> Result<String, String> {
    let Output { status, stdout, stderr } = command.output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if status.success() { Ok(text(stdout)) } else { Err(text(stderr)) }
}

/// Runs a command with the configuration of a server. Returns what it says, or its error.
pub async fn notify(server: &Process, arguments: &[&str]) -> Result<String, String> {
    let mut command = program();
    command.arg("notify").args(arguments);
    command.arg("--config").arg(server.file("approval-authority.toml"));
    run(command).await
}

#[tokio::test]
async fn a_test_message_shows_whether_an_endpoint_works() {
    let database = Database::new().await;
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let server = endpoint.server(&database.url).await;
    let printed = notify(&server, &["test", "audit"]).await.unwrap();
    assert_eq!(printed, "sent a test message to audit\n");
    let test = receiver.next().await;
    check_signature(&test, KEYS[0]);
    assert_eq!(test.body, r#"{"note":"a test of this endpoint"}"#, "no program acts on it");

    receiver.answers(StatusCode::NOT_FOUND, None);
    let why = notify(&server, &["test", "audit"]).await.unwrap_err();
    assert!(why.contains("audit did not accept the message: the receiver returned 404"), "{why}");
    let why = notify(&server, &["test", "on-call"]).await.unwrap_err();
    assert!(
        why.contains("no endpoint is named \"on-call\"; the configuration has: audit"),
        "{why}"
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn a_replay_sends_events_again_with_the_same_ids() {
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { server, backend, .. } = endpoint.spawn().await;
    let mut ids = Vec::new();
    for workspace in ["w1", "w2", "w3"] {
        backend.require(workspace, "delete_workspace").await;
        ids.push(receiver.next().await.header("webhook-id").to_owned());
    }

    let printed = notify(&server, &["replay", "audit", "--from", "2"]).await.unwrap();
    assert_eq!(printed, "audit will receive the events of default, starting at revision 2\n");
    for id in &ids[1..] {
        assert_eq!(receiver.next().await.header("webhook-id"), id);
    }

    let why = notify(&server, &["replay", "audit", "--from", "9"]).await.unwrap_err();
    assert!(why.contains("--from must be between 1 and 4 in default"), "{why}");

    backend.require("w4", "delete_workspace").await;
    assert_eq!(receiver.next().await.json()["revision"], "4");
}

#[tokio::test]
async fn renamed_endpoint_is_reported_with_the_replay_that_delivers_its_backlog() {
    let database = Database::new().await;
    let mut receiver = Receiver::new().await;
    let down = Endpoint::new("old", "webhook", "http://127.0.0.1:1/", "namespaces = ['*']");
    let server = down.server(&database.url).await;
    until_followed(&database, "old").await;
    server.caller("backend").await.require("w1", "delete_workspace").await;
    server.stop().await;
    let log = down.server(&database.url).await.stop().await.join("\n");
    assert!(!log.contains("no longer configured"), "{log}");

    let renamed = Endpoint::audit(&receiver);
    let mut server = renamed.server(&database.url).await;
    let warning = server.logs("no longer configured").await.pop().unwrap();
    assert!(warning.contains("the endpoint old has undelivered events"), "{warning}");
    let command = warning.split('`').nth(1).unwrap().must_replace("NEW_NAME", "audit");
    assert_eq!(command, "approval-authority notify replay audit --namespace default --from 1");
    notify(&server, &Vec::from_iter(command.split(' ').skip(2))).await.unwrap();
    assert_eq!(receiver.next().await.json()["revision"], "1");
}

#[tokio::test]
async fn replay_refuses_another_namespace_and_counts_the_events_that_it_skips() {
    let acme = Endpoint::new("acme", "webhook", "http://127.0.0.1:1/", "namespaces = ['acme']");
    let down = Endpoint::new("down", "webhook", "http://127.0.0.1:1/", "");
    let Fixture { database, server, backend, .. } =
        Fixture::spawn_with(|server| server.config(&acme.config).config(&down.config)).await;
    until_followed(&database, "down").await;
    for workspace in ["w1", "w2", "w3"] {
        backend.require(workspace, "delete_workspace").await;
    }

    for flags in [["--from", "1"], ["--namespace", "amce"]] {
        let why = notify(&server, &[&["replay", "acme"][..], &flags].concat()).await.unwrap_err();
        assert!(why.contains("does not follow") && why.contains("one of: acme"), "{why}");
    }

    notify(&server, &["replay", "acme"]).await.expect("a retry needs no namespace");

    for (from, skipped) in [("3", Some("2")), ("4", Some("1")), ("4", None), ("1", None)] {
        let printed = notify(&server, &["replay", "down", "--from", from]).await.unwrap();
        let count = printed.trim().split_once("undelivered events skipped: ");
        assert_eq!(count.map(|(_, count)| count), skipped, "{printed}");
    }
}

/// The URL of most receivers is a secret.
#[tokio::test]
async fn the_server_does_not_start_with_an_unsafe_endpoint_and_repeats_no_secret() {
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();
    let addresses = r#"
        from = "a@example.com"
        to = ["b@example.com"]
"#;

    for (kind, url, more, why) in [
        (
            "slack",
            "http://hooks.example.com/s3cret",
            "",
            "notify: bad: url_file: must contain an https URL",
        ),
        (
            "ntfy",
            "https://ntfy.example.com/s3cret/",
            "",
            "url_file: must contain a URL that ends with a topic",
        ),
        ("webhook", "s3cret", "", "url_file: does not contain a URL"),
        ("email", "smtps://u:a/s3cret@127.0.0.1:1", addresses, "percent-encode"),
        ("email", "smtps://u:12/s3cret@127.0.0.1:1", addresses, "percent-encode"),
        ("email", "smtps://u:a@s3cret#b@127.0.0.1:1", addresses, "percent-encode"),
        ("ntfy", "https://u:a@s3cret.b/c@127.0.0.1:1/topic", "", "percent-encode"),
        (
            "email",
            "smtp://u:s3cret@mail.example.com",
            addresses,
            "url_file: must contain a URL with TLS",
        ),
        ("slack", "https://hooks.example.com/s3cret", "to = [\"b@example.com\"]", "from or to"),
    ] {
        let endpoint = Endpoint::new("bad", kind, url, more);
        write_deployment(dir.path(), &database.url, &endpoint.config);

        let problem = refuses(dir.path()).await;
        assert!(problem.contains(why) && !problem.contains("s3cret"), "{problem}");
    }
}
