//! Lists and lookups among 30,000 closed approvals and 10,000 pending ones.

use std::{path::Path, time::Instant};

use approval_client::proto::Outcome;
use approval_display::short_id;
use jiff::{SignedDuration, Timestamp};

use crate::{
    bench::{Bench, Deployment, inbox::Inbox, place::Place, table::Row},
    terminal,
    timing::{ROUNDS, median_ms, median_of},
};

const CLOSED_APPROVALS: usize = 30_000;

/// The number of workspaces in `bench/history.sql`.
const WORKSPACES: usize = 100;

const CYCLES: usize = 400;

const ADD_PENDING: &str = "
    INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context,
        request_hash, requested_by, on_behalf_of, reason, approvals_required, approved_ttl_ms,
        deny_cooldown_ms, policy_digest, create_time, state, version, expire_time)
    SELECT 'default', (lpad(to_hex(floor(extract(epoch FROM t.time) * 1000)::bigint), 12, '0')
            || left(md5('pending' || n), 20))::uuid,
        'p' || n, 'delete_workspace', '{}', sha256(''), 'tokens:backend', '', '', 1, 3600000,
        900000, '', t.time, 'PENDING', 1, t.time + interval '1 day'
    FROM generate_series(1, 10000) AS n
    CROSS JOIN LATERAL (SELECT now() - n * interval '1 second' AS time) AS t";

const OLDEST_ID: &str = "SELECT a.id::text FROM approval_authority.approvals AS a
    WHERE a.namespace = 'default' ORDER BY a.id LIMIT 1";

pub async fn measure(program: &Path) -> Vec<Row> {
    let (bench, inbox) = with_history(program).await;
    let owner = bench.connect().await;
    let oldest: String = owner.query_one(OLDEST_ID, &[]).await.unwrap().get(0);

    let mut rows =
        vec![list(&bench).await, search(&inbox, &oldest).await, list_by_person(&bench).await];

    owner.batch_execute(ADD_PENDING).await.unwrap();
    owner.batch_execute("VACUUM ANALYZE").await.unwrap();
    rows.extend(find_pending(&bench, "show").await);
    rows.extend(find_pending(&bench, "approve").await);
    rows.push(show_oldest(&bench, &oldest).await);
    rows
}

/// Two databases take turns, and one lacks the index of short ids.
pub async fn measure_index(program: &Path) -> Vec<Row> {
    let (with, _) = with_history(program).await;
    let (without, _) = with_history(program).await;
    let drop_index = "DROP INDEX approval_authority.approvals_id_suffix_idx";
    without.connect().await.batch_execute(drop_index).await.unwrap();

    let mut sides = Vec::new();
    for bench in [&with, &without] {
        sides.push((bench.caller("backend").await, bench.caller("alice").await, Vec::new()));
    }
    let place = Place::within("default", WORKSPACES, 0);
    for number in 0..CYCLES {
        let operation = place.operation(number);
        for (backend, alice, times) in &mut sides {
            let start = Instant::now();
            alice.approve(&backend.ask_about(&operation).await).await;
            assert_eq!(backend.ask_about(&operation).await.outcome(), Outcome::Approved);
            times.push(start.elapsed());
        }
    }

    let medians: Vec<f64> = sides.into_iter().map(|(_, _, times)| median_of(times)).collect();
    let work = "a cycle with the index of short ids / without (target 1.03)";
    vec![Row::ratio(work, medians[0], medians[1], "ms")]
}

async fn with_history(program: &Path) -> (Bench, Inbox) {
    let mut deployment = Deployment::default();
    let inbox = Inbox::add_to(&mut deployment);
    let bench = Bench::deploy(program, &deployment).await;
    fill_history(&bench, CLOSED_APPROVALS).await;
    inbox.sign_in(&bench).await;
    (bench, inbox)
}

