//! The guarantees while workspaces are moved, deleted and revived.

use approval_client::proto::{
    self, CancellationCause, EventType, RequireApprovalRequest, WatchStart, event::Subject,
};
use test_support::{
    database::Database,
    fixture::Fixture,
    harness::{Caller, TestServer, assert_error, binding, request},
    requests::with_key,
    server::policy_text,
    watch::{self, next_event},
};
use tonic::{Code, Status};

mod batching;
mod concurrent_reads;
mod deleting;
mod large_subtrees;
mod mirroring;
mod moving;
mod shared_reads;
mod stops;
mod tags;

const LOCK_LOG: &str = "SELECT namespace FROM approval_authority.log_locks FOR UPDATE";

const DELETE: &str = "delete_workspace";

/// A deployment needs one approver below `tree`, and two elsewhere. Refunds have a budget. The
/// other actions depend on tags.
const ACTIONS: &str = r#"
[actions.deploy]
approvals_required = 2
[[actions.deploy.cases]]
when = "'tree' in path"
approvals_required = 1

[[actions.archive.refuse]]
when = "'frozen' in tags"
reason = "it is frozen"

[actions.transfer]
approvals_required = 2
[[actions.transfer.cases]]
when = "'single-user' in tags"
approvals_required = 1
self_approval = true

[[actions.refund.cases]]
when = "true"
allow = true
budget = { name = "refunds", max_calls = 100, window = "1h" }
"#;

/// root > tree > w1, and root > other. Carol is an admin of `root`, and Bob of `w1`, `other` and
/// the unregistered `new`.
struct Tenant {
    database: Database,
    server: TestServer,
    admin: Caller,
    backend: Caller,
    /// An approver of `tree` only.
    lead: Caller,
    /// An approver everywhere.
    alice: Caller,
}

impl Tenant {
    async fn new() -> Self {
        let policy = policy_text()
            + ACTIONS
            + &binding("viewer", "stranger", "workspaces = ['other']")
            + &binding("admin", "bob", "workspaces = ['w1', 'other', 'new']")
            + &binding("admin", "carol", "workspaces = ['root']")
            + &binding("requester", "acme-only", "workspaces = ['tree']");
        let Fixture { database, server, backend, alice, admin, .. } =
            Fixture::with_policy(&policy).await;

        admin.put_tree(&[("root", ""), ("tree", "root"), ("w1", "tree"), ("other", "root")]).await;
        let lead = server.caller("tree-approver").await;
        Self { database, server, admin, backend, lead, alice }
    }

    /// Requests an operation, and has the lead approve it. Returns the approval's id.
    async fn approved(&self, workspace: &str, action: &str) -> String {
        self.backend.obtain_approval(&self.lead, request(workspace, action)).await
    }

    /// Why an approval was cancelled, if it was.
    async fn cause(&self, id: &str) -> Option<CancellationCause> {
        Some(self.alice.get(id).await.unwrap().cancellation?.cause())
    }
}

/// A stream of the events from now on.
async fn new_events(caller: &Caller) -> tonic::Streaming<proto::WatchApprovalsResponse> {
    let mut stream = caller.watch(Default::default()).await.unwrap();
    watch::next(&mut stream).await;
    stream
}

/// A call in w1, with its action as the key.
fn keyed_call(action: &str) -> RequireApprovalRequest {
    with_key(action, request("w1", action))
}

/// Runs a deletion and a budgeted refund in w1. Returns their calls, which are retries from now on.
async fn run_keyed_calls(tenant: &Tenant) -> [RequireApprovalRequest; 2] {
    tenant.approved("w1", DELETE).await;
    tenant.backend.require_approved(keyed_call(DELETE)).await;
    tenant.backend.require_not_gated(keyed_call("refund")).await;
    [keyed_call(DELETE), keyed_call("refund")]
}
