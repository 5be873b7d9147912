//! No name or text outlives its event, unless a decision still needs it.

use approval_api::names::{Alias, Namespace, Text};
use approval_client::proto::{self, Decision, RequireApprovalRequest};
use approval_core::{
    approval::{people::Actor, transition::Command},
    traffic::{Count, FieldNames, Group, TrafficOutcome},
};
use approval_engine::{auth::commit_permissions::CommitPermissions, executor::Executor};
use jiff::{SignedDuration, Timestamp};
use test_support::{
    database::Database,
    edit::Edit,
    fixture::Fixture,
    harness::id,
    poll::Wait,
    samples::orders::{REFUNDS, refund, use_budget},
    server::{Process, ServerBuilder, policy_text},
    service::principal,
};

use super::SigningDeployment;

const DAY: SignedDuration = SignedDuration::from_hours(24);

const UNSWEPT: &str = "SELECT count(*) FROM approval_authority.stops WHERE NOT is_swept";

/// Each text of a tenant is its name, a hyphen, and one of these.
const TEXTS: [&str; 12] = [
    "user",
    "order",
    "reason",
    "verdict",
    "lift",
    "suspect",
    "incident",
    "resume",
    "intruder",
    "breach",
    "display",
    "recipient",
];

fn policy() -> String {
    policy_text() + &REFUNDS.add_key("actions.refund.deny_cooldown", "10d")
}

/// Gives a tenant a budget use, a run, a lifted denial and a pending request.
async fn add_requests(server: &Process, tenant: &str) {
    let backend = server.caller("backend").await;
    let mut alice = server.caller("alice").await.approvals;
    let call = |amount| RequireApprovalRequest {
        namespace: tenant.to_owned(),
        on_behalf_of: format!("{tenant}-user"),
        reason: format!("{tenant}-reason"),
        ..refund(tenant, &format!("{tenant}-order-{amount}"), amount)
    };
    let mut decide = async |amount, decision: Decision| {
        let approval_id = backend.require_pending(call(amount)).await.id;
        let verdict = proto::DecideRequest {
            namespace: tenant.to_owned(),
            approval_id: approval_id.clone(),
            decision: decision.into(),
            reason: format!("{tenant}-verdict"),
            ..Default::default()
        };
        alice.decide(verdict).await.unwrap();
        approval_id
    };
    use_budget(&backend, call(20)).await;
    decide(100, Decision::Approve).await;
    backend.ask(call(100)).await.unwrap();
    let lift = proto::LiftDenialRequest {
        namespace: tenant.to_owned(),
        approval_id: decide(200, Decision::Deny).await,
        reason: format!("{tenant}-lift"),
    };
    server.caller("bob").await.approvals.lift_denial(lift).await.unwrap();
    backend.ask(call(300)).await.unwrap();
}

/// Gives a tenant a resumed stop, and a workspace that has carried an active one along.
async fn add_stops(server: &Process, tenant: &str) {
    let mut admin = server.caller("admin").await.workspaces;
    let mut carol = server.caller("carol").await.approvals;
    let mut put = async |id: &str, parent: &str| {
        let workspace = Some(proto::Workspace {
            namespace: tenant.to_owned(),
            id: id.to_owned(),
            parent_id: parent.to_owned(),
            display_name: format!("{tenant}-display"),
            tags: None,
        });
        admin.put_workspace(proto::PutWorkspaceRequest { workspace }).await.unwrap();
    };
    let stop = |requester: &str, reason: &str| proto::StopRequest {
        namespace: tenant.to_owned(),
        workspace_id: "team".to_owned(),
        requester: format!("{tenant}-{requester}"),
        reason: format!("{tenant}-{reason}"),
    };
    put("team", "").await;
    put("w1", "team").await;
    let stopped = carol.stop(stop("suspect", "incident")).await.unwrap().into_inner();
    let resume = proto::ResumeRequest {
        namespace: tenant.to_owned(),
        stop_id: stopped.stop.unwrap().id,
        reason: format!("{tenant}-resume"),
    };
    carol.resume(resume).await.unwrap();
    carol.stop(stop("intruder", "breach")).await.unwrap();
    put("w1", "").await;
}

async fn add_traffic(database: &Database, tenant: &str) {
    let names = FieldNames { headers: vec![format!("{tenant}-reason")], query: Vec::new() };
    let counts = [(Group::overflow(TrafficOutcome::Allowed), Count::once(Timestamp::now(), names))];
    let namespace = Namespace::parse(tenant).unwrap();
    database
        .store()
        .traffic_counts()
        .add_request_groups(&namespace, "shop", &counts)
        .await
        .unwrap();
}

