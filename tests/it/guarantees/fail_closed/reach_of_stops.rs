//! The reach of stops, the permission to lift them, and the lock that they wait for.

use std::{sync::Arc, time::Duration};

use approval_api::names::Namespace;
use approval_client::proto::{
    ApprovalState, Outcome, StopRequest, StopResponse, WatchStart, event::Subject,
    watch_approvals_response::Message,
};
use approval_engine::auth::{
    jwks::Keys,
    jwt::{Issuer, Issuers},
};
use approval_store::batch::{LockMode, Subjects};
use jiff::Timestamp;
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::{
    database::Database,
    documents::recipe,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, TestServer, binding, id, is_stopped, refusal, request},
    issuer::{Key, issuer, key_set},
    poll::eventually,
    program::Person,
    requests::{for_person, in_namespace},
    samples::budgets::refund,
    server::{ServerBuilder, policy_text, tokens_text},
    watch,
};

/// Agents and approvers of an issuer.
const CORP_BINDINGS: &str = r#"
[[bindings]]
role = "requester"
groups = ["corp:agents"]
workspaces = ["*"]

[[bindings]]
role = "approver"
groups = ["corp:approvers"]
workspaces = ["*"]
actions = ["*"]
"#;

/// An issuer whose tokens can name an address.
struct Corp(Key);

impl Corp {
    async fn server(&self, database: &Database, policy: &str) -> TestServer {
        let keys = Keys::Static(Arc::new(key_set(&[self.0.jwk("k")])));
        let corp = Issuer { alias_claim: Some("email".to_owned()), ..issuer("corp", keys) };
        let issuers: Issuers = [corp].into_iter().collect();
        let policy = format!("{}{CORP_BINDINGS}{policy}", policy_text());
        ServerBuilder::new(&database.url).policy(&policy).issuers(issuers).start().await
    }

    async fn caller(&self, server: &TestServer, subject: &str, more: Value) -> Caller {
        let now = Timestamp::now().as_second();
        let mut claims = json!({
            "iss": "https://corp.example", "aud": "approval-authority", "sub": subject, "exp": now + 3600,
        });
        claims.as_object_mut().expect("claims").extend(more.as_object().expect("more").clone());
        Caller::with_token(server.address, &self.0.token("k", &claims)).await
    }

    async fn agent(&self, server: &TestServer, subject: &str, email: Option<&str>) -> Caller {
        self.caller(server, subject, json!({ "groups": ["agents"], "email": email })).await
    }
}

async fn ask(caller: &Caller, action: &str, on_behalf_of: &str) -> Result<(), Status> {
    caller.ask(for_person(on_behalf_of, request("w1", action))).await.map(drop)
}

#[tokio::test]
async fn stop_affects_only_its_target() {
    let Fixture { server, .. } = Fixture::new().await;
    let [backend, other, alice] = ["backend", "backend-2", "alice"].map(|who| server.caller(who));
    let backend = backend.await;
    let other = other.await;
    let alice = alice.await;
    for (stopped, reached, others) in [
        ("tokens:backend-2", vec![(&other, "")], vec![(&backend, ""), (&backend, "backend-2")]),
        (
            "sam@corp.example",
            vec![(&backend, "Sam <sam@corp.example>"), (&backend, "sam")],
            vec![(&backend, "corp"), (&backend, "example"), (&backend, "kim@corp.example")],
        ),
        (
            "sam",
            vec![(&backend, "sam@corp.example"), (&backend, "agent 7 of Sam")],
            vec![(&backend, "sam.jones"), (&backend, "")],
        ),
        ("sam.jones", vec![(&backend, "sam.jones")], vec![(&backend, "sam")]),
    ] {
        let stop_id = alice.stop("", stopped).await.expect("stopped");
        for action in ["delete_workspace", "unlisted"] {
            for (caller, name) in &reached {
                is_stopped(ask(caller, action, name).await);
            }
            for (caller, name) in &others {
                let answer = ask(caller, action, name).await;
                assert!(answer.is_ok(), "{stopped}, for {name}: {answer:?}");
            }
        }
        alice.resume(&stop_id).await.expect("lifted");
    }
}

