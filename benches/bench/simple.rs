//! The simple gate: the code inside a backend that this product replaces. Each statement is a
//! transaction of its own.

use std::sync::Arc;

use sha2::{Digest, Sha256};
use tokio::sync::Mutex;
use tokio_postgres::{Client, Statement};
use uuid::Uuid;

use super::{
    Bench,
    measure::{Figures, measure},
    place::{Operation, Place},
};

const CONSUME: &str = "UPDATE simple.approvals SET status = 'consumed', consumed_at = now()
WHERE id = (SELECT a.id FROM simple.approvals AS a
    WHERE a.workspace_id = $1 AND a.action = $2 AND a.context_hash = $3 AND a.status = 'approved'
    LIMIT 1 FOR UPDATE SKIP LOCKED)
RETURNING id";

const REQUEST: &str =
    "INSERT INTO simple.approvals (workspace_id, action, context_hash, requested_by, reason)
VALUES ($1, $2, $3, 'backend', 'nobody has used it since May') ON CONFLICT DO NOTHING RETURNING id";

const EVENT: &str =
    "INSERT INTO simple.events (workspace_id, approval_id, type) VALUES ($1, $2, $3)";

const PARENT: &str = "SELECT w.parent_id FROM simple.workspaces AS w WHERE w.id = $1";

const APPROVE: &str = "UPDATE simple.approvals SET status = 'approved', approved_at = now()
WHERE id = $1 AND status = 'pending'";

const ACTION: &str = "delete_workspace";

fn hash(operation: &Operation) -> String {
    hex::encode(Sha256::digest(format!("{} {}", operation.namespace, operation.context)))
}

/// A caller of the gate. Several share a connection, one at a time.
#[derive(Clone)]
pub struct Simple(Arc<Mutex<Connection>>);

struct Connection {
    client: Client,
    consume: Statement,
    request: Statement,
    event: Statement,
    parent: Statement,
    approve: Statement,
}

impl Connection {
    async fn new(bench: &Bench) -> Self {
        let client = bench.connect().await;
        let prepare = async |statement| client.prepare(statement).await.unwrap();
        let consume = prepare(CONSUME).await;
        let request = prepare(REQUEST).await;
        let event = prepare(EVENT).await;
        let parent = prepare(PARENT).await;
        let approve = prepare(APPROVE).await;
        Self { client, consume, request, event, parent, approve }
    }

    async fn request(&self, workspace: &str, hash: &str) -> Uuid {
        let requested = self.client.query_one(&self.request, &[&workspace, &ACTION, &hash]).await;
        requested.unwrap().get(0)
    }

    async fn append_event(&self, workspace: &str, approval: Uuid, kind: &str) {
        let inserted = self.client.execute(&self.event, &[&workspace, &approval, &kind]).await;
        inserted.unwrap();
    }
}

impl Simple {
    /// Creates `callers` callers, which share `connections` connections.
    pub async fn callers(bench: &Bench, callers: usize, connections: usize) -> Vec<Self> {
        let mut open = Vec::new();
        for _ in 0..connections.min(callers) {
            open.push(Arc::new(Mutex::new(Connection::new(bench).await)));
        }
        (0..callers).map(|number| Self(open[number % open.len()].clone())).collect()
    }

    /// Consumes an approval. Otherwise leaves a pending one, and returns its id.
    pub async fn ask(&self, operation: &Operation) -> Option<Uuid> {
        let on = self.0.lock().await;
        let hash = hash(operation);
        let workspace = operation.workspace.as_str();
        let consumed = on.client.query(&on.consume, &[&workspace, &ACTION, &hash]).await;
        if let Some(row) = consumed.unwrap().first() {
            on.append_event(workspace, row.get(0), "consumed").await;
            return None;
        }
        let id = on.request(workspace, &hash).await;
        on.append_event(workspace, id, "requested").await;
        let parent = on.client.query_one(&on.parent, &[&workspace]).await;
        let parent: Option<String> = parent.unwrap().get(0);
        if let Some(parent) = parent {
            on.append_event(&parent, id, "escalated").await;
        }
        Some(id)
    }

    pub async fn approve(&self, workspace: &str, id: Uuid) {
        let on = self.0.lock().await;
        let approved = on.client.execute(&on.approve, &[&id]).await;
        assert_eq!(approved.unwrap(), 1);
        on.append_event(workspace, id, "approved").await;
    }
}

/// One row, and nothing else.
pub async fn insert(bench: &Bench, what: &str) -> Figures {
    let place = Place::new(bench, what, 1, 1).await;
    measure(what, Simple::callers(bench, 1, 1).await, usize::MAX, move |caller, number| {
        let operation = place.operation(number);
        async move {
            let on = caller.0.lock().await;
            on.request(&operation.workspace, &hash(&operation)).await;
        }
    })
    .await
}

/// A new operation, held.
pub async fn create(bench: &Bench, what: &str, count: usize, connections: usize) -> Figures {
    let place = Place::new(bench, what, count, 1).await;
    let callers = Simple::callers(bench, count, connections).await;
    measure(what, callers, usize::MAX, move |caller, number| {
        let operation = place.operation(number);
        async move { assert!(caller.ask(&operation).await.is_some(), "pending") }
    })
    .await
}

/// A new operation, approved and let through.
pub async fn cycle(bench: &Bench, what: &str, count: usize, connections: usize) -> Figures {
    let place = Place::new(bench, what, count, 1).await;
    let callers = Simple::callers(bench, count, connections).await;
    measure(what, callers, usize::MAX, move |caller, number| {
        let operation = place.operation(number);
        async move {
            let asked = caller.ask(&operation).await.unwrap();
            caller.approve(&operation.workspace, asked).await;
            assert!(caller.ask(&operation).await.is_none(), "consumed");
        }
    })
    .await
}
