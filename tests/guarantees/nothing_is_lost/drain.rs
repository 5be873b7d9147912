//! A server drains while many streams are open.

use approval_client::proto::{WatchApprovalsRequest, WatchStart};
use futures_util::future::{join_all, try_join_all};
use nix::sys::signal::Signal;
use test_support::{
    fixture::Fixture,
    harness::{Caller, assert_error},
    requests::{in_namespace, large_request, write_secret},
    stream_check::{EventCoverage, check_stream, entries},
    watch::{from, next},
};
use tonic::Code;

use super::read_to_the_end;

const CONNECTIONS: usize = 10;
const STREAMS_PER_CONNECTION: usize = 100;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn draining_ends_every_stream_after_its_last_event_although_one_is_stalled() {
    let settings = [("SERVER__DRAIN_GRACE", "5m"), ("LIMITS__CALLS_PER_PRINCIPAL", "2000")];
    let Fixture { mut server, backend, .. } =
        Fixture::spawn_with(|server| server.settings(&settings)).await;

    // One subscriber never reads, although the server has more for it than its windows hold.
    let large_requests = (0..50).map(|number| {
        let call = large_request(&format!("w{number}"), "secret_write", 60_000);
        backend.require_pending(in_namespace("acme", call))
    });
    join_all(large_requests).await;
    let stalled_client = Caller::with_min_windows(server.address, "viewer").await;
    let acme = WatchApprovalsRequest { namespace: "acme".to_owned(), ..from(WatchStart::Oldest) };
    let stalled_stream = stalled_client.watch(acme).await.unwrap();

    // A thousand others read until their streams end.
    let mut readers = Vec::new();
    for _ in 0..CONNECTIONS {
        let viewer = server.caller("viewer").await;
        for _ in 0..STREAMS_PER_CONNECTION {
            let mut stream = viewer.watch(from(WatchStart::Unspecified)).await.unwrap();
            let mut history = vec![next(&mut stream).await];
            readers.push(tokio::spawn(async move {
                let error = read_to_the_end(&mut stream, &mut history).await;
                (history, error)
            }));
        }
    }

    let last_id = backend.require_pending(write_secret("last")).await.id;
    server.signal(Signal::SIGTERM);

    for (history, error) in try_join_all(readers).await.unwrap() {
        assert_error(Err::<(), _>(error), Code::Unavailable, "DRAINING");
        assert_eq!(check_stream(&history, EventCoverage::All), []);
        let received: Vec<_> = entries(&history).into_iter().map(|entry| entry.approval).collect();
        assert_eq!(received, [last_id.as_str()]);
    }

    // The server exits only when the stalled subscriber disconnects.
    assert_eq!(server.child.try_wait().unwrap(), None);
    drop((stalled_stream, stalled_client));
    assert_eq!(server.child.wait().await.unwrap().code(), Some(0));
}
