//! Every limit that refuses has its name in the error, the metric and the log.

use std::{iter, time::Duration};

use approval_engine::auth::permissions::Rpc;
use approval_limits::{Limit, Permit, Share};
use approval_service::transport::limits::Limits;
use reqwest::StatusCode;
use test_support::{
    fixture::Fixture,
    refusals::{assert_refusal_is_named, message_of},
    server::LIMITS,
    site::Site,
};
use tonic::{Request, client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;

use super::{AliceTurns, calls::Padded};

const HEALTH_WATCH: &str = "/grpc.health.v1.Health/Watch";
const REFLECTION: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";

/// Streams get half of this, and one principal's filters a quarter.
const MEMORY_BYTES: usize = 400_000;

/// A queued call is refused after three quarters of this.
const DEADLINE: Duration = Duration::from_secs(1);

/// What Alice sends to meet a limit.
#[derive(Clone, Copy)]
enum Probe {
    /// A path, and the size of the request.
    Call(&'static str, usize),
    Page(&'static str),
}

fn probe_for(limit: Limit) -> Probe {
    let list = Rpc::ListApprovals.path();
    let watch = Rpc::WatchApprovals.path();
    match limit {
        Limit::Calls | Limit::QueuedReads | Limit::Reads => Probe::Call(list, 0),
        Limit::Memory => Probe::Call(list, MEMORY_BYTES + 50_000),
        Limit::HealthWatches => Probe::Call(HEALTH_WATCH, 0),
        Limit::ReflectionCalls => Probe::Call(REFLECTION, 0),
        Limit::Streams | Limit::StreamConnections | Limit::StreamStarts => Probe::Call(watch, 0),
        Limit::StreamMemory => Probe::Call(watch, MEMORY_BYTES / 2 + 50_000),
        Limit::FilterMemory => Probe::Call(watch, MEMORY_BYTES / 4 + 50_000),
        Limit::LargeRequests => Probe::Call(Rpc::RequireApproval.path(), 10_000),
        Limit::PageRequests => Probe::Page("/"),
        Limit::PageStreams => Probe::Page("/changes"),
        Limit::Exports => Probe::Page("/history.csv"),
        _ => panic!("{limit:?} can refuse, so it needs a probe"),
    }
}

fn take_all(share: &Share) -> Vec<Permit> {
    iter::from_fn(|| share.try_acquire().ok()).collect()
}

/// Takes the permits that Alice's next call needs.
async fn fill(turns: &AliceTurns, limit: Limit) -> Vec<Permit> {
    match limit {
        // The probe's own size exceeds these.
        Limit::Memory | Limit::StreamMemory | Limit::FilterMemory => Vec::new(),
        Limit::HealthWatches | Limit::ReflectionCalls => take_all(&turns.0.limiter().total(limit)),
        Limit::Reads | Limit::LargeRequests | Limit::StreamStarts => turns.hold(&[limit]).await,
        Limit::QueuedReads => {
            let mut held = turns.hold(&[Limit::Reads]).await;
            held.extend(take_all(&turns.queue(limit)));
            held
        }
        _ => take_all(&turns.queue(limit)),
    }
}

/// Returns the message if the limit refuses the probe.
async fn send(fixture: &Fixture, site: &Site, limit: Limit) -> Option<String> {
    let (path, bytes) = match probe_for(limit) {
        Probe::Call(path, bytes) => (path, bytes),
        Probe::Page(path) => {
            let page = site.send("alice", path, None).await;
            if page.status() != StatusCode::TOO_MANY_REQUESTS {
                return None;
            }
            return Some(page.text().await.unwrap());
        }
    };

    // A new connection, which has no permit for streams yet.
    let endpoint = Endpoint::from_shared(format!("http://{}", fixture.server.address)).unwrap();
    let mut grpc = Grpc::new(endpoint.connect().await.unwrap());
    grpc.ready().await.unwrap();

    let mut request = Request::new(Padded { padding: "x".repeat(bytes) });
    request.metadata_mut().insert("authorization", "Bearer alice-token-for-tests".parse().unwrap());
    request.set_timeout(DEADLINE);
    let codec = ProstCodec::<Padded, ()>::default();
    let status = grpc.server_streaming(request, path.parse().unwrap(), codec).await.err()?;
    message_of(limit, &status)
}

#[tokio::test]
async fn every_refusal_names_its_limit_in_the_error_the_metric_and_the_log() {
    let (fixture, turns) = super::start_with(Limits { memory: MEMORY_BYTES, ..LIMITS }).await;
    let site = Site::of(&fixture).await;

    for &limit in Limit::ALL {
        // `loop_of_stops_and_resumes_cannot_outrun_the_sweeps` reaches the limit on resumed stops.
        // `press_beyond_the_limit_is_counted_and_logged` reaches the one on presses.
        if !limit.can_refuse() || matches!(limit, Limit::ResumedStops | Limit::SlackPresses) {
            continue;
        }

        let is_anonymous = matches!(limit, Limit::HealthWatches | Limit::ReflectionCalls);
        let subject = if is_anonymous { None } else { Some("alice") };
        assert_refusal_is_named(limit, subject, async || {
            let _held = fill(&turns, limit).await;
            send(&fixture, &site, limit).await
        })
        .await;
    }
}
