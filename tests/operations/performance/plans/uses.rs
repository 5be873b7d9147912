//! Exercises the service, so that every statement runs.

use std::time::Duration;

use approval_api::{
    names::{Alias, Namespace, Principal, WorkspaceId},
    selector::Selector,
};
use approval_client::proto::{
    ApprovalState, BudgetUses, ListApprovalsRequest, ListStopsRequest, ListWorkspacesRequest,
    ResumeRequest, StopRequest, WatchApprovalsRequest, WatchStart,
};
use approval_core::{
    approval::{people::Actor, stage::Stage},
    traffic::{Count, FieldNames, Group, TrafficOutcome},
};
use approval_store::{
    Store,
    announcements::{MessageAddress, Shown},
    approvals::facts::FactsQuery,
    batch::{LockMode, Subjects},
    endpoints::LEASE,
    passkeys::PasskeyUse,
    sessions::Session,
};
use test_support::{
    database::Database,
    documents::recipe,
    harness::{Caller, TestServer, request},
    requests::large_request,
    samples::{
        budgets::refund,
        reviews,
        series::{HEADING, deploy, execute},
    },
    server::{policy_text, tokens_text},
    watch::{after, from},
};

use super::proofs::proofs;

/// Makes every kind of call at least once.
pub async fn use_all(database: &Database, server: &TestServer, of_subtree: WatchStart) {
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let viewer = server.caller("viewer").await;
    let admin = server.caller("admin").await;

    let held = backend.require_pending_id("w7", "delete_workspace").await;
    backend.require("w7", "delete_workspace").await;
    alice.approve(&held).await;
    let attempt = approval_client::proto::RequireApprovalRequest {
        idempotency_key: uuid::Uuid::new_v4().to_string(),
        ..request("w7", "delete_workspace")
    };
    backend.require_approved(attempt.clone()).await;
    backend.ask(attempt).await.unwrap();
    backend.report(&held, approval_client::proto::OperationResult::Succeeded, "").await.unwrap();
    let denied = backend.require_pending_id("w8", "delete_workspace").await;
    alice.deny(&denied).await;
    server.caller("bob").await.lift(&denied).await.unwrap();
    let approval_id = backend.require_pending_id("w9", "delete_workspace").await;
    backend.withdraw(&approval_id).await.unwrap();
    let approval_id = backend.require_pending_id("w10", "delete_workspace").await;
    alice.approve(&approval_id).await;
    alice.revoke(&approval_id, "changed my mind").await.unwrap();
    viewer.get(&held).await.unwrap();
    for workspace in ["w11", "w12", "w80"] {
        backend.require(workspace, "org_token_mint").await;
    }

    approve_locked(database, &alice, &backend.require_pending_id("w13", "delete_workspace").await)
        .await;

    review(server, &backend).await;
    server.reload(&(policy_text() + &recipe("Budgets") + &recipe(HEADING)), &tokens_text()).await;
    backend.ask(refund("w1", 5.0)).await.unwrap();
    // The first run revokes the approval of the second, which starts a block.
    alice.approve(&backend.require_pending(deploy("api", 2)).await.id).await;
    execute(&backend, &alice, deploy("api", 1)).await;
    execute(&backend, &alice, deploy("api", 2)).await;
    lists(&viewer).await;
    periods(&viewer).await;
    // After a restore, no budget allows anything, so no list has read a use.
    let default = Namespace::default_namespace();
    let unknown = uuid::Uuid::nil();
    database.store().budget_use(&default, unknown).await.unwrap();
    let approval =
        database.store().approval(&default, held.parse().unwrap()).await.unwrap().unwrap();
    let query = FactsQuery { to_compare: Some(&approval), ..FactsQuery::default() };
    database.store().facts(&default, &query).await.unwrap();
    database.store().history(&default, &[&approval.request], 200).await.unwrap();
    let roots = [WorkspaceId::parse("root").unwrap()];
    database.store().distinct_questions(&approval.request, Some(&roots), 5).await.unwrap();
    database.store().pending_expire_time(&default, approval.id()).await.unwrap().unwrap();
    let like = [&approval.request.operation];
    let since = approval.request.create_time - Duration::from_hours(1);
    let approved = database.store().recently_approved(&default, &like, since, 250).await.unwrap();
    assert!(approved.iter().any(|one| one.id() == approval.id()));
    for mut caller in [viewer.clone(), server.caller("tree-approver").await] {
        let request = approval_api::proto::v1alpha::GetStatsRequest::default();
        caller.reports.get_stats(request).await.unwrap();
    }
    streams(&viewer, of_subtree).await;

    admin.put_workspace("new", "w3").await.unwrap();
    name_the_duplicate_of_a_denial(&backend, &alice).await;
    move_with_a_locked_approval(database, &admin, &backend).await;
    // With so many open approvals, the deletion reads the subtree as a large one.
    for bytes in 0..32 {
        backend.require_pending(large_request("new", "delete_workspace", bytes)).await;
    }
    admin.delete_workspace("new", false).await.unwrap();
    database.store().deleted_workspaces(&default, None, 100).await.unwrap();
    for caller in [admin, server.caller("tree-approver").await] {
        let list = ListWorkspacesRequest::default();
        caller.workspaces.clone().list_workspaces(list).await.unwrap();
    }

    stop_and_resume(database, &alice, &backend).await;
    let alice = [test_support::service::principal("alice")];
    database.store().approved_by(|approver| alice.contains(approver)).await.unwrap();

    notifications(&database.store()).await;
    announcements(&database.store(), held.parse().unwrap()).await;
    proofs(&database.store(), held.parse().unwrap()).await;
    sessions(database).await;
    request_groups(&database.store()).await;
    passkeys(database).await;

    let lapsed = "-- the test's own
        SELECT count(*) FROM approval_authority.approvals
        WHERE namespace = 'default' AND state = 'PENDING' AND expire_time < clock_timestamp()";
    database.until_none(lapsed).await;
}

