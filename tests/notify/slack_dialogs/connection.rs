//! The connection to Slack, through refreshes, outages and restarts.

use approval_client::proto::ApprovalState;
use futures_util::future::join_all;
use test_support::{
    metrics::{numbers, until_failing, until_page},
    requests::delete_workspace,
    server::{log_of, program, start, until, write_deployment},
    slack::{APP_TOKEN, BOT_TOKEN, Fault, TICKET},
};

use super::*;

const FAILING: &str = "approval_authority_failing{component=\"slack_connection\"}";

#[tokio::test]
async fn open_dialog_works_after_a_reconnection_and_on_another_server() {
    let site = Site::new().await;
    let mut dialogs = Vec::new();
    for workspace in ["w1", "w2", "w3"] {
        let id = site.request(delete_workspace(workspace)).await;
        dialogs.push(site.review(ALICE, &id).await);
    }

    site.slack.refresh_connections();
    assert_says(&site.slack.approve(&dialogs[0]).await, "You approved");

    site.slack.cut_connections();
    assert_says(&site.slack.approve(&dialogs[1]).await, "You approved");
    assert_eq!(site.slack.calls("apps.connections.open").len(), 3);

    let successor = server(&site.database.url, &site.slack).spawn().await;
    site.slack.until_connections(2).await;
    site.server.stop().await;
    site.slack.until_connections(1).await;
    assert_says(&site.slack.approve(&dialogs[2]).await, "You approved");

    let approvals = successor.caller("viewer").await.listed().await;
    let states: Vec<_> = approvals.iter().map(|approval| approval.state()).collect();
    assert_eq!(states, [ApprovalState::Approved; 3]);
}

#[tokio::test]
async fn outage_of_slack_is_reported_and_does_not_affect_the_gate() {
    let database = Database::new().await;
    let slack = slack_with_members();
    slack.fail("apps.connections.open", Fault::Error("invalid_auth"));
    let mut server = server(&database.url, &slack).spawn().await;
    let admin = server.admin().await;

    until_failing(admin, "slack_connection").await;
    server.logs("auth.slack.app_token_file: Slack returned invalid_auth").await;
    let backend = server.caller("backend").await;
    backend.obtain_approval(&server.caller("bob").await, delete_workspace("w1")).await;

    slack.recover();
    slack.until_connections(1).await;
    until_page(admin, |page| page[FAILING] == 0.0).await;
}

#[tokio::test]
async fn disconnect_is_an_outage_despite_the_next_connection_unless_it_is_routine() {
    let mut site = Site::new().await;
    let admin = site.server.admin().await;
    let id = site.request(delete_workspace("w1")).await;

    for (reason, failing) in
        [("warning", 0.0), ("refresh_requested", 0.0), ("too_many_websockets", 1.0)]
    {
        site.slack.disconnect(reason);

        // The new connection has been greeted once it handles a press.
        site.review(ALICE, &id).await;
        assert_eq!(numbers(admin).await[FAILING], failing, "{reason}");
    }
    site.server.logs("with the reason too_many_websockets").await;
}

#[tokio::test]
async fn press_beyond_the_limit_is_counted_and_logged() {
    let mut site = Site::new().await;
    let admin = site.server.admin().await;
    let dialog = site.review(ALICE, &site.request(delete_workspace("w1")).await).await;
    site.slack.fail("users.info", Fault::Hang);

    let press = dialog.press("approve", "");
    let presses = join_all((0..101).map(|_| site.slack.deliver("interactive", press.clone())));
    tokio::select! {
        _ = presses => panic!("every press was acknowledged"),
        _ = site.server.logs("slack_presses") => {}
    }

    let refused =
        numbers(admin).await.into_iter().filter(|(name, _)| name.contains("slack_presses"));
    assert!(refused.map(|(_, count)| count).sum::<f64>() >= 1.0);
}

#[tokio::test]
async fn log_has_neither_slacks_secrets_nor_its_payloads() {
    let database = Database::new().await;
    let slack = slack_with_members();
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), &database.url, &slack.auth_section());
    std::fs::write(dir.path().join("policy.toml"), policy()).unwrap();
    let mut command = program();
    command.arg("serve").arg("--config").arg(config);
    command.env("RUST_LOG", "trace").stderr(std::process::Stdio::piped());
    let (mut child, address) = start(command).await;
    let mut log = log_of(&mut child);

    let backend = Caller::new(address, "backend").await;
    let id = backend.require_pending(refund("A-17", 1499)).await.id;
    slack.approve(&slack.review(ALICE, &format!("default/{id}")).await).await;
    slack.cut_connections();

    let log = until(&mut log, "the connection to Slack is failing").await.join("\n");
    assert!(log.contains("TRACE"));
    for secret in [APP_TOKEN, BOT_TOKEN, TICKET, "visa-4242", "private_metadata"] {
        assert!(!log.contains(secret), "{secret} is in the log");
    }
}
