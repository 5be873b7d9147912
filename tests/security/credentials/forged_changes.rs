//! Changes that the schema refuses although an event records them.

use serde_json::json;
use test_support::{
    database::{Database, connect},
    edit::Edit,
    fixture::Fixture,
};
use tokio_postgres::Client;

/// A thief of the service's password, and three requests of `tokens:backend`: w1 needs two
/// approvers and has none, w2 has the first of two, and w3 is approved.
struct Thief {
    client: Client,
    database: Database,
}

impl Thief {
    async fn new() -> Self {
        let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
        backend.require("w1", "org_token_mint").await;
        alice.approve(&backend.require_pending_id("w2", "org_token_mint").await).await;
        alice.approve(&backend.require_pending_id("w3", "delete_workspace").await).await;
        server.drain().await;
        Self { client: connect(&database.url).await, database }
    }

    /// The error of a statement, or `None`. It is rolled back.
    async fn refusal(&self, statement: &str) -> Option<String> {
        let result = self.client.batch_execute(&format!("BEGIN; {statement}")).await;
        self.client.batch_execute("ROLLBACK").await.unwrap();
        result.err().map(|error| error.as_db_error().unwrap().message().to_owned())
    }

    async fn assert_accepted(&self, statement: &str) {
        assert_eq!(self.refusal(statement).await, None, "{statement}");
    }

    async fn assert_refused(&self, statement: &str, rule: &str) {
        let refusal = self.refusal(statement).await;
        assert!(refusal.as_ref().is_some_and(|why| why.contains(rule)), "{statement}: {refusal:?}");
    }
}

/// Changes the approval of a workspace, and appends the matching event.
pub(super) fn logged_change(workspace: &str, event_type: &str, assignments: &str) -> String {
    format!(
        "WITH a AS (
            UPDATE approval_authority.approvals SET version = version + 1, {assignments}
            WHERE workspace_id = '{workspace}' RETURNING *)
        INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id,
            version, state, verdicts, expire_time, decide_time, consume_time, consumed_by,
            cooldown_end, event_time, batch_id)
        SELECT namespace,
            (SELECT coalesce(max(revision), 0) + 1 FROM approval_authority.events AS e
                WHERE e.namespace = a.namespace),
            '{event_type}', workspace_id, id, version, state, verdicts, expire_time, decide_time,
            consume_time, consumed_by, cooldown_end, now(), gen_random_uuid()
        FROM a"
    )
}

/// Approves a request in the names of some principals. The times are SQL expressions.
pub(super) fn approval(
    workspace: &str,
    approvers: &[&str],
    decided: &str,
    expires: &str,
) -> String {
    let verdicts = approvers.iter().map(|approver| {
        json!({
            "approver": approver, "decision": "APPROVE", "reason": "", "time": "2026-01-01T00:00:00Z",
        })
    });
    let verdicts = serde_json::Value::from_iter(verdicts);
    let assignments = format!(
        "state = 'APPROVED', verdicts = '{verdicts}', decide_time = {decided}, expire_time = {expires}"
    );
    logged_change(workspace, "APPROVED", &assignments)
}

const QUORUM: &[&str] = &["tokens:alice", "tokens:bob"];

const TIMES: &str = "approvals_version_and_times";

#[tokio::test]
async fn version_cannot_be_set_back() {
    let back = "UPDATE approval_authority.approvals SET version = 1, verdicts = '[]'
        WHERE workspace_id = 'w2'";
    Thief::new().await.assert_refused(back, TIMES).await;
}

#[tokio::test]
async fn pending_request_cannot_be_extended() {
    let thief = Thief::new().await;
    let extend = "expire_time = expire_time + interval '1 microsecond'";
    let silently =
        format!("UPDATE approval_authority.approvals SET {extend} WHERE workspace_id = 'w1'");
    thief.assert_refused(&silently, TIMES).await;
    thief.assert_refused(&logged_change("w1", "ESCALATED", extend), TIMES).await;
    thief.assert_accepted(&logged_change("w1", "ESCALATED", "escalated_to = 'team'")).await;
}

#[tokio::test]
async fn expired_request_cannot_be_decided() {
    let thief = Thief::new().await;
    let later = "expire_time + interval '1 second'";
    let approve = |time: &str| approval("w1", QUORUM, time, later);
    let deny = |time: &str| {
        let assignments = format!("state = 'DENIED', decide_time = {time}, cooldown_end = {later}");
        logged_change("w1", "DENIED", &assignments)
    };
    thief.assert_refused(&approve("expire_time"), TIMES).await;
    thief.assert_refused(&deny("expire_time"), TIMES).await;
    let just_in_time = "expire_time - interval '1 microsecond'";
    thief.assert_accepted(&approve(just_in_time)).await;
    thief.assert_accepted(&deny(just_in_time)).await;
}