async fn review(server: &TestServer, backend: &Caller) {
    server.reload(&reviews::policy(), &reviews::tokens()).await;
    let id = backend.require_pending(reviews::staging("w80", "a")).await.id;
    backend.withdraw(&id).await.unwrap();
    let linter = server.caller(reviews::LINTER).await;
    let in_one_workspace =
        WatchApprovalsRequest { workspace_ids: vec!["w7".to_owned()], ..from(WatchStart::Pending) };
    linter.watch(in_one_workspace).await.unwrap().message().await.unwrap();
}

async fn request_groups(store: &Store) {
    let namespace = Namespace::default_namespace();
    let now = jiff::Timestamp::now();
    let counts =
        [(Group::overflow(TrafficOutcome::Allowed), Count::once(now, FieldNames::default()))];
    store.traffic_counts().add_request_groups(&namespace, "shop", &counts).await.unwrap();
    let reader = Principal::parse("tokens:alice").unwrap();
    store.traffic_counts().request_groups(&reader, &namespace, "shop", now).await.unwrap();
    store.delete_old_request_groups(test_support::server::RETENTION).await.unwrap();
}

/// The stop matches nobody, so later calls still succeed.
async fn stop_and_resume(database: &Database, alice: &Caller, backend: &Caller) {
    let vouched =
        Actor::new(Principal::parse("corp:7").unwrap(), Alias::parse("sam@corp.example").ok());
    database.store().use_aliases(&vouched).unwrap().await.unwrap();
    let stop = StopRequest {
        workspace_id: "w3".to_owned(),
        requester: "nobody".to_owned(),
        reason: "a test".to_owned(),
        ..Default::default()
    };
    let stopped = alice.approvals.clone().stop(stop).await.unwrap().into_inner();
    backend.require("w14", "delete_workspace").await;
    let unswept = "-- the test's own
        SELECT count(*) FROM approval_authority.stops WHERE NOT is_swept";
    database.until_none(unswept).await;
    alice.approvals.clone().list_stops(ListStopsRequest::default()).await.unwrap();
    let stop_id = stopped.stop.unwrap().id;
    let resume = ResumeRequest { stop_id, reason: "a test".to_owned(), ..Default::default() };
    alice.approvals.clone().resume(resume).await.unwrap();
    let past = ListStopsRequest { resumed: true, ..Default::default() };
    alice.approvals.clone().list_stops(past).await.unwrap();
}

/// Approves what somebody else has locked: that batch waits.
async fn approve_locked(database: &Database, alice: &Caller, held: &str) {
    let other = database.connect().await;
    let lock = format!(
        "-- the test's own
        SELECT a.id FROM approval_authority.approvals AS a WHERE a.id = '{held}' FOR UPDATE"
    );
    for statement in ["BEGIN", &lock] {
        other.batch_execute(statement).await.unwrap();
    }
    let unlock = async {
        database.until_waiting_for_locks(1).await;
        other.batch_execute("ROLLBACK").await.unwrap();
    };
    tokio::join!(alice.approve(held), unlock);
}

