//! `stats` and `GetStats`.

use std::{collections::BTreeMap, time::Duration};

use approval_api::{names::Namespace, proto::v1alpha::GetStatsRequest};
use approval_client::proto::{
    OperationResult, ReportResultRequest, ResumeRequest, RevokeApprovalRequest, StopRequest,
    WithdrawApprovalRequest,
};
use approval_core::approval::category::Category;
use approval_store::approvals::listing::Selection;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use test_support::{
    database::Database,
    documents::recipe,
    export::json_ids,
    fixture::Fixture,
    harness::Caller,
    program::Person,
    samples::{budgets::refund, history::fill},
    server::{ServerBuilder, policy_text},
};

#[tokio::test]
async fn stats_prints_each_action_and_its_hints_for_the_callers_workspaces() {
    let Fixture { database, server, .. } = Fixture::new().await;
    // One chunk, because the server stops counting between chunks if it is slow.
    fill(&database, 450).await;
    let viewer = Person::of("viewer", server.address);
    let tree = Person::of("tree-approver", server.address);
    let all = viewer.runs(&["stats"]).await;
    let text = all.out.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    for words in [
        "requests: 962 (782 approved, 150 denied, 30 expired undecided, 0 withdrawn undecided, \
         0 cancelled undecided, 0 pending)",
        "\napproved: 782 of 932 decided (84 %)\n",
        "\nrun_command 412 412 0 0 0 0 0\n",
        "\nrun_command 412 0 14 0 398 0 0 4 s\n",
        "\nrun_command: 412 approved and none denied, median 4 s. Consider a case or a budget.\n",
        "\ndeploy: 30 expired undecided, and 70 were decided.",
    ] {
        assert!(text.contains(words), "{words}: {all:?}");
    }
    assert!(!text.contains("tokens:") && all.err.is_empty(), "{all:?}");

    for ran in [tree.runs(&["stats"]).await, viewer.runs(&["stats", "--workspace", "tree"]).await] {
        assert!(ran.out.contains("requests: 412 ") && !ran.out.contains("deploy"), "{ran:?}");
    }
    let hidden = tree.runs(&["stats", "--workspace", "w1"]).await;
    assert!(hidden.out.ends_with(": no requests for w1 in the namespace default\n"), "{hidden:?}");
    let too_long = viewer.runs(&["stats", "--since", "2001-01-01"]).await;
    assert!(too_long.code != Some(0) && too_long.err.contains("400 days"), "{too_long:?}");
}

#[tokio::test]
async fn unknown_results_have_their_own_column() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let used = alice.approve(&backend.require_pending_id("w1", "secret_write").await).await;
    backend.require("w1", "secret_write").await;
    backend.report(&used.id, OperationResult::Unknown, "").await.unwrap();
    let table = Person::of("viewer", server.address).runs(&["stats"]).await.out;
    let words = table.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("secret_write 1 0 0 1 0 0 0 "), "{table}");
}

#[tokio::test]
async fn limited_list_of_a_figure_continues_without_a_gap() {
    let Fixture { database, server, .. } = Fixture::new().await;
    fill(&database, 0).await;
    let viewer = Person::of("viewer", server.address);
    let failed = ["list", "--counted-as", "failed", "--output", "json"];
    let list = async |more: &[&str]| viewer.runs(&[&failed[..], more].concat()).await.out;

    let first = list(&["--limit", "3"]).await;
    let token = serde_json::from_str::<Value>(&first).unwrap()["nextPageToken"].take();
    let rest = list(&["--page-token", token.as_str().unwrap()]).await;

    let all = json_ids(list(&[]).await);
    assert_eq!(all.len(), 16);
    assert_eq!(json_ids(first), all[..3]);
    assert_eq!(json_ids(rest), all[3..]);
}

#[tokio::test]
async fn count_adds_up_all_chunks() {
    let database = Database::new().await;
    fill(&database, 4_500).await;
    let store = database.store();
    let namespace = Namespace::default_namespace();
    let period = Timestamp::now() - SignedDuration::from_hours(30 * 24)..Timestamp::now();

    let counted =
        store.stats(&namespace, &Selection::All, None, period, Duration::MAX, || async {});
    let total = counted.await.unwrap().stats.total;

    assert_eq!(total.count(Category::Approved), 3482);
    assert_eq!(total.count(Category::Denied), 1500);
    assert_eq!(total.count(Category::ExpiredUndecided), 30);
    assert_eq!(total.count(Category::Requests), 5012);
}

#[tokio::test]
async fn count_that_runs_out_of_time_says_where_it_begins() {
    let database = Database::new().await;
    fill(&database, 4_500).await;
    let store = database.store();
    let namespace = Namespace::default_namespace();
    let period = Timestamp::now() - SignedDuration::from_hours(30 * 24)..Timestamp::now();

    let counted = store
        .stats(&namespace, &Selection::All, None, period, Duration::ZERO, || async {})
        .await
        .unwrap();

    let since = counted.stats.period.start;
    let counted_requests = i64::from(counted.stats.total.count(Category::Requests));
    let later =
        format!("SELECT count(*) FROM approval_authority.approvals WHERE create_time >= '{since}'");
    assert!(counted.is_truncated && counted_requests > 0 && counted.stats.days.len() < 20);
    assert_eq!(counted_requests, database.count(&later).await);
}

