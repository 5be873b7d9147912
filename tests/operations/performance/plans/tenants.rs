//! The cost of a read depends on the caller's scope and filter, not on the size of the database.

use approval_api::{
    names::{Action, Namespace, WorkspaceId},
    selector::Selector,
};
use approval_core::approval::Approval;
use approval_store::{
    Store,
    approvals::{
        facts::FactsQuery,
        listing::{BudgetUses, Filter, Selection},
    },
};
use test_support::database::Database;
use uuid::Uuid;

use super::{
    INSERT_SMALL_NAMESPACES, NO_AUTOVACUUM,
    auto_explain::{blocks, explain, rows_read},
};

/// `large` has 5,000 children. `small` has three, and 210 that are deleted.
const INSERT_TREE: &str = "
    INSERT INTO approval_authority.logs (namespace, epoch) VALUES ('default', gen_random_uuid());
    INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name, is_deleted)
    SELECT 'default', id, NULL, '', false FROM unnest(ARRAY['large', 'small']) AS id UNION ALL
    SELECT 'default', 'l' || n, 'large', '', false FROM generate_series(1, 5000) AS n UNION ALL
    SELECT 'default', 's' || n, 'small', '', n > 3 FROM generate_series(1, 213) AS n";

/// Approval 1 is consumed, 2 and 3 are pending, and 4 is in a deleted workspace. All newer ones
/// have expired in `l1`.
const INSERT_APPROVALS: &str = "
    INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash, requested_by,
        on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
        create_time, state, version, expire_time, decide_time, consume_time, consumed_by)
    SELECT 'default', lpad(to_hex(n), 32, '0')::uuid, CASE n WHEN 3 THEN 's1' WHEN 4 THEN 's200' ELSE 'l1' END, 'deploy', '{}',
        sha256(n::text::bytea), 'tokens:backend', '', '', 1, 86400000, 1, '', now(),
        CASE WHEN n = 1 THEN 'CONSUMED' WHEN n <= 3 THEN 'PENDING' ELSE 'EXPIRED' END, 1, now() + interval '1 day',
        CASE n WHEN 1 THEN now() END, CASE n WHEN 1 THEN now() END, CASE n WHEN 1 THEN 'tokens:backend' END
    FROM generate_series(1, 12000) AS n";

/// Reading all workspaces, tombstones, approvals or namespaces takes several times as many.
const MAX_BUFFERS: u64 = 100;

/// The history also reads the results of the action's last 100 runs, and looks up its last 100
/// denials if all of them are the operation's own.
const MAX_HISTORY_BUFFERS: u64 = 650;

async fn large_tenant() -> Database {
    let database = Database::new().await;
    let client = database.connect().await;
    for statements in [NO_AUTOVACUUM, INSERT_SMALL_NAMESPACES, INSERT_TREE, INSERT_APPROVALS] {
        client.batch_execute(statements).await.unwrap();
    }
    database
}

fn roots(id: &str) -> Vec<WorkspaceId> {
    vec![WorkspaceId::parse(id).unwrap()]
}

/// Runs a read, and checks that none of its statements uses more than [`MAX_BUFFERS`].
async fn cheaply<T>(database: &Database, read: impl AsyncFnOnce(Store) -> T) -> T {
    let log = explain(database).await;
    let result = read(database.store()).await;
    let plans = log.plans(database).await;
    assert!(!plans.is_empty());
    for (label, plan) in plans.iter().filter(|(label, _)| label != "check_server") {
        let limit = if label == "history" { MAX_HISTORY_BUFFERS } else { MAX_BUFFERS };
        assert!(blocks(plan) <= limit, "{label}: {plan:#}");
    }
    result
}