#[tokio::test]
async fn approval_cannot_outlast_its_ttl() {
    let thief = Thief::new().await;
    let end = "now() + approved_ttl_ms * interval '1 millisecond'";
    thief.assert_accepted(&approval("w1", QUORUM, "now()", end)).await;
    let longer = approval("w1", QUORUM, "now()", &format!("{end} + interval '1 microsecond'"));
    thief.assert_refused(&longer, "approvals_lifetime_check").await;
    let renewed = "state = 'CONSUMED', consumed_by = requested_by, consume_time = expire_time,
        decide_time = decide_time + interval '1 second',
        expire_time = expire_time + interval '1 second'";
    thief.assert_refused(&logged_change("w3", "CONSUMED", renewed), TIMES).await;
}

#[tokio::test]
async fn quorum_counts_each_principal_once_and_never_the_requester() {
    let thief = Thief::new().await;
    let by = |approvers: &[&str]| approval("w1", approvers, "now()", "now() + interval '1 minute'");
    for other in ["tokens:alice", "tokens:backend"] {
        thief.assert_refused(&by(&["tokens:alice", other]), "too few approvers").await;
        thief.assert_accepted(&by(&["tokens:alice", other, "tokens:bob"])).await;
    }
}

#[tokio::test]
async fn quorum_needs_a_verdict_from_each_required_group() {
    let thief = Thief::new().await;
    let require = r#"SET session_replication_role = replica;
        UPDATE approval_authority.approvals SET approvers_from = '["tokens:finance", "tokens:legal"]'"#;
    thief.database.execute(require).await;
    let approved = approval("w1", QUORUM, "now()", "now() + interval '1 minute'");
    let in_groups = |groups: &str| {
        approved.must_replace(r#""reason""#, &format!(r#""groups":[{groups}],"reason""#))
    };
    thief.assert_refused(&approved, "required group").await;
    thief.assert_refused(&in_groups(r#""tokens:finance""#), "required group").await;
    thief.assert_accepted(&in_groups(r#""tokens:legal", "tokens:finance""#)).await;

    for (approver, decision) in [("tokens:backend", "APPROVE"), ("tokens:carol", "DENY")] {
        let groups = ["tokens:finance", "tokens:legal"];
        let uncounted = json!({ "approver": approver, "decision": decision, "groups": groups });
        let forged = approved.must_replace("verdicts = '[", &format!("verdicts = '[{uncounted},"));
        thief.assert_refused(&forged, "required group").await;
    }
}

#[tokio::test]
async fn quorum_needs_a_different_principal_for_each_place_of_a_group() {
    let thief = Thief::new().await;
    let require = r#"SET session_replication_role = replica;
        UPDATE approval_authority.approvals SET approvers_from = '["tokens:dba", "tokens:dba"]'"#;
    thief.database.execute(require).await;

    // Bob completes the quorum, but he is no DBA.
    let by_dbas = |dbas: &[&str]| {
        let approvers = [dbas, &["tokens:bob"]].concat();
        let approved = approval("w1", &approvers, "now()", "now() + interval '1 minute'");
        approved.replacen(
            r#""reason""#,
            r#""groups":["tokens:dba","tokens:dba"],"reason""#,
            dbas.len(),
        )
    };

    thief.assert_refused(&by_dbas(&["tokens:alice"]), "required group").await;
    thief.assert_refused(&by_dbas(&["tokens:alice", "tokens:alice"]), "required group").await;
    thief.assert_refused(&by_dbas(&["tokens:alice", "tokens:backend"]), "required group").await;

    thief.assert_accepted(&by_dbas(&["tokens:alice", "tokens:carol"])).await;
}

#[tokio::test]
async fn only_the_requester_uses_an_approval() {
    let thief = Thief::new().await;
    let by = |principal: &str| {
        let used = format!("state = 'CONSUMED', consume_time = now(), consumed_by = '{principal}'");
        logged_change("w3", "CONSUMED", &used)
    };
    thief.assert_refused(&by("tokens:mallory"), "approvals_consumed_by_requester_check").await;
    thief.assert_accepted(&by("tokens:backend")).await;
}
