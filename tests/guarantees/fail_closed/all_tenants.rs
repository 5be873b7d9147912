//! The recipe "Stop all tenants" of the offboarding guide, with its limits. It reloads a policy
//! without the requester's role, and then stops each tenant.

use std::{
    net::SocketAddr,
    path::Path,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
};

use approval_client::proto::{ApprovalState, ListApprovalsRequest, OperationResult, Outcome};
use futures_util::future::join_all;
use test_support::{
    documents::section,
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, assert_error, assert_stopped, binding, id},
    poll::eventually,
    program,
    requests::{delete_workspace, in_namespace, ungated},
    server::{ServerBuilder, policy_text, tokens_text},
    tool::tool,
};
use tokio::process::Command;
use tonic::Code;

const TENANTS: [&str; 4] = ["acme", "globex", "initech", "hooli"];

/// The backend is no requester any more. It has the admin role, as on a platform.
fn emergency_policy() -> String {
    policy_text().must_replace("role = \"requester\"", "role = \"admin\"")
}

async fn count_consumed(approver: &Caller) -> usize {
    let mut count = 0;
    for tenant in TENANTS {
        let request = ListApprovalsRequest {
            namespace: tenant.to_owned(),
            states: vec![ApprovalState::Consumed.into()],
            page_size: 500,
            ..Default::default()
        };
        count += approver.list(request).await.unwrap().approvals.len();
    }
    count
}

#[tokio::test]
async fn nothing_runs_in_any_tenant_once_every_server_has_reloaded() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let second_server = ServerBuilder::new(&database.url).start().await;
    let backends = [backend, second_server.caller("backend").await];
    let is_reloaded = AtomicBool::new(false);
    let executions = AtomicUsize::new(0);

    // Each tenant requests, approves and consumes in a loop, while the servers reload.
    let run_until_reloaded = async |tenant: &str| {
        for backend in backends.iter().cycle() {
            let must_fail = is_reloaded.load(SeqCst);
            match backend.ask(in_namespace(tenant, delete_workspace("busy"))).await {
                Err(_) if must_fail => return,
                Err(_) => {}
                Ok(response) if must_fail => panic!("answered after the reload: {response:?}"),
                Ok(response) if response.outcome() == Outcome::Pending => {
                    alice.in_namespace(tenant).approve(&id(&response)).await;
                }
                Ok(_) => {
                    executions.fetch_add(1, SeqCst);
                }
            }
        }
    };
    let reload_and_count = async {
        eventually("operations run", async || executions.load(SeqCst) >= 20).await;
        for server in [&server, &second_server] {
            server.reload(&emergency_policy(), &tokens_text()).await;
        }
        is_reloaded.store(true, SeqCst);
        count_consumed(&alice).await
    };
    let (_, consumed_at_reload) =
        tokio::join!(join_all(TENANTS.map(run_until_reloaded)), reload_and_count);

    // Every call fails, even in a new tenant, and nothing more was consumed.
    for backend in &backends {
        for tenant in TENANTS.into_iter().chain(["just-signed-up"]) {
            for call in [delete_workspace("w1"), ungated("w1")] {
                let result = backend.ask(in_namespace(tenant, call)).await;
                assert_error(result, Code::PermissionDenied, "ROLE_MISSING");
            }
        }
    }
    assert_eq!(count_consumed(&alice).await, consumed_at_reload);
}

#[tokio::test]
async fn approvals_from_before_the_emergency_do_not_work_after_it() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let mut old_ids = Vec::new();
    for tenant in TENANTS {
        let call = in_namespace(tenant, delete_workspace("w1"));
        old_ids.push(backend.obtain_approval(&alice, call).await);
    }

    server.reload(&emergency_policy(), &tokens_text()).await;
    for tenant in TENANTS {
        let staff = alice.in_namespace(tenant);
        let stop_id = staff.stop("", "").await.unwrap();
        staff.resume(&stop_id).await.unwrap();
    }
    server.reload(&policy_text(), &tokens_text()).await;

    for (tenant, old_id) in TENANTS.into_iter().zip(old_ids) {
        backend.require_pending(in_namespace(tenant, delete_workspace("w1"))).await;
        alice.in_namespace(tenant).until_state(&old_id, ApprovalState::Cancelled).await;
    }
}