/// Gives a tenant a direct message that has outlived its approval, as after retention.
async fn add_direct_message(database: &Database, tenant: &str) {
    let insert = format!(
        "INSERT INTO approval_authority.endpoints (name, holder, lease_end, create_time)
        VALUES ('owners', gen_random_uuid(), now(), now()) ON CONFLICT DO NOTHING;
        INSERT INTO approval_authority.announcements (endpoint, namespace, approval_id, revision,
            stage, end_time, shown_revision, shown_stage, recipient, sequence_ids)
        VALUES ('owners', '{tenant}', gen_random_uuid(), 1,
            'DENIED', now(), 1, 'DENIED', '{tenant}-recipient', '{{}}')"
    );
    database.execute(&insert).await;
}

async fn strings(database: &Database, query: &str) -> Vec<String> {
    let rows = database.connect().await.query(query, &[]).await.unwrap();
    rows.iter().map(|row| row.get(0)).collect()
}

/// Fails for a new table with tenants' rows, until this test fills it too.
async fn assert_every_table_is_filled(database: &Database, tenant: &str) {
    // A cursor is only a position.
    let tables = "SELECT table_name::text FROM information_schema.columns
        WHERE table_schema = 'approval_authority' AND column_name = 'namespace'
            AND table_name <> 'endpoint_cursors'";
    for table in strings(database, tables).await {
        let rows =
            format!("SELECT count(*) FROM approval_authority.{table} WHERE namespace = '{tenant}'");
        assert!(database.count(&rows).await > 0, "{table} is empty");
    }
}

/// Runs retention with a maximum age of one day, at some time from now.
async fn prune_after(database: &Database, interval: &str) {
    database.set_clock_offset(interval).await;
    let store = database.store();
    for namespace in store.logs_to_prune(DAY).await.unwrap() {
        store.prune_log(&namespace, DAY).await.unwrap();
    }
    store.delete_old_request_groups(DAY).await.unwrap();
    store.delete_old_announcements().await.unwrap();
}

impl SigningDeployment {
    /// Which of a tenant's [`TEXTS`] are anywhere in the database.
    async fn texts_of(&self, tenant: &str) -> Vec<String> {
        let found = self.stored_among(&TEXTS.map(|text| format!("{tenant}-{text}"))).await;
        found.iter().map(|text| text[tenant.len() + 1..].to_owned()).collect()
    }

