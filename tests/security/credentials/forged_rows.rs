//! `migrate --new-history` finishes and leaves nothing usable, whatever a thief of the service's
//! password has written.

use approval_api::names::Namespace;
use approval_client::proto::{ApprovalState, Outcome};
use approval_core::{
    approval::{CancelCause, transition::Command},
    error::Error,
};
use approval_engine::{auth::commit_permissions::CommitPermissions, executor::Executor};
use tempfile::TempDir;
use test_support::{
    database::{Database, connect},
    documents::recipe,
    fixture::Fixture,
    harness::{TestServer, assert_error, request},
    program::RESUME_RESTORE,
    requests::with_key,
    samples::budgets::refund,
    server::{ServerBuilder, policy_text, program, write_deployment},
};
use tonic::Code;
use uuid::Uuid;

use super::forged_changes::{approval, logged_change};

const NEXT_REVISION: &str = "(SELECT max(revision) + 1 FROM approval_authority.events)";

const NEXT_YEAR: &str = "now() + interval '1 year'";

/// A database whose servers are stopped. Its only approval is a pending request for w1.
struct StoppedDeployment {
    database: Database,
    dir: TempDir,
    pending: String,
}

impl StoppedDeployment {
    async fn new() -> Self {
        let Fixture { database, server, backend, .. } = Fixture::new().await;
        let pending = backend.require_pending_id("w1", "delete_workspace").await;
        server.drain().await;
        let dir = TempDir::new().unwrap();
        write_deployment(dir.path(), &database.owner_url, "");
        Self { database, dir, pending }
    }

    async fn forge(&self, statement: &str) {
        connect(&self.database.url).await.batch_execute(statement).await.expect(statement);
    }

    /// Inserts a copy of the request for w1, for another workspace and with some other values.
    async fn forge_request(&self, workspace: &str, values: &str) -> String {
        let id = Uuid::new_v4();
        let columns = "namespace, id, workspace_id, action, context, request_hash, requested_by,
            on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms,
            escalate_after_ms, policy_digest, create_time, state, version, expire_time";
        self.forge(&format!(
            "INSERT INTO approval_authority.approvals ({columns})
            SELECT {columns} FROM (
                SELECT (jsonb_populate_record(a, jsonb_build_object(
                    'id', '{id}', 'workspace_id', '{workspace}',
                    'request_hash', sha256('{workspace}'::bytea || '\\x00' || a.action::bytea || '\\x00' || a.context::bytea),
                    {values}))).*
                FROM approval_authority.approvals AS a WHERE a.workspace_id = 'w1') AS copy"
        ))
        .await;
        id.to_string()
    }

    /// Inserts an approval that is dated next year, and was consumed with the key `approval`.
    async fn forge_postdated_use(&self, workspace: &str) -> String {
        let times = format!("'create_time', {NEXT_YEAR}, 'expire_time', 'infinity'");
        let id = self.forge_request(workspace, &times).await;
        let expires = format!("{NEXT_YEAR} + interval '1 minute'");
        self.forge(&approval(workspace, &["tokens:alice"], NEXT_YEAR, &expires)).await;
        let consume = "state = 'CONSUMED', consume_time = decide_time, consumed_by = requested_by,
            consumed_key = 'approval'";
        self.forge(&logged_change(workspace, "CONSUMED", consume)).await;
        id
    }

    /// Appends an event about an approval, without changing its row.
    async fn forge_event(&self, approval: &str, version: i32, time: &str, cancellation: &str) {
        self.forge(&format!(
            "INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id,
                version, state, verdicts, expire_time, cancellation, event_time, batch_id)
            VALUES ('default', {NEXT_REVISION}, 'CANCELLED', 'w1', '{approval}', {version}, 'CANCELLED',
                '[]', {time}, {cancellation}, {time}, gen_random_uuid())"
        ))
        .await;
    }

    /// Runs one of the owner's commands, which must succeed. Returns its warnings.
    async fn run(&self, arguments: &[&str]) -> String {
        let output = program().current_dir(self.dir.path()).args(arguments).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    async fn events(&self) -> Vec<String> {
        let all = "SELECT e::text FROM approval_authority.events AS e";
        let rows = self.database.connect().await.query(all, &[]).await.unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }

    /// Follows the runbook, and returns the command's warnings.
    async fn begin_history(&self) -> String {
        let before = self.events().await;
        let warnings = self.run(&["migrate", "--new-history"]).await;
        let after = self.events().await;
        assert!(before.iter().all(|event| after.contains(event)), "an event was changed");
        let open = "SELECT count(*) FROM approval_authority.approvals
            WHERE state IN ('PENDING', 'APPROVED')";
        assert_eq!(self.database.count(open).await, 0);
        self.run(RESUME_RESTORE).await;
        warnings
    }

    async fn server(&self) -> TestServer {
        ServerBuilder::new(&self.database.url).start().await
    }

    /// The operation on w1 needs a new approval, which works. So does an emergency stop.
    async fn assert_works(&self) {
        let server = self.server().await;
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        assert_eq!(alice.state(&self.pending).await, ApprovalState::Cancelled);
        alice.approve(&backend.require_pending_id("w1", "delete_workspace").await).await;
        assert_eq!(backend.require("w1", "delete_workspace").await.outcome(), Outcome::Approved);
        alice.stop("", "").await.unwrap();
    }
}

