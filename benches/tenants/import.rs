//! One tenant imports its tree while a quiet tenant requests approvals, both as one principal.

use std::{
    cell::Cell,
    path::Path,
    time::{Duration, Instant},
};

use approval_client::proto::{
    PutWorkspaceRequest, Workspace, workspace_service_client::WorkspaceServiceClient,
};
use futures_util::future::join_all;
use tonic::{Code, Request, transport::Endpoint};

use crate::{
    bench::{Bench, Deployment, percentile, place::Place},
    table::Row,
};

const CALLERS: usize = 64;
const LOAD_DURATION: Duration = Duration::from_secs(5);
const DATABASE_ROUND_TRIP: Duration = Duration::from_millis(2);

const ADMIN_BINDING: &str = r#"
[[bindings]]
role = "admin"
principals = ["tokens:backend"]
namespaces = ["*"]
workspaces = ["*"]
"#;

pub async fn measure(program: &Path) -> Vec<Row> {
    let mut deployment = Deployment::default();
    deployment.policy.push_str(ADMIN_BINDING);
    let mut bench = Bench::deploy(program, &deployment).await;
    let busy = Place::new(&bench, "busy", CALLERS, 1).await;
    bench.restart_behind_relay(DATABASE_ROUND_TRIP).await;

    let backend = bench.caller("backend").await;
    let requests = run_beside_quiet_tenant(&bench, "requests", async |number| {
        backend.ask_about(&busy.operation(number)).await;
    })
    .await;

    let endpoint = Endpoint::from_shared(format!("http://{}", bench.servers[0].address)).unwrap();
    let workspaces = WorkspaceServiceClient::new(endpoint.connect().await.unwrap());
    let import = run_beside_quiet_tenant(&bench, "import", async |number| {
        // Retries after a timeout, as clients do.
        while let Err(status) = workspaces.clone().put_workspace(put(&busy, number)).await {
            assert_eq!(status.code(), Code::Unavailable, "{status}");
        }
    })
    .await;

    let latency = "a quiet tenant's median latency beside 64 callers of `PutWorkspace` / beside 64 \
                   of `RequireApproval`; database 2 ms away";
    vec![
        Row::ratio(latency, import.quiet_median_ms, requests.quiet_median_ms, "ms"),
        Row::value("the rate of that import", import.calls_per_second, "a second"),
    ]
}

fn put(place: &Place, number: usize) -> Request<PutWorkspaceRequest> {
    let operation = place.operation(number);
    let workspace = Workspace {
        namespace: operation.namespace,
        id: format!("imported-{number}"),
        parent_id: operation.workspace,
        ..Default::default()
    };
    let mut request = Request::new(PutWorkspaceRequest { workspace: Some(workspace) });
    let token = "Bearer backend-token-for-benches".parse().unwrap();
    request.metadata_mut().insert("authorization", token);
    request
}

struct Load {
    quiet_median_ms: f64,
    calls_per_second: f64,
}

/// Repeats a call from all callers, and measures the quiet tenant's latency, including retries.
async fn run_beside_quiet_tenant(bench: &Bench, name: &str, call: impl AsyncFn(usize)) -> Load {
    let place = Place::new(bench, name, 1, 1).await;
    let caller = bench.caller("backend").await;
    let start = Instant::now();
    let quiet = tokio::spawn(async move {
        let mut latencies: Vec<Duration> = Vec::new();
        while start.elapsed() < LOAD_DURATION {
            let operation = place.operation(latencies.len());
            let asked = Instant::now();
            while let Err(status) = caller.ask(&operation.namespace, &operation.workspace).await {
                assert_eq!(status.code(), Code::Unavailable, "{status}");
            }
            latencies.push(asked.elapsed());
        }
        percentile(&mut latencies, 50)
    });
    let count = Cell::new(0);
    join_all((0..CALLERS).map(|_| async {
        while start.elapsed() < LOAD_DURATION {
            call(count.replace(count.get() + 1)).await;
        }
    }))
    .await;
    Load {
        calls_per_second: count.get() as f64 / start.elapsed().as_secs_f64(),
        quiet_median_ms: quiet.await.unwrap().as_secs_f64() * 1000.0,
    }
}
