//! Stalled subscribers, which keep their streams open but don't read them.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use approval_client::proto::{RequireApprovalRequest, WatchApprovalsResponse, WatchStart};
use futures_util::future::join_all;
use prost_types::{ListValue, Struct, Value, value::Kind};
use test_support::{
    fixture::Fixture,
    harness::Caller,
    poll::Wait,
    requests::{large_request, write_secret},
    rng::seeded_rng,
    server::Process,
    stream_check::{self, EventCoverage, check_log, check_stream},
    watch::{after, from, next},
};
use tonic::Code;

use super::{Stream, read_up_to};

const STALLED_SUBSCRIBERS: i64 = 200;

/// The log's last revision when the subscribers connect, and at the end.
const FIRST_HEAD: i64 = 480;
const FINAL_HEAD: i64 = 2_080;

const WRITERS: usize = 16;
const CONTEXT_BYTES: usize = 4_000;

/// The memory for each stalled subscriber: a message, HTTP/2's window and the connection.
const SUBSCRIBER_KIB: i64 = 512;

/// The memory for all other work, such as the tail of the log and other calls.
const OTHER_KIB: i64 = 64 * 1024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn stalled_subscribers_take_little_memory_and_nobody_loses_an_event() {
    let Fixture { database, server, backend, alice, .. } = Fixture::spawn().await;
    write_events(&backend, 0..FIRST_HEAD).await;
    let kib_before = server.resident_kib();

    // Half of the stalled subscribers start at the oldest event, and half at the newest.
    let stalled = (0..STALLED_SUBSCRIBERS).map(async |number: i64| {
        let start = if number % 2 == 0 { WatchStart::Oldest } else { WatchStart::Unspecified };
        let viewer = Caller::with_min_windows(server.address, "viewer").await;
        viewer.watch(from(start)).await.unwrap()
    });
    let mut stalled = join_all(stalled).await;

    // One more subscriber reads while the log grows.
    let active = alice.watch(from(WatchStart::Oldest)).await.unwrap();
    let active = tokio::spawn(read_and_resume(server.caller("viewer").await, active));
    write_events(&backend, FIRST_HEAD..FINAL_HEAD).await;
    let history = active.await.unwrap();

    let added_kib = server.peak_kib() - kib_before;
    assert!(added_kib < STALLED_SUBSCRIBERS * SUBSCRIBER_KIB + OTHER_KIB, "{added_kib} KiB");

    let log = stream_check::log(&database.url).await;
    assert_eq!(check_stream(&history, EventCoverage::All), []);
    assert_eq!(check_log(&history, &log), []);

    // Some of the stalled subscribers finally read, and get every event since their start.
    seeded_rng().shuffle(&mut stalled);
    for stream in stalled.drain(..8) {
        let history = read_and_resume(server.caller("viewer").await, stream).await;

        let first = stream_check::entries(&history)[0].revision;
        assert!([1, FIRST_HEAD + 1].contains(&first), "it starts at {first}");
        let expected: Vec<_> = log.iter().filter(|it| it.revision >= first).cloned().collect();
        assert_eq!(check_stream(&history, EventCoverage::All), []);
        assert_eq!(check_log(&history, &expected), []);
    }
}

/// Writes one event for each number.
async fn write_events(backend: &Caller, numbers: Range<i64>) {
    let numbers: Vec<i64> = numbers.collect();
    let writers = numbers.chunks(numbers.len() / WRITERS).map(|numbers| async move {
        for number in numbers {
            let call = large_request(&format!("w{number}"), "secret_write", CONTEXT_BYTES);
            backend.require_pending(call).await;
        }
    });
    join_all(writers).await;
}

/// Reads a stream up to [`FINAL_HEAD`], and resumes it whenever the server closes it. The server
/// may fail only with `UNAVAILABLE`, which tells a subscriber to resume.
async fn read_and_resume(viewer: Caller, mut stream: Stream) -> Vec<WatchApprovalsResponse> {
    let mut history = Vec::new();
    while let Err(error) = read_up_to(&mut stream, FINAL_HEAD, &mut history).await {
        assert_eq!(error.code(), Code::Unavailable, "{error:?}");

        let cursor = &history.last().unwrap().cursor;
        stream = loop {
            match viewer.watch(after(cursor)).await {
                Ok(stream) => break stream,
                Err(error) => assert_eq!(error.code(), Code::Unavailable, "{error:?}"),
            }
        };
    }
    history
}

/// Regression: a context of many small lists is thirty times larger as proto messages, and a
/// stalled stream buffered dozens of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn unread_messages_are_not_expanded_in_memory() {
    const STREAMS: usize = 12;
    let Fixture { server, backend, .. } = Fixture::spawn().await;
    let lists = list(vec![list(vec![Value { kind: Some(Kind::NumberValue(0.0)) }]); 13_000]);
    for number in 0..40 {
        let context = Some(Struct { fields: [("a".to_owned(), lists.clone())].into() }.into());
        let call = RequireApprovalRequest { context, ..write_secret(&format!("w{number}")) };
        backend.require_pending(call).await;
    }
    let kib_before = server.resident_kib();

    // Each subscriber reads only its first message.
    let mut stalled = Vec::new();
    for start in [WatchStart::Pending, WatchStart::Oldest] {
        for _ in 0..STREAMS / 2 {
            let mut stream = server.caller("viewer").await.watch(from(start)).await.unwrap();
            next(&mut stream).await;
            stalled.push(stream);
        }
    }

    let kib_per_stream = (max_resident_kib(&server).await - kib_before) / STREAMS as i64;
    assert!(kib_per_stream < 12 * 1024, "{kib_per_stream} KiB");
}

fn list(values: Vec<Value>) -> Value {
    Value { kind: Some(Kind::ListValue(ListValue { values })) }
}

/// Samples a server's memory for three seconds, in which it reads ahead for its streams.
async fn max_resident_kib(server: &Process) -> i64 {
    let end = Instant::now() + Duration::from_secs(3);
    let wait = Wait::until("the sampling ends");

    let mut max_kib = 0;
    while Instant::now() < end {
        max_kib = max_kib.max(server.resident_kib());
        wait.pause().await;
    }
    max_kib
}