#[track_caller]
fn assert_names(warnings: &str, ids: &[String]) {
    assert!(ids.iter().all(|id| warnings.contains(id)), "{ids:?}: {warnings}");
    assert_eq!(warnings.lines().count(), ids.len(), "{warnings}");
}

#[tokio::test]
async fn new_history_cancels_an_approval_whose_next_event_is_forged() {
    let site = StoppedDeployment::new().await;
    site.forge_event(&site.pending, 2, "now()", "NULL").await;
    let warnings = site.begin_history().await;
    assert_eq!(
        warnings,
        format!(
            "warning: {} in the namespace default could not be cancelled normally, and was \
             cancelled without an event; it may be forged\n",
            site.pending
        )
    );
    site.assert_works().await;
    site.run(&["erase", &site.pending]).await;
}

#[tokio::test]
async fn only_the_owner_cancels_without_an_event() {
    let site = StoppedDeployment::new().await;
    let cancel = |cause: &str| {
        format!(
            "UPDATE approval_authority.approvals
            SET state = 'CANCELLED', close_time = now(), cancellation = '{{\"cause\": \"{cause}\"}}'"
        )
    };
    let Database { url, owner_url, .. } = &site.database;
    for (url, cause) in [(url, "RESTORE"), (owner_url, "WORKSPACE_MOVED")] {
        let refused = connect(url).await.batch_execute(&cancel(cause)).await.unwrap_err();
        assert!(format!("{refused:?}").contains("check_verdicts"), "{refused:?}");
    }
}

#[tokio::test]
async fn new_history_cancels_approvals_that_the_rules_cannot_read_or_change() {
    let site = StoppedDeployment::new().await;
    let mut forged = Vec::new();
    for values in [
        "'version', 2147483647",
        "'requested_by', 'no principal'",
        "'escalate_after_ms', '{}'::jsonb",
        "'expire_time', 'infinity'",
        "'create_time', '-infinity'",
        "'namespace', 'without-a-log'",
        "'namespace', '*'",
        r"'namespace', E'two\nlines'",
    ] {
        forged.push(site.forge_request(&format!("f{}", forged.len()), values).await);
    }
    forged.push(site.forge_request("approved", "'reason', repeat('x', 100000)").await);
    let in_a_minute = "now() + interval '1 minute'";
    site.forge(&approval("approved", &["tokens:alice"], "now()", in_a_minute)).await;
    forged.push(site.forge_request("verdicts", "'reason', ''").await);
    site.forge(&logged_change("verdicts", "REVIEWED", "verdicts = '7'")).await;
    // A stop takes its time from the newest approval.
    let newest = format!("'id', '{}', 'state', 'EXPIRED', 'create_time', 'infinity'", Uuid::max());
    site.forge_request("newest", &newest).await;
    site.forge_event(&Uuid::new_v4().to_string(), i32::MAX, "'infinity'", "'7'").await;
    site.forge("INSERT INTO approval_authority.logs VALUES ('without-a-lock', gen_random_uuid())")
        .await;

    assert_names(&site.begin_history().await, &forged);
    site.assert_works().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn new_history_cancels_the_other_approvals_normally_on_every_page() {
    let site = StoppedDeployment::new().await;
    site.forge(
        "INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context,
            request_hash, requested_by, on_behalf_of, reason, approvals_required, approved_ttl_ms,
            deny_cooldown_ms, policy_digest, create_time, state, version, expire_time)
        SELECT 'default', lpad(to_hex(n), 32, '0')::uuid, 'f' || n, 'a', '{}', sha256(''),
            CASE n WHEN 500 THEN 'no principal' ELSE 'tokens:backend' END, '', '', 1, 1, 1, '',
            now(), 'PENDING', 1, now()
        FROM generate_series(1, 500) AS n",
    )
    .await;
    assert_names(&site.begin_history().await, &[Uuid::from_u128(500).to_string()]);
}

