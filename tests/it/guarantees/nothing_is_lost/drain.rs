//! A server drains while many streams are open.

use approval_client::proto::{WatchApprovalsRequest, WatchStart};
use futures_util::future::{join_all, try_join_all};
use nix::sys::signal::Signal;
use tonic::Code;

use super::read_to_the_end;
use crate::{
    fixture::Fixture,
    harness::{Caller, id, refusal},
    requests::large_request,
    stream_check::{EventCoverage, check_stream, entries},
    watch::{from, next},
};

const CONNECTIONS: usize = 10;
const STREAMS: usize = 100;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_stream_ends_after_its_last_event_while_one_is_not_read() {
    let settings = [("SERVER__DRAIN_GRACE", "5m"), ("LIMITS__CALLS_PER_PRINCIPAL", "2000")];
    let Fixture { server: mut process, backend, .. } =
        Fixture::spawn_with(|server| server.settings(&settings)).await;

    // One subscriber never reads, although the server has more for it than its windows hold.
    let acme = |number: usize| {
        let mut ask = large_request(&format!("w{number}"), "secret_write", 60_000);
        ask.namespace = "acme".to_owned();
        backend.ask(ask)
    };
    try_join_all((0..50).map(acme)).await.expect("held");
    let never_reads = Caller::with_min_windows(process.address, "viewer").await;
    let unread = WatchApprovalsRequest { namespace: "acme".to_owned(), ..from(WatchStart::Oldest) };
    let unread = never_reads.watch(unread).await.expect("a stream");

    let mut readers = Vec::new();
    for _ in 0..CONNECTIONS {
        let viewer = process.caller("viewer").await;
        for _ in 0..STREAMS {
            let mut stream = viewer.watch(from(WatchStart::Unspecified)).await.expect("a stream");
            let first = next(&mut stream).await;
            readers.push(tokio::spawn(async move {
                let (mut history, ended) = read_to_the_end(&mut stream).await;
                history.insert(0, first);
                (history, ended)
            }));
        }
    }
    let last = id(&backend.require("last", "secret_write").await);
    process.signal(Signal::SIGTERM);
    for reader in join_all(readers).await {
        let (history, ended) = reader.expect("read");
        assert_eq!(refusal(&ended), (Code::Unavailable, "DRAINING".to_owned()), "{ended:?}");
        assert_eq!(check_stream(&history, EventCoverage::All), []);
        let seen: Vec<String> = entries(&history).into_iter().map(|entry| entry.approval).collect();
        assert_eq!(seen, std::slice::from_ref(&last), "its last event");
    }
    assert!(process.child.try_wait().expect("known").is_none(), "it waits for the last stream");
    drop((unread, never_reads));
    assert_eq!(process.child.wait().await.expect("exited").code(), Some(0));
}
