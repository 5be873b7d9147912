//! Subscribers that never read, beside one that does.

use std::time::{Duration, Instant};

use approval_client::proto::{RequireApprovalRequest, WatchApprovalsResponse, WatchStart};
use futures_util::future::join_all;
use prost_types::value::Kind;
use tonic::Streaming;

use super::{assert_resumable, read_up_to};
use crate::{
    fixture::Fixture,
    harness::{Caller, refusal, request},
    poll::Wait,
    requests::large_request,
    rng::seeded_rng,
    server::Process,
    stream_check::{self, EventCoverage, check_log, check_stream},
    watch::{after, from},
};

/// Half of them start at the oldest event, behind the tail, and half at the newest.
const STALLED_SUBSCRIBERS: usize = 200;

const WRITERS: usize = 16;

/// Events before the subscribers come, and after.
const EVENTS_BEFORE: usize = 480;
const EVENTS_AFTER: usize = 1_600;

/// The size of each context.
const CONTEXT_BYTES: usize = 4_000;

/// The memory for each client that does not read: a message, HTTP/2's window and the connection.
const PER_CLIENT_KIB: i64 = 512;

/// The memory for all other work, such as the tail of the log and other calls.
const OTHER_KIB: i64 = 64 * 1024;

async fn write(backend: &Caller, events: std::ops::Range<usize>) {
    let numbers: Vec<usize> = events.collect();
    let writers = numbers.chunks(numbers.len() / WRITERS).map(|numbers| async move {
        for number in numbers {
            backend
                .ask(large_request(&format!("w{number}"), "secret_write", CONTEXT_BYTES))
                .await
                .expect("held");
        }
    });
    join_all(writers).await;
}

/// The current and the peak resident memory of a process.
fn memory(process: &Process) -> [i64; 2] {
    [process.resident_kib(), process.peak_kib()]
}

/// Reads a stream, and resumes it when it is closed. Returns why it was closed.
async fn read_and_resume(
    address: std::net::SocketAddr,
    mut stream: Streaming<WatchApprovalsResponse>,
    head: i64,
) -> (Vec<WatchApprovalsResponse>, Vec<String>) {
    let mut history = Vec::new();
    let mut closed = Vec::new();
    let viewer = Caller::new(address, "viewer").await;
    while let Err(ended) = read_up_to(&mut stream, head, &mut history).await {
        assert_resumable(&ended);
        closed.push(refusal(&ended).1);
        let last = history.last().expect("the first bookmark");
        stream = loop {
            match viewer.watch(after(&last.cursor)).await {
                Ok(stream) => break stream,
                Err(refused) => assert_resumable(&refused),
            }
        };
    }
    (history, closed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn two_hundred_stalled_subscribers_do_not_affect_an_active_one() {
    let Fixture { database, server: process, backend, alice, .. } = Fixture::spawn().await;
    write(&backend, 0..EVENTS_BEFORE).await;
    let head = i64::try_from(EVENTS_BEFORE + EVENTS_AFTER).expect("fits");
    let [before, _] = memory(&process);

    let opened = (0..STALLED_SUBSCRIBERS).map(|number| async move {
        let start = if number % 2 == 0 { WatchStart::Oldest } else { WatchStart::Unspecified };
        let viewer = Caller::with_min_windows(process.address, "viewer").await;
        viewer.watch(from(start)).await.expect("a stream")
    });
    let mut unread = join_all(opened).await;
    let [opened, _] = memory(&process);
    let stream = alice.watch(from(WatchStart::Oldest)).await.expect("a stream");
    let address = process.address;
    let reading = tokio::spawn(async move {
        let (history, closed) = read_and_resume(address, stream, head).await;
        println!("the reader was closed for {closed:?}");
        (history, Instant::now())
    });
    write(&backend, EVENTS_BEFORE..EVENTS_BEFORE + EVENTS_AFTER).await;
    let written = Instant::now();
    let (history, read) = reading.await.expect("read");
    let [after, most] = memory(&process);
    let log = stream_check::log(&database.url).await;
    assert_eq!(check_stream(&history, EventCoverage::All), []);
    assert_eq!(check_log(&history, &log), []);
    println!(
        "{head} events of {CONTEXT_BYTES} bytes beside {STALLED_SUBSCRIBERS} that never read: the reader had the last {:?} after its \
         answer; the server held {before} KiB without them, {opened} with them, {after} at the end, {most} at most",
        read.saturating_duration_since(written)
    );
    let limit = i64::try_from(STALLED_SUBSCRIBERS).unwrap() * PER_CLIENT_KIB + OTHER_KIB;
    assert!(most - before < limit, "{} KiB more, and {limit} are allowed", most - before);

    // Finally some of them read. The others disconnect without blocking anything.
    let mut rng = seeded_rng();
    for number in 0..8 {
        let at = rng.usize(0..unread.len());
        let (history, closed) =
            read_and_resume(process.address, unread.swap_remove(at), head).await;
        assert_eq!(check_stream(&history, EventCoverage::All), []);
        let first = stream_check::entries(&history)[0].revision;
        let due: Vec<_> = log.iter().filter(|entry| entry.revision >= first).cloned().collect();
        assert_eq!(check_log(&history, &due), []);
        assert!([1, 1 + i64::try_from(EVENTS_BEFORE).expect("fits")].contains(&first), "{first}");
        println!("reader {number}: {} messages, closed for {closed:?}", history.len());
    }
}

/// Regression: a context of many small lists is thirty times larger as proto messages, and an
/// unread stream buffered dozens of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn unread_messages_are_not_expanded_in_memory() {
    const PENDING: usize = 40;
    const STREAMS: usize = 12;
    let Fixture { server, backend, .. } = Fixture::spawn().await;
    let value = |kind| prost_types::Value { kind: Some(kind) };
    let list = |values| value(Kind::ListValue(prost_types::ListValue { values }));
    let lists = list(vec![list(vec![value(Kind::NumberValue(0.0))]); 13_000]);
    for number in 0..PENDING {
        let fields = [("a".to_owned(), lists.clone())].into();
        let context = Some(prost_types::Struct { fields }.into());
        let ask = request(&format!("w{number}"), "secret_write");
        backend.ask(RequireApprovalRequest { context, ..ask }).await.expect("held");
    }
    let [before, _] = memory(&server);
    let mut unread = Vec::new();
    for start in [WatchStart::Pending, WatchStart::Oldest] {
        for _ in 0..STREAMS / 2 {
            // Only its first message is read.
            let mut stream =
                server.caller("viewer").await.watch(from(start)).await.expect("a stream");
            stream.message().await.expect("a message").expect("no end");
            unread.push(stream);
        }
    }
    // The highest use within some seconds, while the server reads ahead.
    let until = Instant::now() + Duration::from_secs(3);
    let mut most = 0;
    let wait = Wait::until("the sampling ends");
    while Instant::now() < until {
        most = most.max(memory(&server)[0]);
        wait.pause().await;
    }
    let each = (most - before) / STREAMS as i64;
    println!("{each} KiB for each of {STREAMS} that do not read");
    assert!(each < 12 * 1024, "{each} KiB");
}
