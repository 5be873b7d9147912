//! Changes of one tree share transactions. The tests run on one thread, so all changes that they
//! submit to the executor together are queued before the first runs.

use approval_api::names::{Namespace, Tag, WorkspaceId};
use approval_core::{
    approval::tree::{Change, ChangeKind, Node, Tree},
    error::Error,
};
use approval_engine::{
    auth::{Scope, commit_permissions::CommitPermissions},
    executor::Executor,
};
use fastrand::Rng;
use futures_util::{StreamExt, future::join_all, stream::FuturesOrdered};
use jiff::Timestamp;
use test_support::{
    database,
    fixture::Fixture,
    relay::{CommitAction, Relay},
    rng::seeded_rng,
    service::principal,
};
use tokio_postgres::Client;

use super::*;

fn workspace(id: &str) -> WorkspaceId {
    WorkspaceId::parse(id).unwrap()
}

fn put(id: &str, parent: &str) -> Change {
    let parent_id = WorkspaceId::parse(parent).ok();
    let kind = ChangeKind::Put { parent_id, display_name: String::new(), tags: None };
    Change { id: workspace(id), kind, actor: principal("admin"), actor_alias: None }
}

async fn submit(executor: &Executor, change: Change, scope: Scope) -> Result<Node, Error> {
    let permissions = CommitPermissions::unchecked();
    executor
        .change_tree(&Namespace::default_namespace(), change, scope, permissions)
        .await?
        .or_fail()
}

async fn submit_all(executor: &Executor, changes: Vec<Change>) -> Vec<Result<Node, Error>> {
    let calls: FuturesOrdered<_> =
        changes.into_iter().map(|change| submit(executor, change, Scope::All)).collect();
    tokio::task::unconstrained(calls.collect()).await
}

/// The events of one transaction have the same time.
async fn transactions(database: &Database, event_type: &str) -> i64 {
    let count = "SELECT count(DISTINCT event_time) FROM approval_authority.events";
    database.count(&format!("{count} WHERE type = '{event_type}'")).await
}

#[tokio::test]
async fn import_shares_bounded_transactions() {
    let database = Database::new().await;
    let executor = Executor::new(database.store());
    let mut changes = vec![put("root", ""), put("team0", ""), put("team1", "")];
    changes.extend((0..1200).map(|n| put(&format!("w{n}"), &format!("team{}", n % 2))));
    assert!(submit_all(&executor, changes).await.iter().all(Result::is_ok));
    assert_eq!(transactions(&database, "WORKSPACE_CREATED").await, 10);

    let moves = vec![put("team0", "root"), put("team1", "root")];
    assert!(submit_all(&executor, moves).await.iter().all(Result::is_ok));
    assert_eq!(transactions(&database, "WORKSPACE_MOVED").await, 2, "too large to share one");
}

/// Commits `holder`'s transaction, and lets the two sessions that wait for the log go first.
///
/// PostgreSQL 18.6 gives a free row lock to a newcomer if the waiter's process has not run yet.
/// Table locks are granted in order, so a request for a table lock blocks newcomers until both
/// waiters have committed.
async fn unlock_for_the_two_waiters(database: &Database, holder: &Client) {
    let barrier = "BEGIN; LOCK TABLE approval_authority.log_locks IN EXCLUSIVE MODE; COMMIT";
    tokio::join!(database.execute(barrier), async {
        database.until_waiting_for_locks(3).await;
        holder.batch_execute("COMMIT").await.unwrap();
    });
}