#[tokio::test]
async fn a_stop_of_an_address_reaches_each_subject_that_has_used_it() {
    let corp = Corp(Key::ec());
    let database = Database::new().await;
    let here = corp.server(&database, "").await;
    let there = corp.server(&database, "").await;
    let alice = here.caller("alice").await;
    // This one has only done what needs no approval.
    let address = Some("sam@corp.example");
    ask(&corp.agent(&here, "7", address).await, "unlisted", "").await.expect("allowed");
    let stored = "SELECT count(*) FROM approval_authority.used_aliases WHERE principal = 'corp:7'";
    database.until_count(stored, 1..).await;
    alice.stop("", "sam@corp.example").await.expect("stopped");
    let silent = corp.agent(&there, "7", None).await;
    is_stopped(ask(&silent, "delete_workspace", "").await);
    silent.until_refused().await;
    // This one uses the address for the first time.
    is_stopped(ask(&corp.agent(&here, "8", address).await, "delete_workspace", "").await);
    is_stopped(ask(&corp.agent(&there, "8", None).await, "delete_workspace", "").await);
    for (subject, address) in [("9", None), ("10", Some("kim@corp.example"))] {
        let agent = corp.agent(&there, subject, address).await;
        ask(&agent, "delete_workspace", "").await.expect("another person");
    }
}

#[tokio::test]
async fn stop_of_a_workload_spares_the_same_name_in_another_namespace() {
    let corp = Corp(Key::ec());
    let database = Database::new().await;
    let server = corp.server(&database, "").await;
    let of = |namespace: &str| format!("spiffe://x.example/ns/{namespace}/sa/default");
    let alice = server.caller("alice").await;
    alice.stop("", &format!("corp:{}", of("prod"))).await.expect("stopped");
    let [prod, staging] = ["prod", "staging"].map(of);
    is_stopped(ask(&corp.agent(&server, &prod, None).await, "unlisted", "").await);
    ask(&corp.agent(&server, &staging, None).await, "unlisted", "").await.expect("another one");
}

#[tokio::test]
async fn a_stop_reaches_a_subject_with_colons_without_the_issuer_prefix() {
    let corp = Corp(Key::ec());
    let database = Database::new().await;
    let server = corp.server(&database, "").await;
    let alice = server.caller("alice").await;
    for subject in ["system:serviceaccount:prod:agent-7", "spiffe://x.example/ns/prod/sa/agent-7"] {
        let agent = corp.agent(&server, subject, None).await;
        ask(&agent, "delete_workspace", "").await.expect("held");
        alice.stop("", subject).await.expect("stopped");
        for action in ["delete_workspace", "unlisted"] {
            is_stopped(ask(&agent, action, "").await);
            for other in [subject.must_replace("prod", "staging"), format!("{subject}/child")] {
                let other = corp.agent(&server, &other, None).await;
                ask(&other, action, "").await.expect("another subject");
            }
        }
    }
}

#[tokio::test]
async fn stop_blocks_only_principals_that_its_name_can_match() {
    let corp = Corp(Key::ec());
    let database = Database::new().await;
    let server = corp.server(&database, "").await;
    let alice = server.caller("alice").await;
    let claims = json!({ "groups": ["approvers"], "email": "sam@acme.example" });
    let sam = corp.caller(&server, "00u1", claims).await;
    for name in [
        "tokens:acme",
        "acme",
        "backend (sam kim)",
        "backend+sam@acme.example",
        "Sam (ci) <backend@acme.example>",
    ] {
        let stopped = alice.stop("", name).await.expect("stopped");
        sam.resume(&stopped).await.expect(name);
    }
    for name in ["sam", "corp:00u1", "sam (via chat)", "Kim <sam@acme.example>", "agent 7 of Sam"] {
        let stopped = alice.stop("", name).await.expect("stopped");
        let refused = sam.resume(&stopped).await.expect_err(name);
        assert_eq!(refusal(&refused), (Code::PermissionDenied, "OWN_STOP".to_owned()));
    }
}

#[tokio::test]
async fn stop_recognises_requesters_that_have_only_used_budgets() {
    let Fixture { backend, alice, .. } =
        Fixture::with_policy(&(policy_text() + &recipe("Budgets"))).await;
    let call = for_person("agent-7", refund("shop", 5.0));
    assert_eq!(backend.ask(call).await.expect("allowed").outcome(), Outcome::NotRequired);
    for (workspace, requester, is_known) in [
        ("", "agent-7", true),
        ("", "tokens:backend", true),
        ("shop", "", true),
        ("", "agnet-7", false),
        ("shpo", "", false),
    ] {
        let warning = reach(&alice, workspace, requester).await.warning;
        assert_eq!(warning.is_empty(), is_known, "{workspace} {requester}: {warning}");
    }
}

