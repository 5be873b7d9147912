//! The size and the time of a request's page and of the inbox, for a browser that accepts gzip.

use std::{ops::Range, path::Path, time::Instant};

use approval_api::digest::Context;
use approval_client::proto::{RequireApprovalRequest, context::object};
use futures_util::{StreamExt, stream};

use crate::bench::{Bench, Caller, Deployment, contexts, inbox::Inbox, percentile, table::Row};

const LOADS: u32 = 9;

struct Page {
    kilobytes: f64,
    median_ms: f64,
    /// Of the server and the database together.
    cpu_ms: f64,
    database_ms: f64,
}

pub async fn measure_sidebar(program: &Path) -> Vec<Row> {
    let (bench, inbox) = start(program).await;
    let backend = bench.caller("backend").await;
    let path = ask(&backend, request(0)).await;

    ask_all(&backend, 1..10, request).await;
    let few = load(&bench, &inbox, &path).await;
    let small_inbox = load(&bench, &inbox, "/").await;
    ask_all(&backend, 10..1_000, request).await;
    let many = load(&bench, &inbox, &path).await;
    let large_inbox = load(&bench, &inbox, "/").await;
    let last_page = load(&bench, &inbox, &last_page_path(&inbox).await).await;

    let grouped_path = ask(&backend, grouped_request(0)).await + "?namespace=grouped";
    ask_all(&backend, 1..1_000, grouped_request).await;
    let grouped = load(&bench, &inbox, &grouped_path).await;

    let work = "a request's page with 1,000 pending / with 10";
    let list = "an inbox of 1,000 requests in no group / of 10";
    vec![
        Row::ratio(&format!("{work}: size"), many.kilobytes, few.kilobytes, "KB"),
        Row::ratio(&format!("{work}: server time"), many.median_ms, few.median_ms, "ms"),
        Row::ratio(&format!("{work}: processor time (target 4)"), many.cpu_ms, few.cpu_ms, "ms"),
        Row::ratio(
            &format!("{work}: the database's share"),
            many.database_ms,
            few.database_ms,
            "ms",
        ),
        Row::ratio(
            &format!("{work}, in one group: processor time"),
            grouped.cpu_ms,
            few.cpu_ms,
            "ms",
        ),
        Row::ratio(
            &format!("{list}: size (target 10)"),
            large_inbox.kilobytes,
            small_inbox.kilobytes,
            "KB",
        ),
        Row::ratio(
            "the last page of an inbox of 1,000 requests / its first",
            last_page.median_ms,
            large_inbox.median_ms,
            "ms",
        ),
    ]
}

async fn last_page_path(inbox: &Inbox) -> String {
    let mut path = "/".to_owned();
    while let Some((_, link)) = inbox.text(&path).await.split_once(r#"rel="next" href=""#) {
        path = link.split_once('"').unwrap().0.replace("&#38;", "&");
    }
    path
}

pub async fn measure_large_page(program: &Path) -> Vec<Row> {
    let (bench, inbox) = start(program).await;
    let backend = bench.caller("backend").await;

    let mut rows = Vec::new();
    for (number, name, value) in [
        (1, "a Terraform plan", contexts::terraform_plan(0)),
        (2, "250 manifests", contexts::manifests(0)),
        (3, "30,000 digits", contexts::digits(0)),
    ] {
        let context = Context::new(value.as_object().unwrap().clone()).unwrap();
        let call =
            RequireApprovalRequest { context: Some(object(&context).unwrap()), ..request(number) };
        let page = load(&bench, &inbox, &ask(&backend, call).await).await;

        let context_kilobytes = context.as_str().len() as f64 / 1e3;
        let work = format!("the page of {name}");
        let size = format!("{work} on the wire / its context");
        rows.push(Row::ratio(&size, page.kilobytes, context_kilobytes, "KB"));
        rows.push(Row::value(&format!("{work}: server time"), page.median_ms, "ms"));
    }
    rows
}

async fn start(program: &Path) -> (Bench, Inbox) {
    let mut deployment = Deployment::default();
    let inbox = Inbox::add_to(&mut deployment);
    let bench = Bench::deploy(program, &deployment).await;
    inbox.sign_in(&bench).await;
    (bench, inbox)
}

/// Each is for another person, so that each gets its own row instead of joining a group.
fn request(number: usize) -> RequireApprovalRequest {
    RequireApprovalRequest {
        workspace_id: format!("w{number}"),
        action: "delete_workspace".to_owned(),
        on_behalf_of: format!("agent-{number}"),
        reason: "nobody has used it since May".to_owned(),
        ..Default::default()
    }
}

fn grouped_request(number: usize) -> RequireApprovalRequest {
    RequireApprovalRequest {
        namespace: "grouped".to_owned(),
        on_behalf_of: "agent".to_owned(),
        ..request(number)
    }
}

/// Returns the path of the request's page.
async fn ask(backend: &Caller, call: RequireApprovalRequest) -> String {
    let held = backend.0.clone().require_approval(call).await.unwrap().into_inner();
    format!("/approvals/{}", held.approval.unwrap().id)
}

async fn ask_all(
    backend: &Caller,
    numbers: Range<usize>,
    call: fn(usize) -> RequireApprovalRequest,
) {
    let calls = stream::iter(numbers).map(|number| ask(backend, call(number)));
    calls.buffer_unordered(64).count().await;
}

async fn load(bench: &Bench, inbox: &Inbox, path: &str) -> Page {
    // The first load prepares the statements.
    inbox.text(path).await;

    let server_before = bench.server_cpu();
    let database_before = bench.database_cpu();
    let mut bytes = 0;
    let mut times = Vec::new();
    for _ in 0..LOADS {
        let start = Instant::now();
        // This client does not decompress.
        let response = inbox.request(path).header("accept-encoding", "gzip").send().await.unwrap();
        bytes = response.error_for_status().unwrap().bytes().await.unwrap().len();
        times.push(start.elapsed());
    }
    let database_cpu = bench.database_cpu().saturating_sub(database_before);
    let cpu = bench.server_cpu() - server_before + database_cpu;

    Page {
        database_ms: (database_cpu / LOADS).as_secs_f64() * 1e3,
        cpu_ms: (cpu / LOADS).as_secs_f64() * 1e3,
        kilobytes: bytes as f64 / 1e3,
        median_ms: percentile(&mut times, 50).as_secs_f64() * 1e3,
    }
}