#[tokio::test]
async fn stop_overtakes_the_backlog_which_holds_one_connection() {
    let tenant = Tenant::new().await;
    let Tenant { admin, alice, database, .. } = &tenant;
    let owner = database.connect().await;
    owner.batch_execute(&format!("BEGIN; {LOCK_LOG}")).await.unwrap();
    let ids: Vec<String> = (0..40).map(|n| format!("new{n}")).collect();

    let backlog = async {
        database.until_a_lock_is_waited_for().await;
        let puts = join_all(ids.iter().map(|id| admin.put_workspace(id, "tree")));
        let unlock = async {
            database.until_waiting_for_locks(2).await;
            tenant.backend.in_namespace("acme").require_pending(request("w1", DELETE)).await;
            assert_eq!(database.waiting_for_locks().await, 2, "the first change and the stop");
            unlock_for_the_two_waiters(database, &owner).await;
        };
        let (puts, stopped, ()) = tokio::join!(puts, alice.stop("tree", ""), unlock);
        stopped.unwrap();
        assert!(puts.iter().all(Result::is_ok), "{puts:?}");
    };
    tokio::join!(admin.put_workspace("first", "tree"), backlog).0.unwrap();

    let after_stop = "SELECT count(*) FROM approval_authority.events WHERE workspace_id LIKE 'new%'
        AND revision > (SELECT revision FROM approval_authority.events WHERE type = 'STOPPED')";
    assert_eq!(database.count(after_stop).await, 40);
}

#[tokio::test]
async fn queued_change_of_a_removed_admin_has_no_effect() {
    let tenant = Tenant::new().await;
    let carol = tenant.server.caller("carol").await;
    let owner = tenant.database.connect().await;
    owner.batch_execute(&format!("BEGIN; {LOCK_LOG}")).await.unwrap();

    let reload = async {
        tenant.database.until_a_lock_is_waited_for().await;
        tenant.server.reload(&policy_text(), &test_support::server::tokens_text()).await;
        owner.batch_execute("COMMIT").await.unwrap();
    };
    let (removed, kept, ()) = tokio::join!(
        carol.put_workspace("w1", "other"),
        tenant.admin.put_workspace("new", "other"),
        reload
    );

    assert_error(removed, Code::PermissionDenied, "ROLE_MISSING");
    kept.unwrap();
    assert_eq!(transactions(&tenant.database, "WORKSPACE_MOVED").await, 0);
}

#[tokio::test]
async fn change_that_the_database_refuses_fails_no_other() {
    let database = Database::new().await;
    let refuse = "ALTER TABLE approval_authority.workspaces ADD CHECK (id <> 'bad')";
    database.execute(refuse).await;

    let changes = vec![put("a", ""), put("bad", "a"), put("b", "a")];
    let results = submit_all(&Executor::new(database.store()), changes).await;

    assert!(matches!(results[..], [Ok(_), Err(_), Ok(_)]), "{results:?}");
}

#[tokio::test]
async fn no_result_is_certain_after_an_unconfirmed_commit() {
    let database = Database::new().await;
    let proxy = Relay::to_database(&database.url).await;
    let executor = Executor::new(database::store(&proxy.url));
    submit(&executor, put("a", ""), Scope::All).await.unwrap();

    // The second change closes a cycle only if the first has taken effect.
    let changes = vec![put("b", "a"), put("a", "b")];
    proxy.each(|| CommitAction::AnswerLost);
    let results = submit_all(&executor, changes.clone()).await;
    assert_eq!(results, [Err(Error::OutcomeUnknown), Err(Error::StoreUnavailable)]);

    proxy.each(|| CommitAction::Passed);
    let results = submit_all(&executor, changes).await;
    assert!(matches!(results[..], [Ok(_), Err(Error::WorkspaceCycle)]), "{results:?}");
    assert_eq!(transactions(&database, "WORKSPACE_CREATED").await, 1, "a root has no event");
}

