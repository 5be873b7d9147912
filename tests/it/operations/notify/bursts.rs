//! A burst of large requests cannot silence the notifications.

use axum::http::StatusCode;
use serde_json::json;

use super::Receiver;
use crate::{fixture::Fixture, harness::request_with, notify::Endpoint};

const REQUESTS: usize = 150;

const LOST_LEASE: &str = "lost the endpoint's lease";

#[tokio::test]
#[ignore = "slow"]
async fn burst_of_nested_lists_is_announced_in_bounded_digests_with_the_lease_intact() {
    let mut receiver = Receiver::new().await;
    let url = format!("http://{}/x", receiver.address);
    let endpoint = Endpoint::new("chat", "slack", &url, "events = ['REQUESTED']");
    let Fixture { server, backend, .. } = endpoint.spawn().await;
    // Meanwhile the whole burst accumulates, however slowly it is sent.
    receiver.answers(StatusCode::TOO_MANY_REQUESTS, Some((http::header::RETRY_AFTER, "1")));
    let nested = (1..26).fold(json!(vec![7; 30_000]), |inner, _| json!([inner]));
    let mut call = request_with("", "delete_workspace", json!({ "ids": nested }));
    for number in 0..REQUESTS {
        call.workspace_id = format!("w{number}");
        backend.ask(call.clone()).await.unwrap();
    }
    receiver.answers(StatusCode::OK, None);

    let mut announced = 0;
    while announced < REQUESTS {
        let message = receiver.next_taken().await.json();
        let size = requests_in(message["text"].as_str().unwrap());
        assert!(size < 100, "{message}");
        announced += size;
    }
    assert_eq!(announced, REQUESTS);
    let log = server.stop().await;
    assert!(!log.concat().contains(LOST_LEASE), "{log:#?}");
}

fn requests_in(message: &str) -> usize {
    let Some((start, _)) = message.split_once(" requests are waiting") else { return 1 };
    start.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().unwrap()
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