/// The fields of `Stats` in JSON, in the order of [`Counts`].
const FIELDS: [&str; 11] = [
    "requests",
    "approved",
    "denied",
    "expired",
    "withdrawn",
    "cancelled",
    "pending",
    "used",
    "unused",
    "failed",
    "budgetUses",
];

/// Counts by day, by action, and for "total".
type Counts = BTreeMap<String, [i64; 11]>;

/// The same counts from the events alone, and then the median and the 90th percentile.
const FROM_THE_LOG: &str = "
    WITH story AS (
        SELECT to_char(min(e.event_time) AT TIME ZONE 'UTC', 'YYYY-MM-DD') AS day,
            coalesce(min(a.action), min(e.budget_use ->> 'action')) AS action,
            array_agg(e.type) AS types, bool_or(e.result = 'FAILED') AS failed,
            bool_or(e.type = 'EXPIRED') AS lapsed,
            floor(extract(epoch FROM min(e.event_time) FILTER (WHERE e.type IN ('APPROVED', 'DENIED')) - min(e.event_time)))::bigint AS seconds
        FROM approval_authority.events AS e LEFT JOIN approval_authority.approvals AS a ON a.id = e.approval_id
        WHERE e.type NOT IN ('STOPPED', 'RESUMED') GROUP BY coalesce(e.approval_id::text, e.revision::text))
    SELECT coalesce(day, action, 'total'), ARRAY[
        count(*) FILTER (WHERE types @> '{REQUESTED}'), count(*) FILTER (WHERE types @> '{APPROVED}'),
        count(*) FILTER (WHERE types @> '{DENIED}'), count(*) FILTER (WHERE seconds IS NULL AND lapsed),
        count(*) FILTER (WHERE seconds IS NULL AND types @> '{WITHDRAWN}'),
        count(*) FILTER (WHERE seconds IS NULL AND types @> '{CANCELLED}'),
        count(*) FILTER (WHERE types <@ '{REQUESTED,ESCALATED}'), count(*) FILTER (WHERE types @> '{CONSUMED}'),
        count(*) FILTER (WHERE types @> '{APPROVED}' AND types && '{EXPIRED,WITHDRAWN,REVOKED,CANCELLED}'),
        count(*) FILTER (WHERE failed), count(*) FILTER (WHERE types @> '{BUDGET_USED}')],
        percentile_disc(ARRAY[0.5, 0.9]) WITHIN GROUP (ORDER BY seconds)
    FROM story GROUP BY GROUPING SETS (day, action, ())";

/// One day of traffic, `days_ago`. The day and a request's number choose its fate.
async fn one_day(database: &Database, [backend, alice]: [&Caller; 2], days_ago: i64) {
    let mut requester = backend.approvals.clone();
    let mut approver = alice.approvals.clone();
    let mut requests = Vec::new();
    database.set_clock_offset(&format!("{} hours", -24 * days_ago)).await;
    for n in 0..3 + days_ago % 4 {
        let workspace = format!("w{days_ago}-{n}");
        let action = if n % 2 == 0 { "delete_workspace" } else { "secret_write" };
        requests.push((backend.require_pending_id(&workspace, action).await, workspace, action));
    }
    for _ in 0..days_ago % 3 {
        backend.require_not_gated(refund("w1", 5.0)).await;
    }
    database.set_clock_offset(&format!("{} seconds", -86_400 * days_ago + 7 * days_ago)).await;
    for (n, (approval_id, workspace, action)) in (0..).zip(requests) {
        let fate = (days_ago + 2 * n) % 9;
        let reason = "a test".to_owned();
        if fate >= 4 {
            alice.approve(&approval_id).await;
        }
        match fate {
            1 => drop(alice.deny(&approval_id).await),
            2 | 4 => {
                let withdraw = WithdrawApprovalRequest { approval_id, ..Default::default() };
                requester.withdraw_approval(withdraw).await.unwrap();
            }
            3 => {
                let stop = StopRequest {
                    workspace_id: workspace,
                    reason: reason.clone(),
                    ..Default::default()
                };
                let stop_id = approver.stop(stop).await.unwrap().into_inner().stop.unwrap().id;
                let resume = ResumeRequest { stop_id, reason, ..Default::default() };
                approver.resume(resume).await.unwrap();
                // The sweep runs in the background. If the clock jumped to the next day first, the
                // request would expire instead of being cancelled.
                database.until_swept().await;
            }
            5 => {
                let revoke = RevokeApprovalRequest { approval_id, reason, ..Default::default() };
                approver.revoke_approval(revoke).await.unwrap();
            }
            6 | 7 => {
                backend.require(&workspace, action).await;
                let result =
                    if fate == 6 { OperationResult::Failed } else { OperationResult::Succeeded };
                let report = ReportResultRequest {
                    approval_id,
                    result: result.into(),
                    ..Default::default()
                };
                requester.report_result(report).await.unwrap();
            }
            // It expires, undecided or unused.
            _ => {}
        }
    }
}

