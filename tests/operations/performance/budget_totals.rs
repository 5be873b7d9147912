//! Compares the running totals of budgets with a sum over all uses.

use approval_api::names::Namespace;
use approval_core::approval::budget::{Budget, Usage};
use fastrand::Rng;
use jiff::{SignedDuration, Timestamp};
use test_support::{database::Database, service::principal};
use tokio_postgres::Client;

const STEPS: usize = 150;

/// Some uses in one statement, as a batch writes them.
const APPEND_USES: &str = "
    INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, actor, budget_use, event_time, batch_id)
    SELECT 'default', $1::bigint + n.ordinal, 'BUDGET_USED', 'w1', $2, jsonb_build_object('id', gen_random_uuid(), 'budget', 'refunds', 'amount', n.amount,
        'end_time', $3::timestamptz, 'request_hash', '00'), approval_authority.clock(), gen_random_uuid()
    FROM unnest($4::text[]) WITH ORDINALITY AS n (amount, ordinal)";

const SUM: &str = "SELECT coalesce(sum(amount), 0)::text, count(*)::integer, min(use_time)
    FROM approval_authority.budget_uses WHERE principal = $1 AND use_time > $2";

async fn set_clock(owner: &Client, now: Timestamp) {
    let clock = format!(
        "CREATE OR REPLACE FUNCTION approval_authority.clock() RETURNS timestamptz
        LANGUAGE sql VOLATILE AS $$ SELECT timestamptz '{now}' $$"
    );
    owner.batch_execute(&clock).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn total_equals_the_sum_after_clock_steps_window_changes_and_retention() {
    let database = Database::new().await;
    let store = database.store();
    let owner = database.connect().await;
    let namespace = Namespace::default_namespace();
    store.create_logs(&[namespace.clone()].into()).await.unwrap();

    let hours = |count: usize| SignedDuration::from_hours(count as i64);
    let mut rng = Rng::with_seed(1);
    let mut now: Timestamp = "2027-01-01T00:00:00Z".parse().unwrap();
    let mut revision = 0_i64;
    let mut deleted_events = 0;

    for step in 0..STEPS {
        // One step in four goes back.
        now = now + hours(rng.usize(0..16)) - hours(4);
        set_clock(&owner, now).await;
        let principal = principal(["backend", "backend-2"][rng.usize(0..2)]);
        let end_time = now + hours([1, 30, 200][rng.usize(0..3)]);
        let amount = |_| format!("{}.{}", rng.usize(0..20), rng.usize(0..100));
        let amounts: Vec<String> = (0..=step % 3).map(amount).collect();

        owner
            .execute(APPEND_USES, &[&revision, &principal.as_str(), &end_time, &amounts])
            .await
            .unwrap();
        revision += amounts.len() as i64;
        if step % 5 == 0 {
            deleted_events += store.prune_log(&namespace, hours(24)).await.unwrap();
        }

        for window in [2, 24, 1_000].map(hours) {
            let budget = Budget { name: "refunds".to_owned(), max_sum: None, max_calls: 1, window };
            let row = owner.query_one(SUM, &[&principal.as_str(), &(now - window)]).await;
            let row = row.unwrap();
            let expected = Usage {
                sum: row.get::<_, &str>(0).parse().unwrap(),
                calls: row.get::<_, i32>(1).cast_unsigned(),
                since: row.get(2),
                restore_time: None,
            };
            let usage = store.usage(&namespace, &principal, &budget).await.unwrap();
            assert_eq!(usage, expected, "step {step}, within {window:#}");
        }
    }

    let uses = database
        .count("SELECT count(*) FROM approval_authority.budget_uses WHERE namespace <> '*'")
        .await;
    assert!(deleted_events > 0 && uses < revision / 2, "retention has deleted too little");
}
