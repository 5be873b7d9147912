//! Compares what one requester can cost two builds, with contexts and reasons of the largest size.

use std::{
    path::Path,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use approval_client::proto::{
    DecideRequest, Decision, Outcome, PutWorkspaceRequest, RequireApprovalRequest,
    RequireApprovalResponse, Workspace, workspace_service_client::WorkspaceServiceClient,
};
use futures_util::{StreamExt, future::join_all, stream};
use prost_types::{Struct, Value};
use tokio::time::sleep;
use tonic::Status;

use crate::{
    bench::{Bench, CURRENT_BINARY, Caller, Deployment, percentile, resources::counter},
    counts::set_clock_offset,
    remote::print_row,
};

const POLICY: &str = r#"
[actions.deploy]
max_pending = 10000
series_key = []

[actions.refund]
fields = { n = "number" }
max_pending = 10000
cases = [{ when = "true", allow = true, budget = { name = "refunds", max_calls = 1, window = "24h" } }]

[actions.release]
series_key = []

[actions.upload]
max_pending = 10000

[actions.launch]
approvals_required = 10
max_pending = 10000

[[bindings]]
role = "approver"
groups = ["tokens:members"]
workspaces = ["*"]
actions = ["launch"]

[[bindings]]
role = "admin"
principals = ["tokens:lead"]
workspaces = ["*"]
"#;

const CONTEXT_BYTES: usize = 65_000;

/// The longest reason has this many characters.
const REASON_CHARS: usize = 2_000;

const ROWS: [&str; 11] = [
    "MiB for 30 calls in series with 100 large contexts each",
    "MiB for 30 calls on a budget, with five long reasons",
    "MiB for the denial of an operation of 4,500 people",
    "transactions before a denial, beside 600 refused calls",
    "denials that fail beside those, of 11",
    "ms for a denial beside 800 calls in full series, median",
    "denials that fail beside those, of 7",
    "MiB for 400 waiting calls for the largest request",
    "MiB for a move with 256 of the largest requests",
    "MiB for the expiry of 256 of the largest requests",
    "KB of verdicts in each of those",
];

pub async fn compare(baseline: &Path) {
    let new = measure(Path::new(CURRENT_BINARY)).await;
    let old = measure(baseline).await;
    println!("{:<56} {:>8} {:>8} {:>9}", "large requests", "new", "old", "new / old");
    for (index, name) in ROWS.into_iter().enumerate() {
        print_row(name, [new[index], old[index]]);
    }
}

async fn measure(program: &Path) -> Vec<f64> {
    let mut files = Deployment::default();
    files.policy += POLICY;
    let start = || Bench::deploy(program, &files);
    let mut figures = vec![
        calls_in_series(start().await).await,
        calls_on_a_budget(start().await).await,
        denial_for_thousands(start().await).await,
    ];
    figures.extend(denials_beside_refused_calls(start().await).await);
    figures.extend(denials_beside_full_series(start().await).await);
    figures.extend(largest_requests(start().await).await);
    figures
}

fn request(workspace: usize, action: &str, number: usize, bytes: usize) -> RequireApprovalRequest {
    let mut fields = vec![("n".to_owned(), Value::from(number as f64))];
    if bytes > 0 {
        fields.push(("data".to_owned(), Value::from("x".repeat(bytes))));
    }
    RequireApprovalRequest {
        workspace_id: format!("w{workspace}"),
        action: action.to_owned(),
        context: Some(Struct { fields: fields.into_iter().collect() }.into()),
        ..Default::default()
    }
}

/// The same call with each of the five longest reasons.
fn with_reasons(request: RequireApprovalRequest) -> [RequireApprovalRequest; 5] {
    ["😀", "😁", "😂", "😃", "😄"].map(|symbol| RequireApprovalRequest {
        reason: symbol.repeat(REASON_CHARS),
        ..request.clone()
    })
}

async fn ask(
    caller: &Caller,
    request: RequireApprovalRequest,
) -> Result<RequireApprovalResponse, Status> {
    Ok(caller.0.clone().require_approval(request).await?.into_inner())
}

/// Returns the id of each call's approval, or an empty string if a budget has allowed it.
async fn ask_all(
    bench: &Bench,
    calls: impl IntoIterator<Item = RequireApprovalRequest>,
) -> Vec<String> {
    let backend = bench.caller("backend").await;
    let answers = stream::iter(calls).map(|call| ask(&backend, call)).buffered(32);
    answers.map(|answer| answer.unwrap().approval.unwrap_or_default().id).collect().await
}

async fn decide(caller: &Caller, approval_id: &str, decision: Decision) -> Result<(), Status> {
    let request = DecideRequest {
        approval_id: approval_id.to_owned(),
        decision: decision.into(),
        reason: "no".to_owned(),
        ..Default::default()
    };
    caller.0.clone().decide(request).await.map(drop)
}

/// Copies each pending request, so that it is pending for so many people. The API would take
/// minutes.
async fn copy_for_people(bench: &Bench, people: i32) {
    let copy = "INSERT INTO approval_authority.approvals
        SELECT copy.* FROM approval_authority.approvals AS a, generate_series(2, $1) AS n,
            jsonb_populate_record(
                a, jsonb_build_object('id', gen_random_uuid(), 'on_behalf_of', 'person ' || n)
            ) AS copy
        WHERE a.state = 'PENDING'";
    bench.connect().await.execute(copy, &[&people]).await.unwrap();
}

/// How much the peak memory of a new server grows during some work.
async fn growth_mib(bench: &mut Bench, work: impl AsyncFnOnce(&Bench)) -> f64 {
    bench.restart_server().await;
    let before = bench.server_kib();
    work(bench).await;
    (counter(bench.server_pid(), "status", "VmHWM:") - before) as f64 / 1024.0
}

/// Sends one new call for each of 30 workspaces, all at once.
async fn one_call_for_each_workspace(bench: &mut Bench, action: &str) -> f64 {
    growth_mib(bench, async |bench| {
        let backend = bench.caller("backend").await;
        let call = |workspace| RequireApprovalRequest {
            on_behalf_of: "somebody else".to_owned(),
            ..request(workspace, action, 0, 0)
        };
        let answers = join_all((0..30).map(|workspace| ask(&backend, call(workspace)))).await;
        if let Some(status) = answers.into_iter().find_map(Result::err) {
            println!("a call for {action} failed: {}", status.message());
        }
    })
    .await
}

async fn calls_in_series(mut bench: Bench) -> f64 {
    ask_all(&bench, (0..30).map(|workspace| request(workspace, "deploy", 0, CONTEXT_BYTES))).await;
    copy_for_people(&bench, 100).await;
    one_call_for_each_workspace(&mut bench, "deploy").await
}

/// The first call uses up the budget.
async fn calls_on_a_budget(mut bench: Bench) -> f64 {
    ask_all(&bench, [request(30, "refund", 0, 0)]).await;
    let requests = (0..30).map(|workspace| request(workspace, "refund", 0, 0));
    ask_all(&bench, requests.flat_map(with_reasons)).await;
    copy_for_people(&bench, 100).await;
    one_call_for_each_workspace(&mut bench, "refund").await
}

async fn denial_for_thousands(mut bench: Bench) -> f64 {
    let ids = ask_all(&bench, [request(0, "upload", 0, CONTEXT_BYTES)]).await;
    copy_for_people(&bench, 4_500).await;
    growth_mib(&mut bench, async |bench| {
        if let Err(status) = decide(&bench.caller("alice").await, &ids[0], Decision::Deny).await {
            println!("the denial for 4,500 people failed: {}", status.message());
        }
    })
    .await
}

/// The most transactions that one of 11 denials waits for, and how many of them fail. Each call
/// names one large approval and its key, but is for another operation.
async fn denials_beside_refused_calls(mut bench: Bench) -> [f64; 2] {
    let idempotency_key = "attempt-1".to_owned();
    let large =
        RequireApprovalRequest { idempotency_key, ..request(0, "upload", 0, CONTEXT_BYTES) };
    let approval_id = ask_all(&bench, with_reasons(large.clone())).await.remove(0);
    decide(&bench.caller("alice").await, &approval_id, Decision::Approve).await.unwrap();
    ask_all(&bench, [large.clone()]).await;
    let others = ask_all(&bench, (0..11).map(|n| request(1, "upload", n, 0))).await;

    let relay = bench.restart_behind_relay(Duration::from_millis(2)).await;
    let backend = bench.caller("backend").await;
    let alice = bench.caller("alice").await;
    let refused_call = async |number| {
        let call = RequireApprovalRequest {
            approval_id: approval_id.clone(),
            idempotency_key: large.idempotency_key.clone(),
            ..request(2, "upload", number, 0)
        };
        ask(&backend, call).await.unwrap_err();
    };
    let deny_all = async {
        let mut most_transactions = 0;
        let mut failures = 0;
        for id in &others {
            let before = relay.transactions();
            failures += usize::from(decide(&alice, id, Decision::Deny).await.is_err());
            most_transactions = most_transactions.max(relay.transactions() - before);
        }
        [most_transactions as f64, failures as f64]
    };
    under_load(Load { callers: 600, warm_up_calls: 1_200 }, refused_call, deny_all).await
}

/// The median time of 7 denials, and how many of them fail. Within the default limits, a requester
/// has filled a series in each of 128 workspaces, so each of its calls reads 100 requests.
async fn denials_beside_full_series(bench: Bench) -> [f64; 2] {
    ask_all(&bench, (0..128).map(|workspace| request(workspace, "release", 0, 0))).await;
    copy_for_people(&bench, 100).await;
    let others = ask_all(&bench, (0..7).map(|n| request(128, "upload", n, 0))).await;

    let backend = bench.caller("backend").await;
    let alice = bench.caller("alice").await;
    let refused_call = async |index: usize| {
        let number = index + 1;
        ask(&backend, request(number % 128, "release", number, 0)).await.unwrap_err();
    };
    let deny_all = async {
        let mut times = Vec::new();
        let mut failures = 0;
        for id in &others {
            let start = Instant::now();
            failures += usize::from(decide(&alice, id, Decision::Deny).await.is_err());
            times.push(start.elapsed());
        }
        [percentile(&mut times, 50).as_secs_f64() * 1e3, failures as f64]
    };
    under_load(Load { callers: 800, warm_up_calls: 1_000 }, refused_call, deny_all).await
}

struct Load {
    callers: usize,
    warm_up_calls: usize,
}

/// Runs `measurement` after the warm-up, while all callers repeat `call`. Calls are numbered from
/// zero.
async fn under_load<T>(
    load: Load,
    call: impl AsyncFn(usize),
    measurement: impl Future<Output = T>,
) -> T {
    let sent = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);
    let keep_calling = async || {
        while !is_over.load(Ordering::Relaxed) {
            call(sent.fetch_add(1, Ordering::Relaxed)).await;
        }
    };
    let measure = async {
        while sent.load(Ordering::Relaxed) < load.warm_up_calls {
            sleep(Duration::from_millis(10)).await;
        }
        let result = measurement.await;
        is_over.store(true, Ordering::Relaxed);
        result
    };
    tokio::join!(join_all((0..load.callers).map(|_| keep_calling())), measure).1
}