fn from_the_export(csv: &str) -> Counts {
    let mut counts = Counts::new();
    for row in csv::Reader::from_reader(csv.as_bytes()).deserialize() {
        let row: BTreeMap<String, String> = row.unwrap();
        let outcome = &*row["outcome"];
        let is_decided = !row["decided_utc"].is_empty();
        let is_closed = ["expired", "withdrawn", "revoked", "cancelled"].contains(&outcome);
        let is_lapsed = outcome == "expired";
        let facts = [
            row["budget"].is_empty(),
            is_decided && outcome != "denied",
            outcome == "denied",
            !is_decided && is_lapsed,
            !is_decided && outcome == "withdrawn",
            !is_decided && outcome == "cancelled",
            outcome == "pending",
            outcome == "consumed",
            is_decided && is_closed,
            row["result"] == "failed",
            !row["budget"].is_empty(),
        ];
        for key in [&row["requested_utc"][..10], row["action"].as_str(), "total"] {
            let counts = counts.entry(key.to_owned()).or_default();
            counts.iter_mut().zip(facts).for_each(|(count, fact)| *count += i64::from(fact));
        }
    }
    counts
}

#[tokio::test]
#[ignore = "slow"]
async fn export_stats_and_event_log_agree_on_a_month_of_traffic() {
    let database = Database::new().await;
    database.set_clock_offset("-720 hours").await;
    let server = ServerBuilder::new(&database.url)
        .policy(&(policy_text() + &recipe("Budgets")))
        .start()
        .await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    for days_ago in (0..=30).rev() {
        one_day(&database, [&backend, &alice], days_ago).await;
    }
    // Requests of yesterday expire now, and nothing else for an hour.
    database.set_clock_offset("10 minutes").await;
    let unsettled = "SELECT count(*) FROM approval_authority.approvals
        WHERE state IN ('PENDING', 'APPROVED') AND expire_time <= approval_authority.clock()";
    database.until_none(unsettled).await;

    let day = |days: i64| {
        (Timestamp::now() + SignedDuration::from_hours(24 * days)).strftime("%F").to_string()
    };
    let viewer = Person::of("viewer", server.address);
    let since = day(-32);
    let until = day(2);
    let run = async |command, format| {
        viewer.runs(&[command, "--since", &since, "--until", &until, "--output", format]).await
    };
    let exported = from_the_export(&run("list", "csv").await.out);
    let stats: Value = serde_json::from_str(&run("stats", "json").await.out).unwrap();
    let mut groups = BTreeMap::from([("total", &stats["total"])]);
    for (list, key) in [("days", "date"), ("actions", "action")] {
        let list = stats[list].as_array().unwrap();
        groups.extend(list.iter().map(|one| (one[key].as_str().unwrap(), &one["stats"])));
    }
    let counts = |stats: &Value| FIELDS.map(|field| stats[field].as_i64().unwrap_or(0));
    let mut counted: Counts =
        groups.iter().map(|(key, stats)| ((*key).to_owned(), counts(stats))).collect();
    counted.retain(|_, counts| *counts != [0; 11]);

    let mut logged = Counts::new();
    for row in database.connect().await.query(FROM_THE_LOG, &[]).await.unwrap() {
        let key: &str = row.get(0);
        let counts: Vec<i64> = row.get(1);
        let seconds: Option<Vec<i64>> = row.get(2);
        logged.insert(key.to_owned(), counts.try_into().unwrap());
        let expected: Vec<String> =
            seconds.iter().flatten().map(|seconds| format!("{seconds}s")).collect();
        let times = ["decisionMedian", "decisionP90"].map(|field| groups[key][field].as_str());
        assert_eq!(Vec::from_iter(times.into_iter().flatten()), expected, "{key}");
    }
    assert!(logged.len() > 30 && !logged["total"].contains(&0), "{logged:?}");
    assert_eq!(counted, logged);
    assert_eq!(exported, logged);

    let namespace = Namespace::default_namespace();
    database.store().prune_log(&namespace, SignedDuration::from_hours(10 * 24)).await.unwrap();
    assert!(viewer.runs(&["stats"]).await.err.contains("retention has deleted"));
    let start_time = Some(std::time::SystemTime::now().into());
    let recent =
        alice.reports.clone().get_stats(GetStatsRequest { start_time, ..Default::default() }).await;
    assert_eq!(recent.unwrap().into_inner().deleted_until_time, None);
}