#[tokio::test]
async fn change_queues_for_its_log_beside_two_slow_imports() {
    let database = Database::new().await;
    let executor = Executor::new(database.store());
    let submit_in = async |namespace: &str, change| {
        let namespace = Namespace::parse(namespace).unwrap();
        executor
            .change_tree(&namespace, change, Scope::All, CommitPermissions::unchecked())
            .await?
            .or_fail()
    };
    for namespace in ["acme", "globex", "busy"] {
        for id in ["root", "w1"] {
            submit_in(namespace, put(id, "")).await.unwrap();
        }
    }

    // The imports get their logs at once, and only their writes are slow.
    let owner = database.connect().await;
    let locks = "BEGIN;
        SELECT FROM approval_authority.workspaces WHERE namespace <> 'busy' FOR UPDATE;
        SELECT FROM approval_authority.log_locks WHERE namespace = 'busy' FOR UPDATE";
    owner.batch_execute(locks).await.unwrap();

    let (acme, globex, busy, ()) = tokio::join!(
        submit_in("acme", put("w1", "root")),
        submit_in("globex", put("w1", "root")),
        async {
            database.until_waiting_for_locks(2).await;
            submit_in("busy", put("w1", "root")).await
        },
        async {
            database.until_waiting_for_locks(3).await;
            owner.batch_execute("ROLLBACK").await.unwrap();
        },
    );

    acme.unwrap();
    globex.unwrap();
    busy.unwrap();
}

fn random_change(rng: &mut Rng, ids: &[WorkspaceId]) -> (Change, Scope) {
    let [id, parent, scope] = [(); 3].map(|()| rng.choice(ids).unwrap().clone());
    let kind = if rng.u8(..6) == 0 {
        ChangeKind::Delete { force: rng.bool() }
    } else {
        let tag = Tag::parse(rng.u64(0..2).to_string()).unwrap();
        ChangeKind::Put {
            parent_id: (rng.u8(..5) != 0).then_some(parent),
            display_name: rng.u64(0..2).to_string(),
            tags: (rng.u8(..4) == 0).then(|| [tag].into()),
        }
    };
    let scope = if rng.u8(..4) == 0 { Scope::Subtrees(vec![scope]) } else { Scope::All };
    (Change { id, kind, actor: principal("admin"), actor_alias: None }, scope)
}

/// A transaction reads only a part of the tree, and only once. The rules must still decide as they
/// do for one change after another on the whole tree.
#[tokio::test]
async fn random_concurrent_changes_have_the_results_of_running_them_in_order() {
    let Fixture { database, backend, .. } = Fixture::new().await;
    let executor = Executor::new(database.store());
    let mut rng = seeded_rng();
    let ids: Vec<WorkspaceId> = (0..16).map(|n| workspace(&format!("w{n}"))).collect();
    let mut tree = Tree::default();

    for _ in 0..30 {
        let responses =
            join_all(ids.iter().map(|id| backend.ask(request(id.as_str(), DELETE)))).await;
        let mut open = ids.clone();
        open.retain(|id| !tree.node(id).is_deleted);
        let held = responses.iter().flatten().filter(|it| it.outcome() == proto::Outcome::Pending);
        assert_eq!(held.count(), open.len(), "{responses:?}");
        let failed = responses.iter().filter(|response| response.is_err());
        assert_eq!(failed.count(), ids.len() - open.len(), "{responses:?}");

        let size = rng.u64(1..14);
        let changes: Vec<_> = (0..size).map(|_| random_change(&mut rng, &ids)).collect();
        let calls =
            changes.iter().map(|(change, scope)| submit(&executor, change.clone(), scope.clone()));
        for (result, (change, scope)) in join_all(calls).await.into_iter().zip(&changes) {
            let plan = tree.plan(change, &[], &|path| scope.covers(path), Timestamp::UNIX_EPOCH);
            let expected = plan.map(|plan| {
                tree.apply(&plan);
                open.retain(|id| plan.cancel.iter().all(|(_, subtree)| !subtree.contains(id)));
                tree.node(&change.id)
            });
            let without_time = |node: Node| Node { replay_cutoff: None, ..node };
            assert_eq!(result.map(without_time), expected.map(without_time), "{change:?}");
        }

        let pending = "SELECT count(*) FROM approval_authority.approvals WHERE state = 'PENDING'";
        assert_eq!(database.count(pending).await, open.len() as i64, "{changes:?}");
    }
}
