//! The recipe "Stop all tenants" of the offboarding guide, with its limits.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use approval_client::proto::{ApprovalState, ListApprovalsRequest, OperationResult, Outcome};
use futures_util::future::join_all;
use tokio::process::Command;

use crate::{
    documents::section,
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, id, is_stopped, refusal, request},
    poll::eventually,
    program,
    requests::in_namespace,
    server::{ServerBuilder, policy_text, tokens_text},
    tool::tool,
};

const ACTION: &str = "delete_workspace";
const TENANTS: [&str; 4] = ["acme", "globex", "initech", "hooli"];

/// The backend keeps its admin role, as on a platform.
fn emergency_policy() -> String {
    policy_text().must_replace("role = \"requester\"", "role = \"admin\"")
}

async fn approved(backend: &Caller, approver: &Caller, tenant: &str) -> String {
    let id = id(&backend.in_namespace(tenant).require("w1", ACTION).await);
    approver.in_namespace(tenant).approve(&id).await;
    id
}

async fn consumed_count(approver: &Caller) -> usize {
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
    let second = ServerBuilder::new(&database.url).start().await;
    let backends = [backend.clone(), second.caller("backend").await];
    let unused = join_all(TENANTS.map(|tenant| approved(&backend, &alice, tenant))).await;

    let is_reloaded = AtomicBool::new(false);
    let runs = AtomicUsize::new(0);
    let consume_until_reloaded = async |tenant: &str| {
        for backend in backends.iter().cycle() {
            let must_fail = is_reloaded.load(SeqCst);
            match backend.ask(in_namespace(tenant, request("busy", ACTION))).await {
                Err(_) if must_fail => return,
                Err(_) => {}
                Ok(response) if must_fail => panic!("answered after the reload: {response:?}"),
                Ok(response) if response.outcome() == Outcome::Pending => {
                    alice.in_namespace(tenant).approve(&id(&response)).await;
                }
                Ok(_) => {
                    runs.fetch_add(1, SeqCst);
                }
            }
        }
    };
    let (_, consumed) = tokio::join!(join_all(TENANTS.map(consume_until_reloaded)), async {
        eventually("operations run", async || runs.load(SeqCst) >= 20).await;
        for server in [&server, &second] {
            server.reload(&emergency_policy(), &tokens_text()).await;
        }
        is_reloaded.store(true, SeqCst);
        consumed_count(&alice).await
    });
    for backend in &backends {
        for tenant in TENANTS.into_iter().chain(["just-signed-up"]) {
            for action in [ACTION, "list_secrets"] {
                let refused = backend.ask(in_namespace(tenant, request("w1", action))).await;
                assert_eq!(refusal(&refused.unwrap_err()).1, "ROLE_MISSING");
            }
        }
    }
    assert_eq!(consumed_count(&alice).await, consumed);

    for tenant in TENANTS {
        let staff = alice.in_namespace(tenant);
        staff.resume(&staff.stop("", "").await.unwrap()).await.unwrap();
    }
    server.reload(&policy_text(), &tokens_text()).await;
    for (tenant, old) in TENANTS.into_iter().zip(unused) {
        let response = backend.in_namespace(tenant).require("w1", ACTION).await;
        assert_eq!(response.outcome(), Outcome::Pending);
        alice.in_namespace(tenant).until_state(&old, ApprovalState::Cancelled).await;
    }
}

#[tokio::test]
async fn recipe_has_the_limits_that_the_guide_states() {
    let Fixture { database, server, backend, alice, .. } = Fixture::new().await;
    let forgotten = ServerBuilder::new(&database.url).start().await;
    let running = approved(&backend, &alice, "acme").await;
    approved(&backend, &alice, "missed").await;
    server.reload(&emergency_policy(), &tokens_text()).await;

    let elsewhere = forgotten.caller("backend").await.in_namespace("acme");
    assert_eq!(elsewhere.require("w1", ACTION).await.outcome(), Outcome::Approved);
    let report =
        backend.in_namespace("acme").report(&running, OperationResult::Succeeded, "").await;
    assert_eq!(refusal(&report.unwrap_err()).1, "ROLE_MISSING");
    alice.in_namespace("acme").stop("", "").await.unwrap();
    is_stopped(elsewhere.ask(in_namespace("acme", request("w1", ACTION))).await);

    server.reload(&policy_text(), &tokens_text()).await;
    let response = backend.in_namespace("missed").require("w1", ACTION).await;
    assert_eq!(response.outcome(), Outcome::Approved);
}

#[tokio::test]
#[ignore = "needs jq"]
async fn guides_commands_resume_only_the_staffs_stops() {
    tool("jq");
    let Fixture { server, bob, .. } = Fixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("tenants.txt"), "acme\nglobex\n").unwrap();
    let path = format!("{}:{}", program::directory().display(), std::env::var("PATH").unwrap());
    let guide = section("Stop all tenants");
    let run_block = async |number: usize| {
        let script = guide.split("```sh").nth(number).unwrap().split("```").next().unwrap();
        let mut shell = program::isolated(Command::new("sh"), &["-c", script]);
        shell.current_dir(dir.path()).env("PATH", &path).env("REASON", "an emergency");
        shell.env("APPROVAL_AUTHORITY_SERVER", server.address.to_string());
        shell.env("APPROVAL_AUTHORITY_TOKEN", "alice-token-for-tests");
        let ran = program::run(shell).await;
        assert!(ran.code == Some(0) && !ran.out.contains("NOT "), "{ran:?}");
    };
    let acme = bob.in_namespace("acme");
    let globex = bob.in_namespace("globex");
    acme.stop("", "").await.unwrap();
    let own_stops = acme.stops().await;

    run_block(1).await;
    assert_eq!(globex.stops().await.len(), 1);
    // The owner ends the staff's stop, so a `resume` without an id would find only their own.
    acme.resume(&acme.stops().await[1].id).await.unwrap();
    run_block(2).await;

    assert_eq!(acme.stops().await, own_stops);
    assert_eq!(globex.stops().await, []);
}