#[tokio::test]
#[ignore = "slow"]
async fn reads_of_large_and_small_teams_use_few_buffers() {
    let database = large_tenant().await;
    let namespace = Namespace::default_namespace();
    for (team, pending, first_page) in
        [("large", 2, "l1 l10 l100 l1000 l1001"), ("small", 3, "s1 s2 s3 small")]
    {
        let visible = Selection::Below(roots(team));
        let read = async |store: Store| store.pending(&namespace, (&visible, None), &visible).await;
        assert_eq!(cheaply(&database, read).await.unwrap().0, [Uuid::from_u128(pending)]);

        let roots = roots(team);
        let read = async |store: Store| store.workspaces(&namespace, "", Some(&roots[..]), 5).await;
        let page = cheaply(&database, read).await.unwrap();
        assert_eq!(Vec::from_iter(page.iter().map(|one| one.id.as_str())).join(" "), first_page);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn history_of_a_team_with_many_tombstones_begins_on_the_first_page() {
    let store = large_tenant().await.store();
    let filter = Filter { workspaces: Selection::Below(roots("small")), ..Filter::default() };
    let page = store.approvals(&Namespace::default_namespace(), &filter, None, 50).await.unwrap();
    let ids: Vec<u128> = page.approvals.iter().map(|one| one.id().as_u128()).collect();
    assert_eq!(ids, vec![4, 3]);
    assert_eq!(page.rest, None);
}

/// `team` has 100 children. At first only one of them uses a budget, then each uses it three times
/// in a row, and then each once. Every seventh use is outside the team. Use `n` has the id `n`.
const INSERT_BUDGET_USES: &str = "
    INSERT INTO approval_authority.logs (namespace, epoch) VALUES ('default', gen_random_uuid());
    INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
    SELECT 'default', 'team', NULL, '' UNION ALL
    SELECT 'default', 't' || n, 'team', '' FROM generate_series(0, 99) AS n;
    INSERT INTO approval_authority.events
        (namespace, revision, type, workspace_id, actor, budget_use, event_time, batch_id)
    SELECT 'default', n, 'BUDGET_USED',
        CASE
            WHEN n % 7 = 0 THEN 'outside'
            WHEN n <= 500 THEN 't0'
            WHEN n <= 3500 THEN 't' || n / 3 % 100
            ELSE 't' || n % 100
        END,
        'tokens:backend',
        jsonb_build_object(
            'id', lpad(to_hex(n), 32, '0')::uuid, 'budget', 'refunds', 'amount', '1',
            'action', 'refund', 'context', '{}', 'end_time', now(), 'request_hash', '00',
            'policy_digest', '00'
        ),
        now(), gen_random_uuid()
    FROM generate_series(1, 7000) AS n";

/// Regression: each page read a full page of uses from every workspace.
#[tokio::test]
#[ignore = "slow"]
async fn history_of_a_team_with_many_busy_workspaces_reads_few_budget_uses() {
    /// The newest use of 100 workspaces, and then three uses of 51 of them, with room to spare.
    const MAX_USES_READ: f64 = 300.0;

    let database = Database::new().await;
    database.execute(INSERT_BUDGET_USES).await;
    let namespace = Namespace::default_namespace();
    let filter = Filter {
        workspaces: Selection::Below(roots("team")),
        budget_uses: BudgetUses::Included,
        ..Filter::default()
    };

    let log = explain(&database).await;
    let store = database.store();
    let mut listed = Vec::new();
    let mut before = None;
    loop {
        let page = store.approvals(&namespace, &filter, before, 50).await.unwrap();
        listed.extend(page.uses.iter().map(|event| event.used.id.as_u128()));
        before = page.rest;
        if before.is_none() {
            break;
        }
    }

    let uses_of_team: Vec<u128> = (1..=7000).rev().filter(|number| number % 7 != 0).collect();
    assert_eq!(listed, uses_of_team);

    let plans = log.plans(&database).await;
    let searches = plans.iter().filter(|(label, _)| label == "newest_uses_of_workspaces");
    let most_read = searches.map(|(_, plan)| rows_read(plan, "budget_uses")).reduce(f64::max);
    assert!(most_read.is_some_and(|rows| rows <= MAX_USES_READ), "{most_read:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn earlier_requests_are_found_without_a_scan() {
    let database = large_tenant().await;
    for (action, approved) in [("deploy", Some(1)), ("scale", None)] {
        let newest = Approval::example().with_request(|request| {
            request.namespace = Namespace::default_namespace();
            request.id = Uuid::max();
            request.operation.workspace_id = WorkspaceId::parse("l1").unwrap();
            request.operation.action = Action::parse(action).unwrap();
        });
        let query = FactsQuery { to_compare: Some(&newest), ..FactsQuery::default() };
        let read = async |store: Store| store.facts(&newest.request.namespace, &query).await;
        let facts = cheaply(&database, read).await.unwrap();
        assert_eq!(facts.last_approved, approved.map(Uuid::from_u128));
        database.execute("ANALYZE").await;
    }
}

/// 2,000 endings of each kind for one operation, whose hash is all ones. The runs are the oldest.
const INSERT_LONG_HISTORY: &str = r#"
    INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash, requested_by,
        on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest, create_time, state,
        version, expire_time, decide_time, consume_time, consumed_by, cooldown_end, close_time, closed_by, cancellation)
    SELECT 'default', gen_random_uuid(), 'l2', 'deploy', '{}', decode(repeat('11', 32), 'hex'), 'tokens:backend',
        '', '', 1, 86400000, 1, '', time, state, 1, time + interval '1 day', time,
        CASE state WHEN 'CONSUMED' THEN time END, CASE state WHEN 'CONSUMED' THEN 'tokens:backend' END,
        CASE state WHEN 'DENIED' THEN time END, CASE WHEN state IN ('REVOKED', 'CANCELLED') THEN time END,
        CASE state WHEN 'REVOKED' THEN 'tokens:alice' END, cancellation::jsonb
    FROM (VALUES ('CONSUMED', NULL, 9), ('REVOKED', NULL, 8), ('DENIED', NULL, 7),
        ('CANCELLED', '{"cause": "RESTORE"}', 6), ('CANCELLED', '{"cause": "STOP"}', 5)) AS s (state, cancellation, hours)
    CROSS JOIN LATERAL (SELECT now() - hours * interval '1 hour' + n * interval '1 second' AS time
        FROM generate_series(1, 2000) AS n) AS t;
    INSERT INTO approval_authority.denials (namespace, denial_hash, approval_id, workspace_id, action, deny_time, cooldown_end)
    SELECT namespace, request_hash, id, workspace_id, action, decide_time, cooldown_end
    FROM approval_authority.approvals WHERE state = 'DENIED'"#;

#[tokio::test]
#[ignore = "slow"]
async fn latest_endings_are_found_without_reading_a_long_history() {
    let database = large_tenant().await;
    database.execute(INSERT_LONG_HISTORY).await;

    let pending = Approval::example().with_request(|request| {
        request.create_time = jiff::Timestamp::now();
        request.operation.workspace_id = WorkspaceId::parse("l2").unwrap();
        request.operation.action = Action::parse("deploy").unwrap();
        request.operation.request_hash =
            approval_api::digest::RequestHash::parse(&"11".repeat(32)).unwrap();
        request.operation.denial_hash = request.operation.request_hash;
    });
    let namespace = Namespace::default_namespace();

    for maintenance in ["", "ANALYZE"] {
        database.execute(maintenance).await;
        let read = async |store: Store| store.history(&namespace, &[&pending.request], 200).await;
        assert_eq!(cheaply(&database, read).await.unwrap()[&pending.id()].len(), 5);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn namespaces_with_pending_requests_are_found_without_visiting_the_others() {
    let database = large_tenant().await;
    let [busy, idle] = ["default", "small-1"].map(|name| Namespace::parse(name).unwrap());
    for (among, expected) in [
        (Selector::All, vec![busy.clone()]),
        (Selector::Some(vec![busy.clone(), idle.clone()]), vec![busy]),
        (Selector::Some(vec![idle]), vec![]),
    ] {
        let read = async |store: Store| store.namespaces_with_pending(&among, 20).await;
        assert_eq!(cheaply(&database, read).await.unwrap(), expected);
    }
}