    async fn assert_all_logs_verify(&self) {
        let store = self.database.store();
        let wait = Wait::until("both logs are signed");
        let trees = loop {
            let trees = store.trees(None).await.unwrap();
            if trees.len() == 2 && trees.iter().all(|tree| tree.signed_size() >= tree.newest) {
                break trees;
            }
            wait.pause().await;
        };
        for tree in &trees {
            self.audit(&store, tree).await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn erasure_and_retention_leave_only_what_the_docs_list() {
    let site = SigningDeployment::new().await;
    let database = &site.database;
    let server = site.server_with(&policy()).await;
    for tenant in ["gone", "quiet"] {
        add_requests(&server, tenant).await;
        add_stops(&server, tenant).await;
        add_traffic(database, tenant).await;
        add_direct_message(database, tenant).await;
    }
    database.until_none(UNSWEPT).await;
    site.assert_all_logs_verify().await;
    database.execute("ANALYZE").await;
    for tenant in ["gone", "quiet"] {
        assert_every_table_is_filled(database, tenant).await;
        assert_eq!(site.texts_of(tenant).await, TEXTS);
    }
    let hashes = "SELECT encode(request_hash, 'hex') FROM approval_authority.approvals WHERE namespace = 'quiet' AND state <> 'CONSUMED'";
    let hashes = strings(database, hashes).await;
    let approvers = ["tokens:alice", "tokens:bob"].map(str::to_owned);

    site.run_as_owner(&["erase", "--namespace", "gone", "--all", "--yes"]).await;
    assert_eq!(site.texts_of("gone").await, [""; 0]);
    assert_eq!(site.texts_of("quiet").await, TEXTS);

    // The pending request expires, and that is the last event.
    database.set_clock_offset("7 days 1 hour").await;
    database
        .until_none("SELECT count(*) FROM approval_authority.approvals WHERE state = 'PENDING'")
        .await;
    site.assert_all_logs_verify().await;
    server.stop().await;

    prune_after(database, "9 days").await;
    assert_eq!(database.count("SELECT count(*) FROM approval_authority.events").await, 0);
    assert_eq!(
        site.texts_of("quiet").await,
        ["user", "intruder", "breach", "display", "recipient"]
    );
    assert_eq!(site.stored_among(&approvers).await, ["tokens:bob"], "he lifted the denial");
    assert_eq!(database.store().logs_to_prune(DAY).await.unwrap(), [], "nothing is due yet");
    site.assert_all_logs_verify().await;

    prune_after(database, "11 days").await;
    assert_eq!(site.stored_among(&approvers).await, [""; 0]);

    prune_after(database, "31 days").await;
    assert_eq!(site.texts_of("quiet").await, ["intruder", "breach", "display"]);
    assert_eq!(site.stored_among(&hashes).await.len(), 1, "the denial blocks budgets");

    prune_after(database, "377 days").await;
    assert_eq!(site.stored_among(&hashes).await, [""; 0]);
    let stops = "SELECT count(*) FROM approval_authority.stops WHERE namespace = 'quiet'";
    assert_eq!(database.count(stops).await, 3);
    site.assert_all_logs_verify().await;
}

#[tokio::test]
async fn resumed_stop_keeps_its_names_until_it_is_swept_and_both_events_are_gone() {
    let Fixture { database, server, alice, .. } = Fixture::new().await;
    let stop_id = alice.stop("", "mallory").await.unwrap();
    database.set_clock_offset("5 days").await;
    alice.resume(&stop_id).await.unwrap();
    database.until_none(UNSWEPT).await;
    server.drain().await;

    let owner = database.connect().await;
    let requester = "SELECT requester FROM approval_authority.stops";
    for (interval, is_swept, expected) in [
        ("5 days", true, "mallory"),
        ("7 days", false, "mallory"),
        ("7 days", true, "erased:erased"),
    ] {
        owner
            .execute("UPDATE approval_authority.stops SET is_swept = $1", &[&is_swept])
            .await
            .unwrap();
        prune_after(&database, interval).await;
        assert_eq!(strings(&database, requester).await, [expected], "{interval}, {is_swept}");
    }
}

#[tokio::test]
async fn cooldown_that_holds_back_retention_is_logged() {
    let database = Database::new().await;
    let builder = || {
        ServerBuilder::new(&database.url)
            .policy(&policy().set("actions.refund.deny_cooldown", "300d"))
    };
    let server = builder().start().await;
    let denied = server.caller("backend").await.require_pending(refund("w1", "A-17", 500)).await.id;
    server.caller("alice").await.deny(&denied).await;
    let too_early = database.store().blocking_denial(&Namespace::default_namespace(), DAY).await;
    assert!(too_early.unwrap().is_none());

    database.set_clock_offset("121 days").await;
    let lines = builder()
        .settings(&[("RETENTION__EVENTS", "120d")])
        .spawn()
        .await
        .logs("a denial holds back retention")
        .await;
    assert!(lines.concat().contains(&denied), "{lines:?}");
}

#[tokio::test]
async fn alias_of_a_revoker_is_audited_and_erased() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let held = server.caller("backend").await.require("w1", "delete_workspace").await;
    let id = id(&held).parse().unwrap();
    let namespace = Namespace::default_namespace();
    let aliases = ["revoker@example.com".to_owned()];
    let approver = Actor::new(principal("alice"), Alias::parse(&aliases[0]).ok());
    let revoke = Command::Revoke { approver, is_identified: true, reason: Text::empty() };
    let executor = Executor::new(site.database.store().with_leaves());
    let answer = executor.command(&namespace, id, revoke, CommitPermissions::unchecked()).await;
    answer.unwrap().or_fail().unwrap();
    let tree = site.until_signed().await;
    drop((server, executor));

    let alter_row = "UPDATE approval_authority.approvals SET closed_by_alias = 'mallory';";
    let alter_event =
        "UPDATE approval_authority.events SET actor_alias = 'mallory' WHERE type = 'REVOKED';";
    site.audit_altered(&tree, alter_row).await.unwrap_err();
    site.audit_altered(&tree, &[alter_row, alter_event].concat()).await.unwrap_err();

    assert_eq!(site.stored_among(&aliases).await, aliases);
    site.database.owners_store().erase(&namespace, id).await.unwrap().unwrap();
    assert!(site.stored_among(&aliases).await.is_empty());
    site.audit(&site.database.store(), &tree).await.unwrap();
}

#[tokio::test]
async fn aliases_of_a_stop_do_not_outlive_its_events() {
    let site = SigningDeployment::new().await;
    let _server = site.server().await;
    site.stop_and_resume_with_aliases().await;
    site.database.until_swept().await;
    site.audit(&site.database.store(), &site.until_signed().await).await.unwrap();
    let aliases = ["stopper@example.com", "resumer@example.com"].map(str::to_owned);
    assert_eq!(site.stored_among(&aliases).await, aliases);
    prune_after(&site.database, "2 days").await;
    assert!(site.stored_among(&aliases).await.is_empty());
}