/// A new endpoint, and one that is behind on all logs.
async fn notifications(store: &Store) {
    let all = Selector::All;
    let lease = store.deliveries().take_endpoint("new", false).await.unwrap().unwrap();
    let default = Selector::Some(vec![Namespace::default_namespace()]);
    assert!(
        store
            .deliveries()
            .begin_cursors(&lease, &default, tokio::time::Instant::now())
            .await
            .unwrap()
    );
    assert!(store.deliveries().extend_lease(&lease, LEASE).await.unwrap());
    assert!(store.deliveries().stuck_logs(&lease, &all).await.unwrap().is_none());
    store.deliveries().clear_retries(&lease).await.unwrap();
    store.deliveries().delivered_revision("new", &Namespace::default_namespace()).await.unwrap();
    let news = store.deliveries().logs_with_undelivered_events(&lease, &all).await.unwrap();
    assert!(news.len() >= 1_000, "{}", news.len());
    let workspace = WorkspaceId::parse("w1").unwrap();
    store.display_names(&Namespace::default_namespace(), &[workspace]).await.unwrap();
}

/// A chat has announced a request that is no longer pending, and corrects its message.
async fn announcements(store: &Store, id: uuid::Uuid) {
    let deliveries = store.deliveries();
    let lease = deliveries.take_endpoint("chat", true).await.unwrap().unwrap();
    let keys = [(Namespace::default_namespace(), id)];
    let shown = [Shown { key: keys[0].clone(), revision: 1, stage: Stage::PENDING }];
    let message = MessageAddress { channel: "C1".to_owned(), id: "1.0".to_owned() };

    assert!(deliveries.begin_announcements(&lease, &shown, None, None).await.unwrap());
    deliveries.record_posted(&lease, &shown, Some(&message)).await.unwrap();
    deliveries.advance_announcements(&lease, &keys).await.unwrap();
    deliveries.advance_all_announcements(&lease).await.unwrap();
    assert_eq!(deliveries.posts(&lease, &keys).await.unwrap().len(), 1);
    let start = approval_store::log::Position { revision: 1, tag: 0 };
    deliveries.skim_events(&keys[0].0, start, &[]).await.unwrap();
    deliveries.needed_notifications(&lease).await.unwrap();

    let outdated = deliveries.outdated_announcements(&lease, None).await.unwrap();
    deliveries.record_shown(&lease, &[outdated[0].settled()]).await.unwrap();
    deliveries.outdate_pending_messages(&lease).await.unwrap();
    deliveries.forget_message(&lease, &keys[0]).await.unwrap();
    store.delete_old_announcements().await.unwrap();
}

/// Somebody signs in, returns after a while and leaves.
async fn sessions(database: &Database) {
    let store = database.store();
    let key = [7; 32];
    let session = Session {
        principal: test_support::service::principal("alice"),
        groups: Vec::new(),
        alias: None,
        claimed_names: Default::default(),
        may_approve: true,
        login_time: None,
        login_for: None,
        passkey: None,
        expire_time: jiff::Timestamp::MAX,
    };
    store.logins().begin_session(&key, &session).await.unwrap();
    let earlier = "-- the test's own
        UPDATE approval_authority.sessions SET use_time = use_time - interval '2 minutes'";
    database.connect().await.execute(earlier, &[]).await.unwrap();
    assert!(store.logins().session(&key, true).await.unwrap().is_some());
    assert!(store.logins().session_keys().await.unwrap().contains(&key));
    store.logins().end_session(&key).await.unwrap();
    for among in [Selector::All, Selector::Some(vec![Namespace::default_namespace()])] {
        assert!(!store.namespaces_with_pending(&among, 20).await.unwrap().is_empty());
    }
}

/// A passkey is registered, announced, used and removed.
async fn passkeys(database: &Database) {
    use sha2::{Digest, Sha256};
    let owner = database.owners_store();
    let store = database.store();
    let alice = approval_api::names::Principal::new("passkeys", "alice").unwrap();
    store.deliveries().take_endpoint("phone", true).await.unwrap();

    let id = owner.invite(&alice, &Sha256::digest("secret").into()).await.unwrap();
    let credential = serde_json::json!({});
    assert!(
        store
            .logins()
            .register_passkey(id, "secret", id.as_bytes(), &credential, "Phone")
            .await
            .unwrap()
    );
    assert!(store.logins().passkey(id).await.unwrap().is_some());
    assert!(store.logins().passkey_by_credential(id.as_bytes()).await.unwrap().is_some());
    assert!(!store.logins().passkeys(Some(&alice)).await.unwrap().is_empty());

    assert!(store.deliveries().unannounced_passkey("phone").await.unwrap().is_some());
    store.deliveries().mark_passkey_announced(id, "phone").await.unwrap();

    let (_, now) = store.logins().challenge_key().await.unwrap();
    let used = PasskeyUse {
        passkey: id,
        sign_count: 0,
        challenge_hash: Sha256::digest(id).into(),
        challenge_expire_time: now + Duration::from_mins(5),
    };
    store.logins().use_passkey(&used).await.unwrap();

    assert_eq!(owner.cancel_invitations(&alice).await.unwrap(), 0);
    owner.remove_passkeys(&[id]).await.unwrap();
    let namespaces = [Namespace::default_namespace()].into();
    let subjects = Subjects { namespaces, passkeys: vec![id], ..Subjects::default() };
    let (tx, found) = store.lock_and_read(&subjects, LockMode::Wait).await.unwrap();
    assert!(found.snapshot.removed_passkeys.contains(&id));
    tx.rollback().await.unwrap();
    owner.end_restored_logins().await.unwrap();
}

