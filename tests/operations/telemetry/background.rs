//! The metrics of the background jobs: their rounds, and the count of pending approvals.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant, SystemTime},
};

use test_support::{
    database::Database,
    metrics::{numbers, until_page},
    server::ServerBuilder,
    service::Service,
};

/// Inserts pending approvals. `which` is a query for the namespace of each, a number within it, and
/// its creation time.
async fn fill(database: &Database, which: &str) {
    let fill = format!(
        "INSERT INTO approval_authority.logs (namespace, epoch)
            SELECT w.namespace, gen_random_uuid() FROM ({which}) AS w (namespace, n, time) GROUP BY w.namespace;
        INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash, requested_by,
            on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
            create_time, state, version, expire_time)
        SELECT w.namespace, (lpad(to_hex((extract(epoch FROM w.time) * 1000)::bigint), 12, '0') || '7000'
                || '8' || substr(md5(w.namespace || w.n), 1, 15))::uuid,
            'w1', 'delete_workspace', '{{}}', sha256(convert_to(w.namespace || w.n, 'UTF8')), 'tokens:backend', '', '', 1, 1, 1,
            '', w.time, 'PENDING', 1, w.time + interval '50 days'
        FROM ({which}) AS w (namespace, n, time)"
    );
    database.execute(&fill).await;
}

/// When this background job last succeeded; 0 before the first time.
fn last_run(page: &BTreeMap<String, f64>, task: &str) -> f64 {
    let series =
        format!("approval_authority_background_job_last_run_timestamp_seconds{{task=\"{task}\"}}");
    page[&series]
}

#[tokio::test]
async fn count_of_pending_approvals_does_not_depend_on_their_namespaces() {
    let database = Database::new().await;
    let which =
        "SELECT 'tenant-' || least(n, 5), n, clock_timestamp() FROM generate_series(1, 1005) AS n";
    fill(&database, which).await;
    assert_eq!(database.store().count_pending().await.unwrap().0, 1_005);
}

/// Each namespace shows its oldest, however many approvals others have.
#[tokio::test]
#[ignore = "slow"]
async fn pending_approvals_are_counted_up_to_a_limit() {
    let database = Database::new().await;
    let which = "SELECT 'large', n, clock_timestamp() - n * interval '1 second' FROM generate_series(1, 11500) AS n
        UNION ALL SELECT 'small', 1, clock_timestamp() - interval '2 days'";
    fill(&database, which).await;
    let (count, oldest) = database.store().count_pending().await.unwrap();
    assert_eq!(count, 11_001, "eleven chunks of the large one, and all of the small one");
    assert!(oldest > Duration::from_secs(47 * 3600), "{oldest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn pending_approvals_count_until_they_are_settled() {
    let database = Database::new().await;
    let began = Instant::now();
    let which = "SELECT 'default', n, clock_timestamp() - n * interval '1 day' FROM generate_series(1, 3) AS n";
    fill(&database, which).await;
    let mut process = ServerBuilder::new(&database.url).spawn().await;
    let admin = process.admin().await;
    let pending = "approval_authority_pending_approvals";
    let oldest = "approval_authority_pending_oldest_seconds";
    until_page(admin, |page| page.get(pending) == Some(&3.0)).await;
    let waited = numbers(admin).await[oldest] - 3.0 * 86_400.0;
    let range = 0.0..=began.elapsed().as_secs_f64();
    assert!(range.contains(&waited), "{waited} not in {range:?}");

    let settle = "DELETE FROM approval_authority.approvals";
    database.execute(settle).await;
    until_page(admin, |page| page[pending] == 0.0 && page[oldest] == 0.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_failed_round_does_not_count_as_a_run() {
    let database = Database::new().await;
    let owner = database.connect().await;
    // Every round begins by reading one of these tables.
    let hide = "ALTER TABLE approval_authority.logs RENAME TO hidden;
        ALTER TABLE approval_authority.open_approvals RENAME TO hidden_too";
    owner.batch_execute(hide).await.unwrap();
    let began = Instant::now();
    let builder = ServerBuilder::new(&database.url).config("[retention]\nevents = '90d'\n");
    let mut process = builder.spawn().await;
    let admin = process.admin().await;
    let problems = ["cannot read due", "cannot delete", "cannot count"];
    let mut log = String::new();
    while !problems.iter().all(|problem| log.contains(problem)) {
        log += &process.logs("cannot").await.concat();
    }
    let rounds = 1 + began.elapsed().as_secs() as usize / 10;
    for problem in &problems[1..] {
        assert!(
            log.matches(problem).count() <= rounds,
            "the background job waits before it tries again: {log}"
        );
    }
    let each = |page: &BTreeMap<String, f64>| {
        ["deadlines", "retention", "pending"].map(|task| last_run(page, task))
    };
    assert_eq!(each(&numbers(admin).await), [0.0; 3]);

    let now = || {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        since.unwrap().as_secs() as f64
    };
    let before = now();
    let show = "ALTER TABLE approval_authority.hidden RENAME TO logs;
        ALTER TABLE approval_authority.hidden_too RENAME TO open_approvals";
    owner.batch_execute(show).await.unwrap();
    until_page(admin, |page| each(page).iter().all(|last| *last > 0.0)).await;
    for last in each(&numbers(admin).await) {
        assert!((before..=now()).contains(&last), "{last}");
    }
}

/// A transaction that locks an approval is the usual reason.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_round_does_not_count_if_an_approval_is_still_due() {
    let service = Service::new().await;
    let held = service.pending().await;
    let mut other = service.database.connect().await;
    let holder = other.transaction().await.unwrap();
    let lock = format!("SELECT FROM approval_authority.approvals WHERE id = '{held}' FOR UPDATE");
    holder.execute(&lock, &[]).await.unwrap();
    service.database.set_clock_offset("8 days").await;
    let mut process = ServerBuilder::new(&service.database.url).spawn().await;
    let admin = process.admin().await;
    process.logs("cannot update a due approval").await;
    assert_eq!(last_run(&numbers(admin).await, "deadlines"), 0.0);
    holder.rollback().await.unwrap();
    until_page(admin, |page| last_run(page, "deadlines") > 0.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_round_does_not_count_if_one_log_failed() {
    let service = Service::new().await;
    service.pending().await;
    service.database.set_clock_offset("121 days").await;
    let owner = service.database.connect().await;

    let may = async |word: &str, to: &str| {
        let function = "EXECUTE ON FUNCTION approval_authority.prune_log(text, bigint, integer)";
        let statement = format!("{word} {function} {to} approval_authority_service");
        owner.batch_execute(&statement).await.unwrap();
    };

    may("REVOKE", "FROM").await;
    let mut process = ServerBuilder::new(&service.database.url)
        .settings(&[("RETENTION__EVENTS", "120d")])
        .spawn()
        .await;
    let admin = process.admin().await;
    process.logs("cannot delete all old data yet").await;
    assert_eq!(last_run(&numbers(admin).await, "retention"), 0.0);

    may("GRANT", "TO").await;
    until_page(admin, |page| last_run(page, "retention") > 0.0).await;
}