/// Adds closed approvals to the default namespace, which must not exist yet.
pub async fn fill_history(bench: &Bench, approvals: usize) {
    Place::begin(bench, &["default".to_owned()], WORKSPACES).await;

    let now = Timestamp::now();
    let fill = format!(
        include_str!("../bench/history.sql"),
        start = now - SignedDuration::from_hours(24 * 80),
        end = now - SignedDuration::from_hours(24),
        rows = approvals,
        revision = 0
    );
    let owner = bench.connect().await;
    for statement in [fill.as_str(), "VACUUM ANALYZE", "CHECKPOINT"] {
        owner.batch_execute(statement).await.unwrap();
    }
}

async fn list(bench: &Bench) -> Row {
    let page = median_ms(async || drop(terminal::run(bench, &["list", "--limit", "50"]).await));
    let page = page.await;

    // Only three times, because older builds take several seconds.
    let mut times = Vec::new();
    for _ in 0..3 {
        let start = Instant::now();
        terminal::run_in_terminal(bench, &["list"]).await;
        times.push(start.elapsed());
    }
    Row::ratio("`list` in a terminal / `list --limit 50` (target 1)", median_of(times), page, "ms")
}

/// Nothing matches, so every approval and budget use is a candidate.
async fn list_by_person(bench: &Bench) -> Row {
    let list_ms = async |arguments: &[&str]| {
        median_ms(async || drop(terminal::run(bench, arguments).await)).await
    };
    let filtered = list_ms(&["list", "--limit", "50", "--person", "kim@corp.example"]).await;
    let all = list_ms(&["list", "--limit", "50"]).await;
    Row::ratio("`list --person` without a match / `list --limit 50`", filtered, all, "ms")
}

async fn search(inbox: &Inbox, id: &str) -> Row {
    let path = format!("/history?words={}", short_id(id));
    let search = median_ms(async || drop(inbox.text(&path).await)).await;
    let first_page = median_ms(async || drop(inbox.text("/history").await)).await;
    let work = "the history's search for the oldest short id / its first page (target 5)";
    Row::ratio(work, search, first_page, "ms")
}

/// Runs the command on new requests, which it names in each of three ways.
async fn find_pending(bench: &Bench, command: &str) -> Vec<Row> {
    let backend = bench.caller("backend").await;
    let mut medians = Vec::new();
    for (number, name) in ["full id", "short id", "workspace"].into_iter().enumerate() {
        let mut times = Vec::new();
        for round in 0..ROUNDS / 2 + 1 {
            let mut operation = Place::within("default", 1, 0).operation(0);
            operation.workspace = format!("{command}-{number}-{round}");
            let approval = backend.ask_about(&operation).await.approval.unwrap();
            let names = [approval.id.as_str(), short_id(&approval.id), &operation.workspace];
            let mut arguments = vec![command, names[number]];
            if command == "approve" {
                arguments.extend(["--request-hash", approval.request_hash.as_str()]);
            }

            let start = Instant::now();
            terminal::run(bench, &arguments).await;
            times.push(start.elapsed());
        }
        medians.push((name, median_of(times)));
    }

    let (_, by_full_id) = medians.remove(0);
    let rows = medians.into_iter().map(|(name, time)| {
        Row::ratio(
            &format!("`{command}` by {name} / by full id (target 5)"),
            time,
            by_full_id,
            "ms",
        )
    });
    rows.collect()
}

async fn show_oldest(bench: &Bench, id: &str) -> Row {
    // The command fails after its output, because the history's hashes are made up.
    let is_shown = async |name: &str| {
        let output = terminal::command(bench, "alice", &["show", name]).output().await.unwrap();
        String::from_utf8_lossy(&output.stdout).contains(id)
    };

    let work = "`show` of the oldest approval by short id / by full id";
    if !is_shown(short_id(id)).await {
        return Row::text(work, "not found");
    }
    let short = median_ms(async || assert!(is_shown(short_id(id)).await)).await;
    let full = median_ms(async || assert!(is_shown(id).await)).await;
    Row::ratio(work, short, full, "ms")
}