async fn lists(viewer: &Caller) {
    let [root, rarely, w80] = ["root", "rare", "w80"].map(|id| vec![id.to_owned()]);
    let pending = vec![ApprovalState::Pending.into()];
    let denied = vec![ApprovalState::Denied.into(), ApprovalState::Consumed.into()];
    let deletions = vec!["delete_workspace".to_owned()];
    let rare = vec!["org_token_mint".to_owned()];
    for (workspace_ids, states, include_descendants, actions) in [
        (vec![], vec![], false, vec![]),
        (vec![], pending.clone(), false, vec![]),
        (vec![], denied, false, vec![]),
        (vec![], vec![], false, deletions.clone()),
        (vec![], vec![], false, rare.clone()),
        (w80.clone(), vec![], false, vec![]),
        (w80.clone(), vec![], false, rare.clone()),
        (w80.clone(), pending.clone(), false, vec![]),
        (w80, vec![], true, deletions.clone()),
        (rarely, pending.clone(), true, vec![]),
        (root.clone(), pending.clone(), true, vec![]),
        (root.clone(), vec![], true, vec![]),
        (root, pending, true, deletions),
    ] {
        let list = ListApprovalsRequest {
            workspace_ids,
            states,
            actions,
            include_descendants,
            page_size: 2,
            ..Default::default()
        };
        let first = viewer.list(list.clone()).await.unwrap();
        // With millions of approvals, the search for a rare one takes several pages.
        let goes_on = list.workspace_ids == ["rare"] && !first.next_page_token.is_empty();
        assert!(!first.approvals.is_empty() || goes_on);
        let page_token = first.next_page_token;
        viewer.list(ListApprovalsRequest { page_token, ..list }).await.unwrap();
    }
}

/// Reads the last ten minutes to their end, with budget uses.
async fn periods(viewer: &Caller) {
    let start_time = Some((std::time::SystemTime::now() - Duration::from_mins(10)).into());
    for workspace_ids in [vec![], vec!["w1".to_owned()]] {
        let list = ListApprovalsRequest {
            workspace_ids,
            start_time,
            budget_uses: BudgetUses::Included.into(),
            page_size: 500,
            ..Default::default()
        };
        viewer.list(list.clone()).await.unwrap();
        viewer.list(ListApprovalsRequest { id_suffix: "aabb".to_owned(), ..list }).await.unwrap();
    }
}

async fn streams(viewer: &Caller, of_subtree: WatchStart) {
    let subtree = WatchApprovalsRequest {
        workspace_ids: vec!["w1".to_owned()],
        include_descendants: true,
        ..from(of_subtree)
    };
    for watch in [from(WatchStart::Oldest), from(WatchStart::Pending), subtree] {
        let mut stream = viewer.watch(watch).await.unwrap();
        let mut cursor = String::new();
        for _ in 0..50 {
            cursor = stream.message().await.unwrap().unwrap().cursor;
        }
        if !cursor.is_empty() {
            let mut resumed = viewer.watch(after(&cursor)).await.unwrap();
            resumed.message().await.unwrap().unwrap();
        }
    }
}

async fn name_the_duplicate_of_a_denial(backend: &Caller, approver: &Caller) {
    let mut duplicate = request("new", "delete_workspace");
    let denied = backend.require_pending(duplicate.clone()).await.id;
    duplicate.on_behalf_of = "kim".to_owned();
    duplicate.approval_id = backend.require_pending(duplicate.clone()).await.id;
    approver.deny(&denied).await;
    backend.ask(duplicate).await.unwrap();
}

/// The move's first attempt skips the approval, and its second waits for it.
async fn move_with_a_locked_approval(database: &Database, admin: &Caller, backend: &Caller) {
    let open = backend.require_pending_id("new", "org_token_mint").await;
    let other = database.connect().await;
    let lock = format!(
        "-- the test's own
        BEGIN; SELECT id FROM approval_authority.approvals WHERE namespace = 'default' AND id = '{open}' FOR UPDATE"
    );
    other.batch_execute(&lock).await.unwrap();
    let unlock = async {
        database.until_a_lock_is_waited_for().await;
        other.batch_execute("COMMIT").await.unwrap();
    };
    tokio::join!(admin.put_workspace("new", "w4"), unlock).0.unwrap();
}