/// A retry with the key of a forged use is allowed without any approver.
#[tokio::test]
async fn new_history_ends_the_keys_of_uses_that_are_dated_in_the_future() {
    let site = StoppedDeployment::new().await;
    let consumed = site.forge_postdated_use("w2").await;

    let policy = policy_text() + &recipe("Budgets");
    let start = async || ServerBuilder::new(&site.database.url).policy(&policy).start().await;
    let server = start().await;
    let backend = server.caller("backend").await;
    backend.ask(refund("w3", 1.0)).await.unwrap();
    let used = Uuid::new_v4().to_string();
    site.forge(&format!(
        "INSERT INTO approval_authority.events
            (namespace, revision, type, workspace_id, actor, budget_use, event_time, batch_id)
        SELECT namespace, {NEXT_REVISION}, type, workspace_id, actor,
            budget_use || '{{\"id\": \"{used}\", \"key\": \"budget\"}}', {NEXT_YEAR}, gen_random_uuid()
        FROM approval_authority.events WHERE type = 'BUDGET_USED'"
    ))
    .await;
    let of_approval = with_key("approval", request("w2", "delete_workspace"));
    let of_budget = with_key("budget", refund("w3", 1.0));
    assert_eq!(backend.ask(of_approval.clone()).await.unwrap().outcome(), Outcome::Approved);
    assert_eq!(backend.ask(of_budget.clone()).await.unwrap().outcome(), Outcome::NotRequired);
    server.drain().await;

    let warnings = site.begin_history().await;
    let server = start().await;
    let backend = server.caller("backend").await;
    assert_error(backend.ask(of_approval).await, Code::Aborted, "IDEMPOTENCY_KEY_SPENT");
    assert_eq!(backend.ask(of_budget).await.unwrap().outcome(), Outcome::Pending);
    assert_names(&warnings, &[consumed, used]);
}

/// A thief can make retention delete the last event of an approval whose row stays.
#[tokio::test]
async fn new_history_ends_the_key_of_a_use_that_has_lost_its_event() {
    let site = StoppedDeployment::new().await;
    let consumed = site.forge_postdated_use("w2").await;
    let delete = "SET session_replication_role = replica;
        DELETE FROM approval_authority.events WHERE type = 'CONSUMED'";
    site.database.execute(delete).await;
    assert_names(&site.begin_history().await, &[consumed]);
    site.assert_works().await;
}

/// A stop takes its time from the newest approval, and ends the keys of all earlier calls.
#[tokio::test]
async fn postdated_request_ends_no_keys_after_a_new_history() {
    let site = StoppedDeployment::new().await;
    let newest = Uuid::max();
    let times = format!("'create_time', {NEXT_YEAR}, 'expire_time', {NEXT_YEAR} + '1 hour'");
    site.forge_request("w2", &format!("'id', '{newest}', {times}")).await;
    let stop_and_resume = async |server: &TestServer| {
        let alice = server.caller("alice").await;
        let stop_id = alice.stop("", "tokens:backend").await.unwrap();
        alice.resume(&stop_id).await.unwrap();
        stop_id
    };
    let server = site.server().await;
    let during_the_theft = stop_and_resume(&server).await;
    server.caller("admin").await.put_workspace("w3", "").await.unwrap();
    server.drain().await;
    site.forge(&format!("UPDATE approval_authority.workspaces SET replay_cutoff = {NEXT_YEAR}"))
        .await;
    let warnings = site.begin_history().await;
    assert!(warnings.contains(&during_the_theft), "{warnings}");

    let server = site.server().await;
    stop_and_resume(&server).await;
    let backend = server.caller("backend").await;
    let call = with_key("attempt", request("w3", "delete_workspace"));
    server.caller("alice").await.approve(&backend.require_pending(call.clone()).await.id).await;
    for _attempt in 0..2 {
        assert_eq!(backend.ask(call.clone()).await.unwrap().outcome(), Outcome::Approved);
    }
}

/// The new primary's clock is behind, so real uses are dated in its future.
#[tokio::test]
async fn new_history_changes_no_real_use_after_the_clock_has_stepped_back() {
    let site = StoppedDeployment::new().await;
    let policy = policy_text() + &recipe("Budgets");
    let server = ServerBuilder::new(&site.database.url).policy(&policy).start().await;
    let backend = server.caller("backend").await;
    server.caller("alice").await.approve(&site.pending).await;
    let calls = [("approval", request("w1", "delete_workspace")), ("budget", refund("w3", 1.0))]
        .map(|(key, call)| with_key(key, call));
    for call in &calls {
        backend.ask(call.clone()).await.unwrap();
    }
    site.database.set_clock_offset("-2 hours").await;
    // This use has the highest revision, but not the latest time.
    backend.ask(refund("w3", 2.0)).await.unwrap();
    server.drain().await;

    assert_eq!(site.begin_history().await, "");
    let server = ServerBuilder::new(&site.database.url).policy(&policy).start().await;
    for call in calls {
        let refused = server.caller("backend").await.ask(call).await;
        assert_error(refused, Code::FailedPrecondition, "STOPPED_AFTER_USE");
    }
}

