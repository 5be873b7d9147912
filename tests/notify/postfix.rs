//! E-mail through a real Postfix with strict rules.

use std::{fs, process::Stdio, time::Duration};

use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    notify::{Endpoint, until_followed},
    port::unused_host,
    server::policy_text,
    tool::{listening, tool},
};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

/// One recipient is unknown, and the subject is not ASCII.
#[tokio::test]
#[ignore = "needs Python"]
async fn a_strict_postfix_delivers_the_mail() {
    let package = tool("postfix");
    let dir = tempfile::tempdir().unwrap();
    let address = unused_host();
    let mut postfix = Command::new(concat!(env!("CARGO_WORKSPACE_DIR"), "tests/notify/postfix.sh"));
    postfix.arg(package).arg(dir.path()).arg(address.to_string());
    let _postfix = listening(postfix.stdin(Stdio::piped()), address).await;
    let people = r#"
        from = 'approvals@example.com'
        to = ['gone@example.com', 'alice@example.com']
"#;
    let endpoint = Endpoint::new("mail", "email", &format!("smtp://{address}"), people);
    let policy = policy_text().add_key("actions.drop_database", inline("{ severity = 'high' }"));
    let Fixture { database, server, .. } =
        Fixture::spawn_with(|server| server.policy(&policy).config(&endpoint.config)).await;
    until_followed(&database, "mail").await;
    server.caller("backend").await.require("決済", "drop_database").await;

    let first = || fs::read_dir(dir.path().join("mail/alice/new")).ok()?.next()?.ok();
    let delivered = async {
        loop {
            match first() {
                Some(file) => return fs::read_to_string(file.path()).unwrap(),
                None => sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let mail = timeout(Duration::from_secs(30), delivered).await.unwrap();
    for header in [
        "Received: from example.com ",
        "Subject: Approval requested (high severity): Drop database in",
        "MIME-Version: 1.0",
        "Importance: high",
    ] {
        assert!(mail.contains(header), "{header}: {mail}");
    }
}
