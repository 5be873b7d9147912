//! No approver can block another's stop, or exhaust a server with stops.

use approval_client::proto::{self, StopRequest};
use test_support::{database::Database, harness::Caller};
use tonic::Status;

mod limit;
mod past;
mod queue;
mod reads;
mod reasons;

/// Stops in the default namespace, with the longest reasons: 8,000 bytes each. Each names a
/// requester that no test uses, from `agent-1` onwards.
struct StoredStops<'a> {
    count: usize,
    /// The subject that has created them.
    by: &'a str,
    workspace: &'a str,
    is_resumed: bool,
    is_swept: bool,
}

impl<'a> StoredStops<'a> {
    fn active(count: usize, by: &'a str, workspace: &'a str) -> Self {
        Self { count, by, workspace, is_resumed: false, is_swept: true }
    }

    fn resumed(count: usize, by: &'a str, workspace: &'a str) -> Self {
        Self { is_resumed: true, ..Self::active(count, by, workspace) }
    }

    /// Bypasses the triggers, so a server that has already seen another stop doesn't cache these.
    async fn insert(self, database: &Database) {
        let Self { count, by, workspace, is_resumed, is_swept } = self;
        let insert = format!(
            "SET session_replication_role = replica;
            INSERT INTO approval_authority.stops (namespace, id, workspace_id, requester, aliases,
                reason, stopped_by, stop_time, resume_time, is_swept)
            SELECT 'default', gen_random_uuid(), '{workspace}', 'agent-' || n, '{{}}',
                repeat('🛑', 2000), 'tokens:{by}', clock_timestamp(),
                CASE WHEN {is_resumed} THEN clock_timestamp() END, {is_swept}
            FROM generate_series(1, {count}) AS n"
        );
        database.execute(&insert).await;
    }
}

/// Keeps the caller's server from caching the [`StoredStops`] that are inserted afterwards.
async fn stop_another_namespace(approver: &Caller) {
    approver.in_namespace("elsewhere").stop("", "").await.unwrap();
}

/// Stops everybody in a workspace.
async fn stop_with_reason(
    approver: &Caller,
    workspace: &str,
    reason: &str,
) -> Result<proto::Stop, Status> {
    let request = StopRequest {
        workspace_id: workspace.to_owned(),
        reason: reason.to_owned(),
        ..Default::default()
    };
    Ok(approver.approvals.clone().stop(request).await?.into_inner().stop.unwrap())
}
