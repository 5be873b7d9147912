//! Ten thousand events through two servers, while servers and the receiver are killed: none is
//! lost, and each approval's are in order.

use std::{
    collections::{BTreeMap, HashSet},
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use approval_api::{digest::Context, names::WorkspaceId};
use approval_core::approval::{
    Decision, Operation,
    gate::{GateOutcome, Require},
};
use futures_util::future::join_all;
use nix::sys::signal::Signal;
use test_support::{
    harness::{Caller, id, request},
    notify::{Endpoint, KEYS, until_followed},
    receiver::Receiver,
    server::Process,
    service::{Service, call, principal},
};
use tokio_util::task::AbortOnDropHandle;

use super::check_signature;

const EVENTS: i64 = 4_000;

/// In-process writers, which produce most of the events.
const WRITERS: usize = 64;

/// Callers at each server, whose calls its death interrupts.
const CALLERS: usize = 4;

/// The number of server kills. The receiver is killed in between.
const KILLS: usize = 4;

/// The time between two kills.
const KILL_INTERVAL: Duration = Duration::from_secs(5);

/// Without a loss, the test takes less than a minute, unless the machine is busy.
const TEST_TIMEOUT: Duration = Duration::from_secs(600);

const COUNT_EVENTS: &str = "SELECT count(*) FROM approval_authority.events";

/// Requests, approves and consumes, until it has written its share of the events.
async fn write(service: Arc<Service>, call: Require, writer: usize) {
    for number in 0..=EVENTS as usize / WRITERS / 3 {
        let workspace = WorkspaceId::parse(format!("writer-{writer}-{number}")).unwrap();
        let action = call.operation.action.clone();
        let context = Context::from_canonical("{}");
        let operation = Operation::new(workspace, action, context, principal("backend"), None);
        let call = Require { operation, ..call.clone() };
        let Ok(GateOutcome::Pending { approval: held, .. }) = service.require(call.clone()).await
        else {
            panic!("not held")
        };
        service.decide(held.id(), Decision::Approve).await.unwrap();
        let outcome = service.require(call).await.unwrap();
        assert!(matches!(outcome, GateOutcome::Approved { .. }), "{outcome:?}");
    }
}

/// The same through a server, until it is killed.
async fn ask(server: SocketAddr, name: String) {
    let backend = Caller::lazy(server, "backend");
    let alice = Caller::lazy(server, "alice");
    for number in 0.. {
        let operation = || request(&format!("{name}-{number}"), "delete_workspace");
        let Ok(held) = backend.ask(operation()).await else { return };
        if alice.decide(&id(&held), approval_client::proto::Decision::Approve).await.is_err()
            || backend.ask(operation()).await.is_err()
        {
            return;
        }
    }
}

fn together(
    work: impl Iterator<Item: Future<Output = ()> + Send + 'static>,
) -> AbortOnDropHandle<()> {
    let work = join_all(work);
    AbortOnDropHandle::new(tokio::spawn(async move {
        work.await;
    }))
}

/// A server that notifies, and its callers.
async fn busy(endpoint: &Endpoint, url: &str, name: &str) -> (Process, AbortOnDropHandle<()>) {
    let server = endpoint.server(url).await;
    let address = server.address;
    let callers = (0..CALLERS).map(|caller| ask(address, format!("{name}-{caller}")));
    let calling = together(callers);
    (server, calling)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn crashes_neither_lose_nor_reorder_events() {
    let service = Arc::new(Service::new().await);
    let database = &service.database;
    let began = Instant::now();
    let mut receiver = Receiver::new().await;
    let endpoint = Endpoint::audit(&receiver);
    let mut servers = vec![busy(&endpoint, &database.url, "first").await];
    until_followed(database, "audit").await;
    servers.push(busy(&endpoint, &database.url, "second").await);
    let writers = (0..WRITERS).map(|writer| write(service.clone(), call(), writer));
    let writing = together(writers);
    let mut deaths = 0;
    while database.count(COUNT_EVENTS).await < EVENTS || deaths < KILLS {
        tokio::time::sleep(KILL_INTERVAL).await;
        if deaths == KILLS {
            continue;
        }
        deaths += 1;
        if deaths % 2 == 0 {
            receiver.kill();
            receiver.start().await;
        } else {
            let (server, _) = servers.remove(0);
            server.signal(Signal::SIGKILL);
            servers.push(busy(&endpoint, &database.url, &format!("after-{deaths}")).await);
        }
    }
    drop(writing);
    servers.iter().for_each(|(_, calling)| calling.abort());
    let events = database.count(COUNT_EVENTS).await;
    let written = began.elapsed();

    let mut known = HashSet::new();
    let mut repeated = 0;
    let mut versions: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    // Events of calls that were aborted can still come.
    while (known.len() as i64) < database.count(COUNT_EVENTS).await {
        assert!(
            began.elapsed() < TEST_TIMEOUT,
            "{} of {events} events were delivered",
            known.len()
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
        for received in receiver.received() {
            check_signature(&received, KEYS[known.len() % 2]);
            if !known.insert(received.header("webhook-id").to_owned()) {
                repeated += 1;
                continue;
            }
            let approval = &received.json()["approval"];
            let id = approval["id"].as_str().unwrap().to_owned();
            let version = approval["version"].as_i64().unwrap();
            versions.entry(id).or_default().push(version);
        }
    }
    for (id, versions) in &versions {
        let in_order: Vec<i64> = (1..=versions.len() as i64).collect();
        assert_eq!(*versions, in_order, "{id}");
    }
    println!(
        "{events} events written in {written:?}, delivered after {:?}; {deaths} deaths, {repeated} repetitions",
        began.elapsed()
    );
}
