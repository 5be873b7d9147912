//! Measures the feed's latency and throughput, and the cost of a subscriber. `make bench` runs it.
//! Compare only figures of one run.
//!
//! The server is a process of its own, the subscribers are in this one and share its cores with it.

#![allow(clippy::unwrap_used)]

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use approval_client::proto::{WatchStart, watch_approvals_response::Message};
use futures_util::{StreamExt, future::join_all, pin_mut};
use tokio::{sync::Barrier, task::JoinHandle};

#[path = "../bench/mod.rs"]
mod bench;
mod platform;

use bench::{Bench, Caller, percentile};

const STREAMS_PER_CONNECTION: usize = 100;

/// Events of which the delay is measured, one after the other.
const EVENTS: usize = 200;

const FLOOD_EVENTS: usize = 2_000;

/// Events that a subscriber receives if it starts at the oldest.
const CATCH_UP_EVENTS: usize = 200_000;

fn main() {
    // Otherwise the bench would wait forever for a failed subscriber.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(1);
    }));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        for streams in [2_000, 10_000] {
            if bench::is_selected(&streams.to_string()) {
                platform::compare(streams).await;
            }
        }
        let bench = Bench::start().await;
        if bench::is_selected("delay") {
            for subscribers in [1, 100, 1_000] {
                delay(&bench, subscribers).await;
            }
        }
        if bench::is_selected("catch-up") {
            catch_up(&bench).await;
        }
    });
}

/// Connections enough for so many streams.
async fn connections(bench: &Bench, streams: usize) -> Vec<Caller> {
    join_all((0..streams.div_ceil(STREAMS_PER_CONNECTION)).map(|_| bench.caller("viewer"))).await
}

/// Measures the delay from an event's timestamp, which is read before its commit, to its delivery.
/// Then measures a burst.
async fn delay(bench: &Bench, subscribers: usize) {
    let namespace = format!("delay-{subscribers}");
    let callers = connections(bench, subscribers).await;
    let ready = Arc::new(Barrier::new(subscribers + 1));
    let watching: Vec<JoinHandle<(Vec<Duration>, Instant)>> = (0..subscribers)
        .map(|number| {
            let caller = callers[number / STREAMS_PER_CONNECTION].clone();
            let namespace = namespace.clone();
            tokio::spawn(follow(caller, namespace, ready.clone()))
        })
        .collect();
    ready.wait().await;
    let backend = bench.caller("backend").await;
    for number in 0..EVENTS {
        backend.require(&namespace, &format!("w{number}")).await;
    }
    // Wait until all subscribers have received these.
    ready.wait().await;
    let began = Instant::now();
    let writing = futures_util::stream::iter(0..FLOOD_EVENTS)
        .map(|number| backend.require(&namespace, Box::leak(format!("f{number}").into_boxed_str())))
        .buffer_unordered(64);
    pin_mut!(writing);
    while writing.next().await.is_some() {}
    let written = began.elapsed();
    let mut delays = Vec::new();
    let mut last = began;
    for watcher in watching {
        let (own, end) = watcher.await.unwrap();
        delays.extend(own);
        last = last.max(end);
    }
    let delivered = (FLOOD_EVENTS * subscribers) as f64 / (last - began).as_secs_f64();
    println!(
        "{subscribers} subscribers: delay p50 {:.1?}, p99 {:.1?}; a flood of {FLOOD_EVENTS} events written in {written:.1?}: \
         {delivered:.0} events/s delivered in all",
        percentile(&mut delays, 50),
        percentile(&mut delays, 99),
    );
}

/// The delays of the first events, and when the last event of the flood arrived.
async fn follow(
    caller: Caller,
    namespace: String,
    ready: Arc<Barrier>,
) -> (Vec<Duration>, Instant) {
    let mut stream = caller.watch(&namespace, WatchStart::Unspecified).await;
    stream.message().await.unwrap().unwrap();
    ready.wait().await;
    let mut delays = Vec::with_capacity(EVENTS);
    let mut seen = 0;
    while seen < EVENTS + FLOOD_EVENTS {
        let response = stream.message().await.unwrap().unwrap();
        let Some(Message::Event(event)) = response.message else { continue };
        seen += 1;
        if seen <= EVENTS {
            let time = SystemTime::try_from(event.time.unwrap()).unwrap();
            delays.push(time.elapsed().unwrap_or_default());
        }
        if seen == EVENTS {
            ready.wait().await;
        }
    }
    (delays, Instant::now())
}

/// Compares a stream from the oldest event to the newest with reading the same rows with COPY.
async fn catch_up(bench: &Bench) {
    let namespace = "catch-up";
    bench.fill_log(namespace, CATCH_UP_EVENTS).await;
    let began = Instant::now();
    let bytes = bench.copy_log(namespace).await;
    let copied = began.elapsed();
    let viewer = bench.caller("viewer").await;
    let began = Instant::now();
    let mut stream = viewer.watch(namespace, WatchStart::Oldest).await;
    let mut seen = 0;
    while seen < CATCH_UP_EVENTS {
        let response = stream.message().await.unwrap().unwrap();
        seen += usize::from(matches!(response.message, Some(Message::Event(_))));
    }
    let caught_up = began.elapsed();
    println!(
        "catch-up of {CATCH_UP_EVENTS} events: {:.0} events/s; COPY of the same rows ({} MiB): {:.0} events/s",
        CATCH_UP_EVENTS as f64 / caught_up.as_secs_f64(),
        bytes / (1024 * 1024),
        CATCH_UP_EVENTS as f64 / copied.as_secs_f64(),
    );
}