#[tokio::test]
async fn warning_does_not_reveal_the_addresses_of_another_namespace() {
    let corp = Corp(Key::ec());
    let database = Database::new().await;
    let in_acme = CORP_BINDINGS
        .add_key("bindings.0.namespaces", inline("['acme']"))
        .add_key("bindings.1.namespaces", inline("['acme']"));
    let server = corp.server(&database, &in_acme).await;
    let call = in_namespace("acme", request("w1", "delete_workspace"));
    corp.agent(&server, "7", Some("sam@corp.example")).await.ask(call).await.unwrap();
    let alice = server.caller("alice").await;
    let unknown = reach(&alice, "", "kim@corp.example").await.warning;
    assert_eq!(reach(&alice, "", "sam@corp.example").await.warning, unknown);
    let refused = ask(&corp.agent(&server, "7", None).await, "unlisted", "").await.unwrap_err();
    assert_eq!(refusal(&refused).1, "STOPPED");
}

async fn reach(caller: &Caller, workspace: &str, requester: &str) -> StopResponse {
    let request = StopRequest {
        workspace_id: workspace.to_owned(),
        requester: requester.to_owned(),
        // Two stops with one reason are counted together.
        reason: format!("a test of {workspace} {requester}"),
        ..Default::default()
    };
    // A busy server gives up counting.
    for _ in 0..10 {
        let stopped = caller.approvals.clone().stop(request.clone()).await.expect("stopped");
        if stopped.get_ref().cancelled_count.is_some() {
            return stopped.into_inner();
        }
    }
    panic!("{request:?} is never counted")
}

#[tokio::test]
async fn stop_response_lists_the_affected_requesters() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    for name in ["sam", "Sam <sam@corp.example>", "kim"] {
        ask(&backend, "delete_workspace", name).await.expect("pending");
    }
    let nowhere = "no such workspace is known; check its spelling and case";
    let nobody = "nobody with this name has requested an approval";
    let mut first = None;
    for (workspace, requester, ended, warning) in [
        ("", "agnet-7", 0, nobody),
        ("w1", "agnet-7", 0, nobody),
        ("W1", "", 0, nowhere),
        ("paymnets", "kim", 0, nowhere),
        ("w1", "sam", 2, ""),
        // The response was lost, and the servers have ended them meanwhile.
        ("w1", "sam", 2, ""),
        ("", "kim", 1, ""),
    ] {
        let reached = reach(&alice, workspace, requester).await;
        assert_eq!(
            (reached.cancelled_count, &*reached.warning),
            (Some(ended), warning),
            "{workspace} {requester}"
        );
        if requester == "sam" {
            let id = reached.stop.expect("the stop").id;
            assert_eq!(*first.get_or_insert(id.clone()), id, "the same stop");
        }
        database.until_swept().await;
    }
    assert_eq!(alice.stops().await.len(), 6);
}

#[tokio::test]
async fn a_server_that_hangs_with_the_lock_of_a_log_delays_a_stop_by_seconds() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    backend.require("w1", "delete_workspace").await;
    // Simulates a server that freezes between its reads and its writes.
    let namespaces = [Namespace::default_namespace()].into();
    let subjects = Subjects { namespaces, ..Subjects::default() };
    let (hanging, _) =
        database.store().lock_and_read(&subjects, LockMode::Wait).await.expect("locked");
    let stopped = tokio::time::timeout(Duration::from_secs(5), alice.stop("", "")).await;
    stopped.expect("in time").expect("stopped");
    hanging.commit().await.expect_err("PostgreSQL has ended it");
}

/// Here, a person with psql holds the lock. PostgreSQL does not end that session.
#[tokio::test]
#[ignore = "slow"]
async fn stop_reports_that_it_is_waiting_and_continues() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    backend.require("w1", "delete_workspace").await;
    let person = database.connect().await;
    let lock = "BEGIN; SELECT namespace FROM approval_authority.log_locks FOR UPDATE";
    person.batch_execute(lock).await.expect("locked");
    let waits = alice.stop("", "").await.expect_err("it is locked");
    assert_eq!(refusal(&waits), (Code::Unavailable, "LOG_LOCKED".to_owned()));
    assert!(waits.message().contains("another server has locked"), "{waits:?}");
    assert_eq!(alice.stops().await, []);
    person.batch_execute("ROLLBACK").await.expect("free");
    eventually("the stop exists", async || !alice.stops().await.is_empty()).await;
}