fn forged_stop(id: Uuid, stopped_by: &str, aliases: &str) -> String {
    format!(
        "INSERT INTO approval_authority.stops
            (namespace, id, workspace_id, aliases, reason, stopped_by, stop_time)
        VALUES ('default', '{id}', '*', '{aliases}', '', '{stopped_by}', 'epoch');
        INSERT INTO approval_authority.events
            (namespace, revision, type, workspace_id, stop_id, actor, event_time, batch_id)
        VALUES ('default', {NEXT_REVISION}, 'STOPPED', '*', '{id}', 'tokens:alice', now(), gen_random_uuid())"
    )
}

#[tokio::test]
async fn new_history_replaces_a_stop_that_cannot_be_read() {
    let site = StoppedDeployment::new().await;
    let unreadable = Uuid::new_v4();
    let readable = Uuid::new_v4();
    site.forge(&forged_stop(unreadable, "no principal", "{}")).await;
    site.forge(&forged_stop(readable, "tokens:alice", "{sam}")).await;
    site.forge("INSERT INTO approval_authority.used_aliases VALUES ('sam', 'no principal')").await;

    assert_names(&site.begin_history().await, &[unreadable.to_string()]);
    site.run(&["force-resume", &readable.to_string(), "--reason", "forged"]).await;
    let server = site.server().await;
    let refused = server.caller("backend").await.ask(request("w1", "delete_workspace")).await;
    assert_error(refused, Code::FailedPrecondition, "STOPPED");
    server.drain().await;
    site.run(&["force-resume", &unreadable.to_string(), "--reason", "forged"]).await;
    site.assert_works().await;
}

/// The command would add no stop of its own, and this one is too old to end any key.
#[tokio::test]
async fn stop_of_a_restore_cannot_be_forged() {
    let site = StoppedDeployment::new().await;
    let forgery = forged_stop(Uuid::new_v4(), "database:authority", "{}");
    let refused = connect(&site.database.url).await.batch_execute(&forgery).await.unwrap_err();
    assert!(format!("{refused:?}").contains("the stop of a restore"), "{refused:?}");
}

/// Every new history repeats the erasure of a namespace.
#[tokio::test]
async fn new_history_finishes_despite_forged_rows_in_an_erased_namespace() {
    for (time, cancellation) in [("'infinity'", "NULL"), ("now()", r#"'{"cause": "NEW"}'"#)] {
        let site = StoppedDeployment::new().await;
        site.run(&["erase", "--namespace", "default", "--all", "--yes"]).await;
        let open = "'state', 'PENDING'";
        site.forge_request("w2", &format!("{open}, 'version', 2147483647")).await;
        assert!(!site.begin_history().await.contains("remain readable"));

        let forged = site.forge_request("w3", open).await;
        site.forge_event(&forged, 1, time, cancellation).await;
        assert!(site.begin_history().await.contains("remain readable"), "{time}");
    }
}

/// The service writes the verdict back without its extra field, and the schema refuses that change.
#[tokio::test]
async fn approval_that_the_schema_keeps_open_does_not_cost_others_their_events() {
    let site = StoppedDeployment::new().await;
    let forged = site.forge_request("w2", "'reason', ''").await;
    let approve = format!(
        "SET session_replication_role = replica;
        UPDATE approval_authority.approvals SET state = 'APPROVED', decide_time = create_time,
            expire_time = create_time + interval '1 minute', verdicts = jsonb_build_array(
                jsonb_build_object('approver', 'tokens:alice', 'decision', 'APPROVE', 'reason', '',
                    'time', create_time, 'extra', 1))
        WHERE id = '{forged}'"
    );
    site.database.execute(&approve).await;

    // On one thread, both cancellations are queued before the executor takes the first.
    let executor = Executor::new(site.database.store());
    let namespace = Namespace::default_namespace();
    let cancel = |id: &str| {
        let command = Command::Cancel { cause: CancelCause::Restore, by: None };
        executor.command(&namespace, id.parse().unwrap(), command, CommitPermissions::unchecked())
    };

    let (refused, cancelled) = tokio::join!(cancel(&forged), cancel(&site.pending));
    assert!(refused.is_err() && cancelled.is_ok(), "{refused:?} {cancelled:?}");

    assert_names(&site.begin_history().await, &[forged]);
    site.assert_works().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn locked_approval_fails_a_new_history_instead_of_counting_as_forged() {
    let site = StoppedDeployment::new().await;
    let holder = site.database.connect().await;
    holder
        .batch_execute("BEGIN; SELECT FROM approval_authority.approvals FOR UPDATE")
        .await
        .unwrap();
    let executor = Executor::new(site.database.owners_store());
    let begun = executor.begin_histories(&[Namespace::default_namespace()]).await;
    assert_eq!(begun, Err(Error::StoreUnavailable));
    holder.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(site.begin_history().await, "");
}
