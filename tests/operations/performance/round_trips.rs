//! Counts the round trips to the database that each read waits for. A principal has two turns, so
//! with a distant database these counts decide how many reads a whole platform gets.

use std::collections::BTreeSet;

use approval_api::names::Principal;
use approval_engine::auth::permissions::{Rpc, RpcKind};
use approval_inbox::signed_in_paths;
use approval_store::sessions::Session;
use jiff::Timestamp;
use reqwest::{Client, StatusCode, redirect::Policy};
use serde_json::json;
use sha2::{Digest, Sha256};
use test_support::{
    database::Database,
    documents::recipe,
    evidence,
    harness::request,
    poll::eventually,
    port::free_port,
    raw_http,
    relay::{Relay, Trace},
    samples::budgets::refund,
    server::{Process, ServerBuilder, policy_text},
};

use super::BACKGROUND_STATEMENTS;

/// The method, the caller, the request, and its round trips. `{first}` is a pending request, and
/// `{repeated}` is one with an earlier request to compare.
const CALLS: &[(Rpc, &str, &str, usize)] = &[
    (Rpc::GetApproval, "alice", r#"{"approvalId": "{first}"}"#, 2),
    (Rpc::GetApproval, "tree-approver", r#"{"approvalId": "{first}"}"#, 2),
    (Rpc::GetApproval, "backend", r#"{"approvalId": "{repeated}"}"#, 2),
    (Rpc::GetApproval, "alice", r#"{"approvalId": "{repeated}"}"#, 3),
    (Rpc::ListApprovals, "alice", "{}", 3),
    (Rpc::ListApprovals, "tree-approver", "{}", 4),
    (Rpc::ListStops, "alice", "{}", 1),
    (Rpc::ListStops, "tree-approver", "{}", 2),
    (Rpc::GetPolicy, "alice", "{}", 0),
    (Rpc::GetStatus, "alice", "{}", 3),
    (Rpc::ListWorkspaces, "alice", "{}", 1),
    (Rpc::ListWorkspaces, "tree-approver", "{}", 3),
    (Rpc::ListWorkspaces, "alice", r#"{"workspaceIds": ["w1"]}"#, 1),
    (Rpc::ListWorkspaces, "tree-approver", r#"{"workspaceIds": ["w1"]}"#, 2),
    (Rpc::GetStats, "alice", "{}", 3),
    (Rpc::GetTraffic, "viewer", "{}", 2),
    (Rpc::ListObservedBackends, "alice", "{}", 0),
];

/// The route, the person, the address, and its round trips, including the session's. Maria is an
/// approver in all namespaces, and Noor only in a subtree. A list of pending requests takes two
/// fewer if nothing like them was approved in the last hour.
const PAGES: &[(&str, &str, &str, usize)] = &[
    ("/", "maria", "/", 7),
    ("/", "noor", "/", 7),
    ("/", "maria", "/?action=delete_workspace&requester=tokens:backend", 8),
    ("/", "noor", "/?action=delete_workspace&requester=tokens:backend", 8),
    ("/approvals/{id}", "maria", "/approvals/{first}", 8),
    ("/approvals/{id}", "maria", "/approvals/{repeated}", 9),
    ("/approvals/{id}", "noor", "/approvals/{repeated}", 10),
    ("/approvals/{id}/receipt", "maria", "/approvals/{used}/receipt", 13),
    ("/review", "maria", "/review?approval={first}&approval={repeated}", 11),
    ("/decided", "maria", "/decided?approval={first}&approval={repeated}", 9),
    ("/history", "maria", "/history", 4),
    ("/history", "noor", "/history", 5),
    ("/history", "maria", "/history?person=sam@corp.example", 4),
    ("/history.csv", "maria", "/history.csv", 4),
    ("/history.json", "maria", "/history.json", 7),
    ("/history.xlsx", "maria", "/history.xlsx", 4),
    ("/insights", "maria", "/insights", 6),
    ("/passkeys", "maria", "/passkeys", 2),
    ("/stop", "maria", "/stop", 4),
    ("/stop/check", "maria", "/stop/check?workspace=tree", 9),
    ("/stopped", "maria", "/stopped?stop={stop}", 10),
    ("/stop/runs", "maria", "/stop/runs?stop={stop}", 9),
    ("/stops", "maria", "/stops", 5),
    ("/resume", "maria", "/resume?stop={stop}", 5),
];

/// Forms, passkey prompts, and the stream of changes.
const ROUTES_WITHOUT_A_PAGE: [&str; 5] =
    ["/decide", "/change", "/challenge/decide", "/challenge/{form}", "/changes"];

const PEOPLE: &str = r#"
[[bindings]]
role = "approver"
principals = ["passkeys:maria"]
namespaces = ["*"]
workspaces = ["*"]
actions = ["*"]

[[bindings]]
role = "approver"
principals = ["passkeys:noor"]
workspaces = ["tree"]
actions = ["*"]
"#;

/// A trace can count too much, but never too little, so the best of these attempts is exact.
const MAX_ATTEMPTS: usize = 50;

/// A single attempt could count too much, and so match a row that is too high.
const CONFIRMATIONS: usize = 3;

/// A server with passkeys and proofs, which reaches its database through a relay.
struct Site {
    server: Process,
    relay: Relay,
    inbox_url: String,
    client: Client,
    /// The placeholders of the tables, and their approvals.
    ids: [(&'static str, String); 4],
}

impl Site {
    async fn start() -> Self {
        let database = Database::new().await;
        let relay = Relay::to_database(&database.url).await;
        let key_dir = tempfile::tempdir().unwrap();
        evidence::new_key(key_dir.path()).await;
        let port = free_port();
        let inbox_url = format!("http://localhost:{port}");
        let inbox = format!(
            "[inbox]\nlisten = '127.0.0.1:{port}'\npublic_url = '{inbox_url}'\nlogin = 'passkeys'\n"
        );
        let server = ServerBuilder::new(&relay.url)
            .policy(&(policy_text() + PEOPLE + &recipe("Budgets")))
            .config(&inbox)
            .config(&evidence::config_with_key_in(key_dir.path()))
            .spawn()
            .await;

        for person in ["maria", "noor"] {
            sign_in(&database, person).await;
        }
        let ids = add_requests(&server).await;
        let client = Client::builder().redirect(Policy::none()).no_proxy().build().unwrap();
        let site = Self { server, relay, inbox_url, client, ids };

        eventually("the events are signed", async || {
            site.page_status("maria", "/approvals/{used}/receipt").await == StatusCode::OK
        })
        .await;
        site
    }

    fn with_ids(&self, text: &str) -> String {
        self.ids.iter().fold(text.to_owned(), |text, (name, id)| text.replace(name, id))
    }

    async fn call(&self, rpc: Rpc, subject: &str, request: &str) {
        let token = format!("Bearer {subject}-token-for-tests");
        let headers = [("authorization", token.as_str()), ("content-type", "application/json")];
        let line = format!("POST {}", rpc.path());

        let answer =
            raw_http::send(self.server.address, &line, &headers, &self.with_ids(request)).await;
        assert_eq!(answer.status, 200, "{rpc:?}: {answer:?}");
    }

    /// Reads the complete page, because a download reads the database while it is sent.
    async fn page_status(&self, person: &str, address: &str) -> StatusCode {
        let request = self.client.get(self.inbox_url.clone() + &self.with_ids(address));
        let response = request.header("cookie", format!("session={person}")).send().await.unwrap();
        let status = response.status();
        response.bytes().await.unwrap();
        status
    }

    async fn open(&self, person: &str, address: &str) {
        assert_eq!(self.page_status(person, address).await, StatusCode::OK, "{address}");
    }

    /// Repeats a read until its traces confirm the `expected` count. Returns the lowest count.
    async fn lowest(
        &self,
        count: fn(&Trace) -> usize,
        expected: usize,
        read: impl AsyncFn(),
    ) -> usize {
        // Reads use these two as well.
        let mut ignored = BACKGROUND_STATEMENTS.to_vec();
        ignored.retain(|label| !["clock", "logs"].contains(label));

        let mut lowest = usize::MAX;
        let mut confirmations = 0;
        for _ in 0..MAX_ATTEMPTS {
            let counted = count(&self.relay.trace(&ignored, read()).await);
            lowest = lowest.min(counted);
            confirmations += usize::from(counted <= expected);
            if confirmations == CONFIRMATIONS {
                break;
            }
        }
        lowest
    }
}

/// Starts a session whose cookie is the person's name.
async fn sign_in(database: &Database, person: &str) {
    let principal = Principal::new("passkeys", person).unwrap();
    let hash = Sha256::digest(person).into();
    let logins = database.store().logins();
    let passkey = database.owners_store().invite(&principal, &hash).await.unwrap();
    logins
        .register_passkey(passkey, person, passkey.as_bytes(), &json!({}), "Phone")
        .await
        .unwrap();

    let session = Session {
        principal,
        groups: Vec::new(),
        alias: None,
        claimed_names: Default::default(),
        may_approve: true,
        login_time: None,
        login_for: None,
        passkey: Some(passkey),
        expire_time: Timestamp::MAX,
    };
    logins.begin_session(&hash, &session).await.unwrap();
}

/// A resumed stop, two pending requests, a used one and a budget's use, all in the subtree.
async fn add_requests(server: &Process) -> [(&'static str, String); 4] {
    let admin = server.caller("admin").await;
    for (workspace, parent) in [("tree", ""), ("w1", "tree"), ("w2", "tree")] {
        admin.put_named(workspace, parent, &workspace.to_uppercase()).await;
    }

    let stop = server.caller("alice").await.stop("tree", "").await.unwrap();
    admin.resume(&stop).await.unwrap();

    let backend = server.caller("backend").await;
    let deletion = request("w1", "delete_workspace");
    let used = backend.require_pending(deletion.clone()).await.id;
    server.caller("alice").await.approve(&used).await;
    backend.require_approved(deletion.clone()).await;
    backend.require_not_gated(refund("w2", 5.0)).await;

    let repeated = backend.require_pending(deletion).await.id;
    let first = backend.require_pending(request("w2", "delete_workspace")).await.id;
    [("{used}", used), ("{repeated}", repeated), ("{first}", first), ("{stop}", stop)]
}

#[test]
fn every_read_has_a_row() {
    for rpc in Rpc::ALL.iter().filter(|rpc| rpc.kind() == RpcKind::Read) {
        assert!(CALLS.iter().any(|(listed, ..)| listed == rpc), "{rpc:?} needs a row");
    }
}

#[test]
fn every_page_has_a_row() {
    let listed: BTreeSet<_> =
        PAGES.iter().map(|(route, ..)| *route).chain(ROUTES_WITHOUT_A_PAGE).collect();
    assert_eq!(listed, signed_in_paths().into_iter().collect());
}

#[tokio::test]
async fn calls_take_the_round_trips_in_their_table() {
    let site = Site::start().await;

    let mut differences = Vec::new();
    for &(rpc, subject, request, expected) in CALLS {
        let call = async || site.call(rpc, subject, request).await;
        let counted = site.lowest(|trace| trace.round_trips, expected, call).await;
        if counted != expected {
            differences.push(format!("{rpc:?} {request} by {subject}: {counted}, not {expected}"));
        }
    }

    assert!(differences.is_empty(), "{differences:#?}");
}

#[tokio::test]
async fn pages_take_the_round_trips_in_their_table() {
    let site = Site::start().await;

    let mut differences = Vec::new();
    for &(_, person, address, expected) in PAGES {
        let open = async || site.open(person, address).await;
        let counted = site.lowest(|trace| trace.round_trips, expected, open).await;
        if counted != expected {
            differences.push(format!("{address} by {person}: {counted}, not {expected}"));
        }
    }

    assert!(differences.is_empty(), "{differences:#?}");
}

#[tokio::test]
async fn pages_read_the_clock_only_with_their_session() {
    let site = Site::start().await;

    for &(_, person, address, _) in PAGES {
        let open = async || site.open(person, address).await;
        assert_eq!(site.lowest(clock_reads, 0, open).await, 0, "{address}");
    }
}

fn clock_reads(trace: &Trace) -> usize {
    trace.statements.iter().filter(|label| *label == "clock").count()
}
