//! A subscriber that follows the log through all faults, on streams of any length to any server.

use std::time::Duration;

use approval_client::proto::{WatchApprovalsResponse, WatchStart};
use fastrand::Rng;
use test_support::{
    harness::{Caller, refusal},
    history::client::Address,
    watch::{after, from, revision},
};
use tokio::sync::watch;
use tonic::{Code, Status};

/// Follows the log up to the revision that `end` gives at last. Returns every message.
pub async fn follow(
    servers: Vec<Address>,
    subject: &str,
    mut rng: Rng,
    mut end: watch::Receiver<Option<i64>>,
) -> Vec<WatchApprovalsResponse> {
    let mut sent: Vec<WatchApprovalsResponse> = Vec::new();
    loop {
        let start = sent.last().map_or(from(WatchStart::Oldest), |last| after(&last.cursor));
        let alive: Vec<_> = servers.iter().filter_map(|address| *address.borrow()).collect();
        let viewer = Caller::lazy(*rng.choice(&alive).expect("one is alive at any time"), subject);
        let mut stream = match viewer.watch(start).await {
            Ok(stream) => stream,
            Err(refused) => {
                assert_resumable(&refused);
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
        };
        for _ in 0..rng.usize(1..400) {
            let reached = sent.last().map_or(0, revision);
            tokio::select! {
                message = stream.message() => match message {
                    Ok(response) => sent.push(response.expect("an error ends a stream")),
                    Err(ended) => {
                        assert_resumable(&ended);
                        break;
                    }
                },
                _ = end.wait_for(|end| end.is_some_and(|end| reached >= end)) => return sent,
            }
        }
    }
}

/// A server ends a stream only in a way that the subscriber can resume after. A killed server gives
/// no reason.
fn assert_resumable(ended: &Status) {
    let (code, reason) = refusal(ended);
    assert!(code == Code::Unavailable || reason.is_empty(), "{ended:?}");
}
