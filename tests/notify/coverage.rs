//! Operators learn of the requests that reach no chat.

use approval_notify::COVERAGE_ENDPOINT;
use test_support::{
    fixture::Fixture,
    metrics::{numbers, until_page},
    notify::{Endpoint, until_followed},
    receiver::Receiver,
    slack::Slack,
};

use super::slack_app::direct_config;

const UNCOVERED: &str = "approval_authority_notify_uncovered_requests_total";

#[tokio::test]
async fn request_that_reaches_no_chat_is_logged_and_counted_by_one_server() {
    let chat = Receiver::new().await;
    let url = format!("http://{}/x", chat.address);
    let mut endpoint = Endpoint::new("team", "slack", &url, "workspaces = ['team']");
    // It selects every workspace, but direct messages ask nobody to decide.
    let slack = Slack::start();
    endpoint.config += &direct_config(&slack);
    let Fixture { database, mut server, backend, admin, .. } = endpoint.spawn().await;
    until_followed(&database, COVERAGE_ENDPOINT).await;
    let mut second = endpoint.server(&database.url).await;
    let first_metrics = server.admin().await;
    let second_metrics = second.admin().await;
    admin.put_tree(&[("team", ""), ("w1", "team")]).await;

    backend.require("w1", "delete_workspace").await;
    let misspelt = backend.require_pending_id("wl", "delete_workspace").await;
    let log = server.logs("nobody is notified of a request").await;
    assert!(log.last().unwrap().contains(&misspelt), "{log:?}");

    // A retry is not a new request, and the endpoint follows only the default namespace.
    backend.require("wl", "delete_workspace").await;
    let foreign = backend.in_namespace("acme").require_pending_id("team", "delete_workspace").await;
    let log = server.logs("nobody is notified of a request").await;
    assert!(log.last().unwrap().contains(&foreign), "{log:?}");
    assert_eq!(numbers(first_metrics).await[UNCOVERED], 2.0);
    assert_eq!(numbers(second_metrics).await[UNCOVERED], 0.0);

    server.stop().await;
    let backend = second.caller("backend").await;
    let later = backend.require_pending_id("w2", "delete_workspace").await;
    let log = second.logs("nobody is notified of a request").await;
    assert!(log.last().unwrap().contains(&later), "{log:?}");
    until_page(second_metrics, |page| page[UNCOVERED] == 1.0).await;
}

#[tokio::test]
async fn nothing_is_checked_without_an_endpoint_for_people() {
    let mut webhook = Receiver::new().await;
    let url = format!("http://{}/x", webhook.address);
    let Fixture { database, backend, .. } =
        Endpoint::new("audit", "webhook", &url, "").start().await;

    backend.require("w1", "delete_workspace").await;
    webhook.next().await;

    let names = "SELECT string_agg(name, ',') FROM approval_authority.endpoints";
    let names: String = database.connect().await.query_one(names, &[]).await.unwrap().get(0);
    assert_eq!(names, "audit");
}