#[tokio::test]
async fn distrusted_principal_resumes_no_stop() {
    let Fixture { server, alice, admin, .. } = Fixture::new().await;
    let stopped = alice.stop("", "").await.expect("stopped");
    let distrust = policy_text().add_key("distrusted", inline("['tokens:admin']"));
    server.reload(&distrust, &tokens_text()).await;
    let refused = admin.resume(&stopped).await.expect_err("distrusted");
    assert_eq!(refusal(&refused), (Code::PermissionDenied, "ROLE_MISSING".to_owned()));
    server.reload(&policy_text(), &tokens_text()).await;
    admin.resume(&stopped).await.expect("trusted again");
}

#[tokio::test]
async fn a_viewer_of_one_workspace_does_not_see_why_others_are_stopped() {
    let policy = policy_text() + &binding("viewer", "stranger", "workspaces = [\"w1\"]");
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    let [alice, all, one] = ["alice", "viewer", "stranger"].map(|who| server.caller(who));
    let alice = alice.await;
    let all = all.await;
    let one = one.await;
    for (workspace, requester) in [("", "kim"), ("w2", ""), ("w1", "sam"), ("", "")] {
        alice.stop(workspace, requester).await.expect("stopped");
    }
    let why = "an agent runs wild";
    for (viewer, expected) in [(&all, vec![why; 4]), (&one, vec!["", why, why])] {
        let listed = viewer.stops().await;
        let reasons: Vec<&str> = listed.iter().map(|stop| &*stop.reason).collect();
        assert_eq!(reasons, expected);
        let mut stream = viewer.watch(watch::from(WatchStart::Oldest)).await.expect("a stream");
        let mut received = Vec::new();
        while received.len() < expected.len() {
            if let Some(Message::Event(event)) = watch::next(&mut stream).await.message
                && matches!(event.subject, Some(Subject::Stop(_)))
            {
                received.push(event.note);
            }
        }
        assert_eq!(received, expected);
    }
}

#[tokio::test]
async fn cancelled_approval_and_its_events_lack_the_reason_of_the_stop() {
    let Fixture { database, backend, alice, .. } = Fixture::new().await;
    let pending = id(&backend.require("w1", "delete_workspace").await);
    let approved = id(&backend.require("w2", "delete_workspace").await);
    alice.approve(&approved).await;
    alice.stop("", "tokens:backend").await.expect("stopped");
    alice.until_state(&pending, ApprovalState::Cancelled).await;
    alice.until_state(&approved, ApprovalState::Cancelled).await;
    // The CSV, streams, webhooks and receipts all come from these rows.
    let copies =
        "SELECT count(*) FROM (SELECT a::text AS row FROM approval_authority.approvals AS a
        UNION ALL SELECT e::text FROM approval_authority.events AS e WHERE e.type <> 'STOPPED'
    ) AS r WHERE r.row LIKE '%runs wild%'";
    assert_eq!(database.count(copies).await, 0);
    assert_eq!(alice.stops().await[0].reason, "an agent runs wild");
}

/// To lift a denial or a stop gives permissions back.
#[tokio::test]
async fn lifting_needs_the_same_login_as_a_decision() {
    let corp = Corp(Key::ec());
    let database = Database::new().await;
    let rules = r#"
        [actions.wipe]
        confirm = "login"
"#;
    let server = corp.server(&database, rules).await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let login = json!({
        "groups": ["approvers"], "email": "bob@corp.example", "auth_time": Timestamp::now().as_second(),
    });
    let bob = corp.caller(&server, "bob", login).await;
    let login_required = (Code::PermissionDenied, "LOGIN_REQUIRED".to_owned());
    let denied = id(&backend.require("w1", "wipe").await);
    bob.deny(&denied).await;
    assert_eq!(refusal(&alice.lift(&denied).await.expect_err("no login")), login_required);
    bob.lift(&denied).await.expect("lifted");
    let usual = id(&backend.require("w1", "delete_workspace").await);
    alice.deny(&usual).await;
    alice.lift(&usual).await.expect("this action needs none");

    let stopped = alice.stop("", "").await.expect("to stop needs none");
    let refused = alice.resume(&stopped).await.expect_err("no login");
    assert_eq!(refusal(&refused), login_required);
    bob.resume(&stopped).await.expect("lifted");
}

#[tokio::test]
async fn cli_prints_the_requesters_that_a_stop_affects() {
    let Fixture { server, backend, .. } = Fixture::new().await;
    backend.require("payments", "delete_workspace").await;
    for (workspace, words) in [("paymnets", "no such workspace"), ("payments", "1 open request")] {
        let stop = ["stop", "--workspace", workspace, "--reason", "a test"];
        let ran = Person::of("alice", server.address).runs(&stop).await;
        assert!(ran.out.contains(words) || ran.err.contains(words), "{} {}", ran.out, ran.err);
    }
}
