//! A burst can neither silence the notifications, nor crowd out what matters.

use approval_client::proto::OperationResult;
use serde_json::json;
use test_support::{
    fixture::Fixture,
    harness::{request, request_with},
    notify::{Endpoint, until_followed},
    receiver::Receiver,
    samples::series::execute,
};

const REQUESTS: usize = 60;

const LOST_LEASE: &str = "lost the endpoint's lease";

#[tokio::test]
#[ignore = "slow"]
async fn burst_of_nested_lists_is_announced_in_one_message_with_the_lease_intact() {
    let mut receiver = Receiver::new().await;
    let url = format!("http://{}/x", receiver.address);
    let endpoint = Endpoint::new("chat", "slack", &url, "events = ['REQUESTED']");
    let Fixture { database, backend, .. } = Fixture::new().await;

    // The notifier is down during the burst, so it finds all requests at once.
    let notifier = endpoint.quick_server(&database.url).await;
    until_followed(&database, "chat").await;
    notifier.drain().await;

    let nested = (1..26).fold(json!(vec![7; 30_000]), |inner, _| json!([inner]));
    let mut call = request_with("", "delete_workspace", json!({ "ids": nested }));
    for number in 0..REQUESTS {
        call.workspace_id = format!("w{number}");
        backend.ask(call.clone()).await.unwrap();
    }

    let server = endpoint.server(&database.url).await;
    let text = receiver.next().await.json().to_string();
    assert!(text.contains(&format!("{REQUESTS} requests for approval")), "{text}");
    assert!(text.contains("Too large to compare"), "{text}");

    let log = server.stop().await;
    assert!(!log.concat().contains(LOST_LEASE), "{log:#?}");
}

#[tokio::test]
async fn message_that_is_cut_keeps_the_request_and_the_failure() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let mut receiver = Receiver::new().await;
    let url = format!("http://{}/x", receiver.address);
    let endpoint =
        Endpoint::new("chat", "slack", &url, "events = ['REQUESTED', 'RESULT_REPORTED']");
    let notifier = endpoint.quick_server(&database.url).await;
    until_followed(&database, "chat").await;
    notifier.drain().await;
    for number in 1..=30 {
        let call = request(&format!("w{number}"), "delete_workspace");
        let result =
            if number == 30 { OperationResult::Failed } else { OperationResult::Succeeded };
        backend.report(&execute(&backend, &alice, call).await, result, "").await.unwrap();
    }
    backend.require("last", "delete_workspace").await;

    let _notifier = endpoint.quick_server(&database.url).await;
    let text = receiver.next().await.json().to_string();
    let positions = ["workspace last", "Failed", "Succeeded", " more"].map(|word| text.find(word));
    assert!(positions[0].is_some() && positions.is_sorted(), "{text}");
}

#[tokio::test]
#[ignore = "slow"]
async fn lost_lease_is_logged_with_its_cause() {
    let receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let Fixture { database, mut server, .. } = endpoint.spawn().await;
    database.store().deliveries().take_endpoint("audit", true).await.unwrap().unwrap();
    let line = server.logs(LOST_LEASE).await.pop().unwrap();
    assert!(line.contains("has taken it"), "{line}");
}
