//! A backend has a stream for each team. They share the reads of their ancestors.

use futures_util::future::try_join_all;
use test_support::{
    fixture::Fixture,
    relay::Relay,
    server::{ServerBuilder, TestServer},
    watch,
};

use super::{Stream, next_event, subtree};

const STREAMS: usize = 800;

/// One read serves up to 128 streams. A read for each stream would take ten times as many.
const MAX_SHARED_READS: usize = STREAMS / 10;

/// Idle streams for the teams below `org`. They have their own server, so that the relay sees only
/// their statements and the feed's.
struct IdleStreams {
    fixture: Fixture,
    relay: Relay,
    streams: Vec<Stream>,
    /// A stream of all events, on the same server.
    observer: Stream,
    _server: TestServer,
}

impl IdleStreams {
    async fn open() -> Self {
        let fixture = Fixture::new().await;
        for id in ["org", "left", "right", "unrelated"] {
            fixture.admin.put_workspace(id, "").await.unwrap();
        }
        let add_teams = format!(
            "INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
            SELECT 'default', 'team-' || n, 'org', '' FROM generate_series(1, {STREAMS}) AS n"
        );
        fixture.database.execute(&add_teams).await;

        let relay = Relay::to_database(&fixture.database.url).await;
        let server = ServerBuilder::new(&relay.url).start().await;
        let viewer = server.caller("viewer").await;
        let mut streams = Vec::new();
        for first in (1..=STREAMS).step_by(50) {
            let starts = (first..first + 50).map(|n| viewer.watch(subtree(&format!("team-{n}"))));
            streams.extend(try_join_all(starts).await.unwrap());
        }
        let mut observer = viewer.watch(Default::default()).await.unwrap();
        watch::next(&mut observer).await;
        Self { fixture, relay, streams, observer, _server: server }
    }

    /// Asserts that the next event of every team's stream is about this workspace.
    async fn expect_event_of(&mut self, workspace: &str) {
        for stream in &mut self.streams {
            assert_eq!(next_event(stream).await.workspace_id, workspace);
        }
    }
}

#[tokio::test]
async fn streams_share_the_reads_that_a_stop_causes() {
    let mut idle = IdleStreams::open().await;

    idle.fixture.alice.stop("unrelated", "").await.unwrap();
    idle.fixture.alice.stop("", "sam").await.unwrap();
    idle.expect_event_of("").await;

    let reads = idle.relay.runs_of("paths");
    assert!(reads <= MAX_SHARED_READS, "{reads}");
}

#[tokio::test]
async fn burst_of_unrelated_moves_makes_no_stream_read_its_ancestors_again() {
    const MOVES: usize = 20;
    let mut idle = IdleStreams::open().await;
    idle.fixture.alice.stop("org", "sam").await.unwrap();
    idle.expect_event_of("org").await;
    next_event(&mut idle.observer).await;
    let reads_before = idle.relay.runs_of("paths");

    for parent in ["left", "right"].repeat(MOVES / 2) {
        idle.fixture.admin.put_workspace("unrelated", parent).await.unwrap();
        next_event(&mut idle.observer).await;
    }
    idle.fixture.alice.stop("", "sam").await.unwrap();
    idle.expect_event_of("").await;

    // The feed reads the path of each event. The streams would need seven more reads for each.
    let reads = idle.relay.runs_of("paths") - reads_before;
    assert!(reads <= 2 * MOVES, "{reads}");
}
