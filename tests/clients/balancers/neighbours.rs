//! What one client does behind a balancer must not fail the calls and streams of another.

use std::time::Duration;

use approval_client::proto::{WatchApprovalsRequest, WatchApprovalsResponse, WatchStart};
use futures_util::{StreamExt, future::join_all, stream};
use nix::sys::signal::Signal;
use test_support::{
    database::Database,
    harness::{Caller, assert_error, request},
    poll::until_some,
    requests::large_request,
    server::Process,
    watch,
};
use tokio::time::timeout;
use tonic::{Code, Request, Status, Streaming};

use super::deployment::{Balancer, CHART_MEMORY_MIB, Servers};

type Events = Streaming<WatchApprovalsResponse>;

/// Fewer than the 250 that Caddy allows.
const STREAMS_PER_CONNECTION: usize = 100;

/// One server with the chart's memory, so that all clients meet on the balancer's connections.
struct Site {
    balancer: Balancer,
    server: Process,
    _database: Database,
}

impl Site {
    async fn start(balancer: &'static str) -> Self {
        let database = Database::new().await;
        let servers = Servers::new(&database.url).await;
        let server = servers.builder(0).max_memory_mib(CHART_MEMORY_MIB).spawn().await;
        let balancer = Balancer::start(balancer, &servers, &[server.address]).await;
        Self { balancer, server, _database: database }
    }

    /// An approver's stream in another namespace, which ends if its connection to the server does.
    async fn neighbour(&self) -> Events {
        subscribe(&self.balancer.caller("alice").await, "acme").await.unwrap()
    }

    async fn assert_is_served(&self, neighbour: &mut Events) {
        let backend = self.balancer.caller("backend-2").await.in_namespace("acme");
        let call = backend.require_pending(request("w1", "delete_workspace"));
        timeout(Duration::from_secs(30), call).await.expect("the call should get a response");

        while watch::event(&watch::next(neighbour).await).is_none() {}
    }
}

async fn subscribe(caller: &Caller, namespace: &str) -> Result<Events, Status> {
    let request = WatchApprovalsRequest { namespace: namespace.to_owned(), ..Default::default() };
    let mut events = caller.watch(request).await?;
    events.message().await?;
    Ok(events)
}

async fn viewer_gets_its_streams_and_others_are_served(balancer: &'static str, limit: usize) {
    let site = Site::start(balancer).await;
    let mut streams = Vec::new();
    while streams.len() < limit {
        let viewer = site.balancer.caller("viewer").await;
        let count = STREAMS_PER_CONNECTION.min(limit - streams.len());
        // A balancer may fail a stream that races with the server's GOAWAY.
        let open = || until_some("a stream opens", async || subscribe(&viewer, "").await.ok());
        streams.extend(join_all((0..count).map(|_| open())).await);
    }

    let one_more = subscribe(&site.balancer.caller("viewer").await, "").await;
    assert_error(one_more, Code::Unavailable, "OVERLOADED");

    site.assert_is_served(&mut site.neighbour().await).await;
    site.balancer.caller("alice").await.stop("w1", "").await.unwrap();
}

/// The server is frozen, so it finds the calls already cancelled, as a busy server does.
async fn cancelled_calls_end_no_other_stream(balancer: &'static str) {
    let site = Site::start(balancer).await;
    let mut neighbour = site.neighbour().await;
    let backend = site.balancer.caller("backend").await;

    site.server.signal(Signal::SIGSTOP);
    for _ in 0..3 {
        let call = || backend.ask(request("w1", "delete_workspace"));
        join_all((0..50).map(|_| timeout(Duration::from_millis(300), call()))).await;
    }
    site.server.signal(Signal::SIGCONT);

    site.assert_is_served(&mut neighbour).await;
}

async fn large_headers_end_no_other_stream(balancer: &'static str) {
    let site = Site::start(balancer).await;
    let mut neighbour = site.neighbour().await;
    let mut call = Request::new(request("w1", "delete_workspace"));
    call.metadata_mut().append("cookie", "X".repeat(17_000).parse().unwrap());
    call.metadata_mut().append("baggage", "X".repeat(40_000).parse().unwrap());

    site.balancer.caller("backend").await.approvals.require_approval(call).await.unwrap_err();

    site.assert_is_served(&mut neighbour).await;
}

/// Envoy buffers 16 MiB for each subscriber before it stops reading from the server.
async fn stalled_subscribers_block_no_other_call(balancer: &'static str) {
    let site = Site::start(balancer).await;
    let mut neighbour = site.neighbour().await;
    let backend = site.balancer.caller("backend").await;
    let backlog = stream::iter(0..500).for_each_concurrent(8, async |number| {
        backend.require_pending(large_request(&format!("w{number}"), "secret_write", 60_000)).await;
    });
    backlog.await;

    let mut stalled = Vec::new();
    for _ in 0..6 {
        let viewer = site.balancer.caller("viewer").await;
        stalled.push(viewer.watch(watch::from(WatchStart::Oldest)).await.unwrap());
    }

    // By the time this subscriber has the backlog, the server has sent the others all it can.
    watch::events(&site.balancer.caller("bob").await, watch::from(WatchStart::Oldest), 500).await;
    site.assert_is_served(&mut neighbour).await;
}

/// Makes a module with one test for each balancer. Further arguments follow its name.
macro_rules! behind {
    ($scene:ident: $($balancer:ident $(($argument:expr))?),+) => {
        mod $scene {$(
            #[tokio::test]
            #[ignore = "needs nginx, Caddy or Envoy"]
            async fn $balancer() {
                super::$scene(stringify!($balancer) $(, $argument)?).await;
            }
        )+}
    };
}

// nginx needs a connection for each stream, so the limit on connections applies first.
behind!(viewer_gets_its_streams_and_others_are_served: nginx(615), caddy(1_638), envoy(1_638));
// In the other scenes, nginx's clients share nothing.
behind!(cancelled_calls_end_no_other_stream: caddy, envoy);
behind!(large_headers_end_no_other_stream: caddy, envoy);
behind!(stalled_subscribers_block_no_other_call: caddy, envoy);
