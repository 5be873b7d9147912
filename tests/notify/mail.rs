//! E-mail, through a real mail server that wants TLS and a login.

use std::{path::PathBuf, process::Stdio};

use serde_json::Value;
use tempfile::TempDir;
use test_support::{
    certificates::Authority,
    database::Database,
    harness::request,
    metrics::until_page,
    notify::{Endpoint, until_followed},
    server::{Process, ServerBuilder},
    tool::tool,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

struct MailServer {
    stdout_lines: Lines<BufReader<ChildStdout>>,
    port: u64,
    _child: Child,
}

impl MailServer {
    async fn new(dir: &std::path::Path, authority: &Authority) -> Self {
        let repository = PathBuf::from(env!("CARGO_WORKSPACE_DIR"));
        authority.certify(&["localhost"]).write(dir);
        let mut command = Command::new(tool("python-tests"));
        command.arg(repository.join("tests/notify/mail_server.py"));
        command.arg(dir.join("server.pem")).arg(dir.join("server.key"));
        let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let stdout_lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut server = Self { stdout_lines, port: 0, _child: child };
        server.port = server.next().await["port"].as_u64().unwrap();
        server
    }

    async fn next(&mut self) -> Value {
        let line = self.stdout_lines.next_line().await.unwrap().unwrap();
        serde_json::from_str(&line).unwrap()
    }
}

/// A server that sends mail.
struct MailingServer {
    mail: MailServer,
    server: Process,
    _dir: TempDir,
    _endpoint: Endpoint,
}

impl MailingServer {
    async fn new(people: &[&str]) -> Self {
        let database = Database::new().await;
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new("mail");
        let mail = MailServer::new(dir.path(), &authority).await;
        let trusted = dir.path().join("authority.pem");
        std::fs::write(&trusted, authority.pem()).unwrap();
        let url = format!("smtp://authority:p%40ss@localhost:{}?tls=required", mail.port);
        let people = format!(
            r#"
            from = "Approvals <approvals@example.com>"
            to = {people:?}
"#
        );
        let endpoint = Endpoint::new("mail", "email", &url, &people);
        let variables = [("SSL_CERT_FILE", trusted.to_str().unwrap())];
        let server = ServerBuilder::new(&database.url)
            .config(&endpoint.config)
            .variables(&variables)
            .spawn()
            .await;
        until_followed(&database, "mail").await;
        Self { mail, server, _dir: dir, _endpoint: endpoint }
    }
}

#[tokio::test]
#[ignore = "needs Python"]
async fn people_get_a_mail_over_tls_and_requesters_add_no_header() {
    let mut site = MailingServer::new(&["alice@example.com", "bob@example.com"]).await;
    let mut asked = request("w1", "delete_workspace");
    asked.reason = "over\r\nBcc: eve@evil.example\r\n\r\nlook: https://evil.example".to_owned();
    site.server.caller("backend").await.require_pending(asked).await;

    let received = site.mail.next().await;
    assert_eq!(received["to"], serde_json::json!(["alice@example.com", "bob@example.com"]));
    assert_eq!(received["hello"], "example.com", "strict servers refuse the name of a machine");
    let text = received["mail"].as_str().unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    assert!(head.contains("Subject: Approval requested: Delete workspace w1"), "{head}");
    assert!(head.contains("From: Approvals <approvals@example.com>"), "{head}");
    assert!(head.contains("MIME-Version: 1.0"), "{head}");
    assert!(!head.contains("Bcc") && !text.contains("evil.example"), "{text}");
    assert!(body.contains("Requested by: backend"), "{body}");
    let why =
        "Why:\r\n> over\r\n> Bcc: eve@evil[.]example\r\n> \r\n> look: https[:]//evil[.]example";
    assert!(body.contains(why), "{body}");
    assert!(body.contains("Expires ") && !body.contains(" left"), "{body}");
    assert!(body.contains("Replying to this mail does not approve or deny anything."), "{body}");
}

#[tokio::test]
#[ignore = "needs Python"]
async fn mail_gets_no_follow_ups() {
    let mut site = MailingServer::new(&["alice@example.com"]).await;
    let backend = site.server.caller("backend").await;
    let denied = backend.require_pending_id("w1", "delete_workspace").await;
    site.mail.next().await;

    site.server.caller("alice").await.deny(&denied).await;
    // An unrelated request, so that none of its notices mentions the denial.
    site.server.caller("backend-2").await.require_pending_id("w2", "secret_write").await;

    let received = site.mail.next().await;
    assert_eq!(received["subject"], "Approval requested: Write a secret in w2");
    let text = received["mail"].as_str().unwrap();
    assert!(!text.contains("Denied") && !text.contains("Delete workspace"), "{text}");
}

#[tokio::test]
#[ignore = "needs Python"]
async fn mail_parser_decodes_no_encoded_word_in_the_subject() {
    let mut site = MailingServer::new(&["alice@example.com"]).await;
    let call = request("the file =?utf-8?q?notes?=", "delete_workspace");

    site.server.caller("backend").await.require_pending(call).await;

    let subject = r#"Approval requested: Delete workspace "the file [=]?utf-8?q?notes?=""#;
    assert_eq!(site.mail.next().await["subject"], subject);
}

#[tokio::test]
#[ignore = "needs Python"]
async fn a_refused_recipient_does_not_stop_the_mail_to_others() {
    let mut site = MailingServer::new(&["550@example.com", "bob@example.com"]).await;
    site.server.caller("backend").await.require("w1", "delete_workspace").await;
    assert_eq!(site.mail.next().await["to"], serde_json::json!(["bob@example.com"]));
}

#[tokio::test]
#[ignore = "needs Python"]
async fn temporarily_refused_recipients_get_a_second_attempt_and_delay_nobody() {
    let refused = ["451@example.com", "454@example.com", "550@example.com", "450@example.com"];
    let accepted = ["ben@example.com", "451x1@example.com"];
    let mut site = MailingServer::new(&[&refused[..], &accepted].concat()).await;
    let admin = site.server.admin().await;

    site.server.caller("backend").await.require("w1", "delete_workspace").await;

    let missed = "approval_authority_notify_missed_recipients_total{endpoint=\"mail\"}";
    let attempts = |outcome| {
        format!(
            "approval_authority_notify_attempts_total{{endpoint=\"mail\",outcome=\"{outcome}\"}}"
        )
    };
    until_page(admin, |page| {
        [page[missed], page[&attempts("delivered")], page[&attempts("failed")]] == [4.0, 1.0, 0.0]
    })
    .await;

    for address in accepted {
        assert_eq!(site.mail.next().await["to"], serde_json::json!([address]));
    }

    for address in refused {
        let log = site.server.logs("missed a message").await;
        assert!(log.last().unwrap().contains(address), "{log:?}");
    }
}

#[tokio::test]
#[ignore = "needs Python"]
async fn mail_is_retried_if_nobody_accepts_it_or_the_server_fails() {
    // The first attempt is for all recipients together, and the second for each address alone.
    for (people, expected) in [
        (["451x2@example.com", "550@example.com"], vec!["451x2@example.com"]),
        (["ben@example.com", "421x1@example.com"], vec!["ben@example.com", "421x1@example.com"]),
    ] {
        let mut site = MailingServer::new(&people).await;
        site.server.caller("backend").await.require("w1", "delete_workspace").await;
        let received = site.mail.next().await;
        assert_eq!(received["to"], serde_json::json!(expected));
        let text = received["mail"].as_str().unwrap();
        assert!(text.contains("Delete workspace w1"), "it was shortened: {text}");
    }
}
