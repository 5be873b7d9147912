//! The results of a run: the content of the database, and statistics.

use std::collections::BTreeMap;

use approval_api::digest::sha256_hex;
use approval_core::approval::{EventKind, OperationResult, State};
use tokio_postgres::{Client, Row};

use super::{
    client::CONTEXTS,
    record::{self, Answer, Ask, Event, History, Operation},
};
use crate::poll::eventually;

/// The events of approvals, numbered as if the log had no others.
const EVENTS: &str = "SELECT revision - others, type, approval_id, version, state, expire_time, result, actor, event_time,
        stale_time IS NOT NULL
    FROM (SELECT e.*, count(*) FILTER (WHERE approval_id IS NULL) OVER (ORDER BY revision) AS others
        FROM approval_authority.events AS e) AS e
    WHERE approval_id IS NOT NULL ORDER BY revision";

const ROWS: &str =
    "SELECT id, workspace_id, action, context, requested_by, on_behalf_of, state, version, result,
    consumed_key, budget_excess IS NOT NULL, approvals_required, self_approval
    FROM approval_authority.approvals";

/// Reads the log and the approvals, once nobody else is connected to the database.
pub async fn read(client: &Client) -> (Vec<Event>, Vec<record::Row>) {
    let others = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend'";
    eventually("the other sessions have ended", async || {
        client.query_one(others, &[]).await.unwrap().get::<_, i64>(0) == 0
    })
    .await;
    let events = client.query(EVENTS, &[]).await.unwrap();
    let rows = client.query(ROWS, &[]).await.unwrap();
    (events.iter().map(event).collect(), rows.iter().map(row).collect())
}

/// Reads the uses of budgets from the log.
pub async fn uses(client: &Client) -> Vec<record::Use> {
    let uses = "SELECT actor, budget_use ->> 'key', event_time, workspace_id, budget_use ->> 'action',
            budget_use ->> 'request_hash', before
        FROM (SELECT e.*, count(approval_id) OVER (ORDER BY revision) AS before FROM approval_authority.events AS e) AS e
        WHERE type = 'BUDGET_USED' ORDER BY revision";
    let read = |row: &Row| {
        let workspace: String = row.get(3);
        let action: String = row.get(4);
        let has_hash = |context: &&&str| {
            sha256_hex(format!("{workspace}\0{action}\0{context}")) == row.get::<_, &str>(5)
        };
        let context = CONTEXTS.iter().find(has_hash).unwrap().to_string();
        let request = [workspace, action, context];
        record::Use {
            by: row.get(0),
            key: row.get(1),
            time: row.get(2),
            request,
            after: row.get(6),
        }
    };
    client.query(uses, &[]).await.unwrap().iter().map(read).collect()
}

pub async fn stops(client: &Client) -> Vec<record::Stop> {
    let stops =
        "SELECT workspace_id, stopped_by, stop_time, resume_time FROM approval_authority.stops";
    let read = |row: &Row| record::Stop {
        workspace: row.get(0),
        by: row.get(1),
        time: row.get(2),
        resume_time: row.get(3),
    };
    client.query(stops, &[]).await.unwrap().iter().map(read).collect()
}

pub async fn tree_changes(client: &Client) -> Vec<record::TreeChange> {
    let changes = "SELECT workspace_id, parent_id, type = 'WORKSPACE_DELETED', event_time
        FROM approval_authority.events WHERE type LIKE 'WORKSPACE%' ORDER BY revision";
    let read = |row: &Row| record::TreeChange {
        workspace: row.get(0),
        parent: row.get(1),
        is_deletion: row.get(2),
        time: row.get(3),
    };
    client.query(changes, &[]).await.unwrap().iter().map(read).collect()
}

fn event(row: &Row) -> Event {
    Event {
        revision: row.get(0),
        kind: str::parse::<EventKind>(row.get(1)).unwrap(),
        approval: row.get(2),
        version: row.get::<_, i32>(3).try_into().unwrap(),
        state: str::parse::<State>(row.get(4)).unwrap(),
        expire_time: row.get(5),
        result: row.get::<_, Option<&str>>(6).map(result),
        actor: row.get(7),
        time: row.get(8),
        is_stale: row.get(9),
    }
}

fn row(row: &Row) -> record::Row {
    record::Row {
        id: row.get(0),
        operation: Operation {
            workspace: row.get(1),
            action: row.get(2),
            context: row.get(3),
            requested_by: row.get(4),
            on_behalf_of: row.get(5),
        },
        state: str::parse::<State>(row.get(6)).unwrap(),
        version: row.get::<_, i32>(7).try_into().unwrap(),
        result: row.get::<_, Option<&str>>(8).map(result),
        consumed_key: row.get(9),
        is_over_budget: row.get(10),
        approvals_required: row.get::<_, i32>(11).try_into().unwrap(),
        self_approval: row.get(12),
    }
}

fn result(word: &str) -> OperationResult {
    word.parse::<OperationResult>().unwrap()
}

/// Statistics of a run.
#[derive(Default)]
pub struct Figures {
    pub kills: usize,
    pub stops: usize,
    pub crashes: usize,
    pub lost: usize,
    /// How often each call had each response.
    pub answers: BTreeMap<String, usize>,
    /// How often each type of event happened.
    pub events: BTreeMap<&'static str, usize>,
}

impl Figures {
    pub fn count(&mut self, history: &History) {
        for call in &history.calls {
            let asked = match &call.ask {
                Ask::Require { .. } => "require",
                Ask::Decide { .. } => "decide",
                Ask::Withdraw { .. } => "withdraw",
                Ask::Revoke { .. } => "revoke",
                Ask::Lift { .. } => "lift",
                Ask::Report { .. } => "report",
            };
            let label = match &call.answer {
                Answer::LetThrough { replayed: false, .. } => "let through".to_owned(),
                Answer::LetThrough { replayed: true, .. } => "replayed".to_owned(),
                Answer::Allowed { .. } => "allowed".to_owned(),
                Answer::Held(seen) => seen.state.as_str().to_owned(),
                Answer::Done(_) => "done".to_owned(),
                Answer::Refused(reason) => reason.clone(),
                Answer::Unknown => "unknown".to_owned(),
            };
            *self.answers.entry(format!("{asked}: {label}")).or_default() += 1;
        }
        let mut states = BTreeMap::new();
        for event in &history.events {
            let before = states.insert(event.approval, event.state);
            if (before, event.state) == (Some(State::Pending), State::Revoked) {
                *self.events.entry("REVOKED while pending").or_default() += 1;
            }
            *self.events.entry(event.kind.as_str()).or_default() += 1;
            if event.is_caused_by_policy() {
                *self.events.entry("CANCELLED by the policy").or_default() += 1;
            }
        }
    }
}