#[tokio::test]
async fn server_that_missed_the_reload_allows_operations_until_the_tenant_is_stopped() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let forgotten_server = ServerBuilder::new(&database.url).start().await;
    let forgotten_backend = forgotten_server.caller("backend").await;
    let id = backend.obtain_approval(&alice, delete_workspace("w1")).await;

    // The operation runs, and the reloaded server even refuses to record its result.
    server.reload(&emergency_policy(), &tokens_text()).await;
    forgotten_backend.require_approved(delete_workspace("w1")).await;
    let report = backend.report(&id, OperationResult::Succeeded, "").await;
    assert_error(report, Code::PermissionDenied, "ROLE_MISSING");

    alice.stop("", "").await.unwrap();
    assert_stopped(forgotten_backend.ask(delete_workspace("w1")).await);
}

#[tokio::test]
async fn tenant_that_was_not_stopped_keeps_its_approvals() {
    let Fixture { server, backend, alice, .. } = Fixture::new().await;
    let call = in_namespace("missed", delete_workspace("w1"));
    backend.obtain_approval(&alice, call.clone()).await;

    server.reload(&emergency_policy(), &tokens_text()).await;
    alice.in_namespace("acme").stop("", "").await.unwrap();
    server.reload(&policy_text(), &tokens_text()).await;

    backend.require_approved(call).await;
}

#[tokio::test]
#[ignore = "needs jq"]
async fn guides_commands_resume_only_the_staffs_stops() {
    tool("jq");
    let everywhere = "namespaces = ['*']\nworkspaces = ['*']";
    let roles =
        [binding("stopper", "stranger", everywhere), binding("admin", "backend", everywhere)];
    let Fixture { server, bob, .. } =
        Fixture::with_policy(&(policy_text() + &roles.concat())).await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("tenants.txt"), "acme\nglobex\n").unwrap();
    let acme_owner = bob.in_namespace("acme");
    let globex_owner = bob.in_namespace("globex");
    acme_owner.stop("", "").await.unwrap();
    let owners_stops = acme_owner.stops().await;

    // The staff stop all tenants.
    run_guides_script(1, "stranger", dir.path(), server.address).await;
    assert_eq!(globex_owner.stops().await.len(), 1);

    // One owner ends the staff's stop, so a `resume` without an id would find only the owner's.
    let staffs_stop = acme_owner.stops().await.remove(1);
    acme_owner.resume(&staffs_stop.id).await.unwrap();

    // The backend resumes all tenants.
    run_guides_script(2, "backend", dir.path(), server.address).await;
    assert_eq!(acme_owner.stops().await, owners_stops);
    assert_eq!(globex_owner.stops().await, []);
}

/// Runs one of the recipe's shell blocks as `subject`. The first block has the number 1.
async fn run_guides_script(number: usize, subject: &str, dir: &Path, server: SocketAddr) {
    let guide = section("Stop all tenants");
    let script = guide.split("```sh").nth(number).unwrap().split("```").next().unwrap();
    let path = format!("{}:{}", program::directory().display(), std::env::var("PATH").unwrap());

    let mut shell = program::isolated(Command::new("sh"), &["-c", script]);
    shell.current_dir(dir).env("PATH", &path).env("REASON", "an emergency");
    shell.env("APPROVAL_AUTHORITY_SERVER", server.to_string());
    shell.env("APPROVAL_AUTHORITY_TOKEN", format!("{subject}-token-for-tests"));
    let ran = program::run(shell).await;

    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(!ran.out.contains("NOT "), "{ran:?}");
}