/// Gives all requests the verdicts of nine people with two principals each. Returns their size in
/// KB.
async fn add_verdicts(bench: &Bench) -> f64 {
    let client = bench.connect().await;
    client.batch_execute("SET session_replication_role = replica").await.unwrap();
    let add = "UPDATE approval_authority.approvals SET verdicts = (
            SELECT jsonb_agg(jsonb_build_object(
                'approver', issuer || ':member' || n, 'decision', 'APPROVE',
                'reason', repeat('😀', 2000), 'time', create_time))
            FROM generate_series(1, 9) AS n, unnest(ARRAY['corp', 'tokens']) AS issuer
        )
        RETURNING pg_column_size(verdicts)";
    let rows = client.query(add, &[]).await.unwrap();
    f64::from(rows[0].get::<_, i32>(0)) / 1e3
}

async fn put_workspace(bench: &Bench, id: &str, parent: &str) {
    let workspace =
        Workspace { id: id.to_owned(), parent_id: parent.to_owned(), ..Default::default() };
    let mut client = WorkspaceServiceClient::new(bench.channel_of(&bench.servers[0], "lead").await);
    client.put_workspace(PutWorkspaceRequest { workspace: Some(workspace) }).await.unwrap();
}

/// Waiting calls, a move and expiry, for requests that also have the most verdicts.
async fn largest_requests(mut bench: Bench) -> [f64; 4] {
    for (id, parent) in [("old", ""), ("new", ""), ("w0", "old")] {
        put_workspace(&bench, id, parent).await;
    }
    let requests = [0, 1].map(|workspace| request(workspace, "launch", 0, CONTEXT_BYTES));
    ask_all(&bench, requests.into_iter().flat_map(with_reasons)).await;
    let verdict_kb = add_verdicts(&bench).await;
    copy_for_people(&bench, 256).await;
    let waiting = growth_mib(&mut bench, async |bench| {
        let backend = bench.caller("backend").await;
        let wait = Duration::from_secs(40).try_into().ok();
        let retry = async |n: usize| {
            // Calls that arrive together would share one copy.
            sleep(Duration::from_millis(75) * n as u32).await;
            let call = RequireApprovalRequest { wait, ..request(0, "launch", 0, CONTEXT_BYTES) };
            assert_eq!(ask(&backend, call).await.unwrap().outcome(), Outcome::Pending);
        };
        join_all((0..400).map(retry)).await;
    });
    let waiting = waiting.await;
    let moving =
        growth_mib(&mut bench, async |bench| put_workspace(bench, "w0", "new").await).await;
    let expiring = growth_mib(&mut bench, async |bench| {
        set_clock_offset(bench, 7 * 24 * 60).await;
        let client = bench.connect().await;
        let open = "SELECT FROM approval_authority.open_approvals WHERE namespace <> '*' LIMIT 1";
        while client.query_opt(open, &[]).await.unwrap().is_some() {
            sleep(Duration::from_millis(100)).await;
        }
    });
    [waiting, moving, expiring.await, verdict_kb]
}
