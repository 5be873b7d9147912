//! Checkpoints: two servers, crashes while they sign, and databases that were restored.

use std::collections::BTreeMap;

use approval_api::names::Namespace;
use approval_evidence::{checkpoint::Checkpoint, counts::Counts};
use approval_store::evidence::growth::Growth;
use futures_util::future::join_all;
use nix::sys::signal::Signal;
use test_support::{
    database::{Database, connect},
    edit::Edit,
    evidence::CONFIG,
    harness::{assert_error, request},
    held_lock::HeldLock,
    metrics::until_failing,
    poll::eventually,
    program::{Person, RESUME_RESTORE, refuses},
    requests::in_namespace,
    server::{Process, program, write_deployment},
};
use tokio_postgres::Client;
use tonic::Code;

use super::{SigningDeployment, one_operation, until_checkpoint};

/// Keeps every checkpoint that is published. While the test holds the lock 7, publishing waits.
const RECORD_CHECKPOINTS: &str = "
    CREATE TABLE published (head text);
    GRANT INSERT ON published TO PUBLIC;
    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_advisory_xact_lock_shared(7);
        INSERT INTO public.published VALUES (NEW.checkpoint);
        RETURN NEW;
    END $$;
    CREATE TRIGGER record BEFORE UPDATE OF checkpoint ON approval_authority.trees FOR EACH ROW EXECUTE FUNCTION record()";

/// Checks that there are no two checkpoints of one size.
async fn check_published(owner: &Client) {
    let rows = owner.query("SELECT head FROM published", &[]).await.unwrap();
    let mut roots = BTreeMap::new();
    for row in &rows {
        let head = Checkpoint::of_note(row.get(0)).unwrap();
        assert_eq!(*roots.entry(head.size).or_insert(head.root), head.root, "size {}", head.size);
    }
    assert!(roots.len() > 1, "{roots:?}");
}

async fn verified(site: &SigningDeployment) -> Counts {
    let tree = site.until_signed().await;
    site.audit(&site.database.store(), &tree).await.unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn crash_while_signing_leaves_one_checkpoint_per_size() {
    let site = SigningDeployment::new().await;
    let owner = site.database.connect().await;
    let holder = site.database.connect().await;
    owner.batch_execute(RECORD_CHECKPOINTS).await.unwrap();

    let before_it_stores = "BEGIN; LOCK TABLE approval_authority.tree_tiles";
    let before_it_publishes = "BEGIN; SELECT pg_advisory_xact_lock(7)";

    for (place, step) in [before_it_stores, before_it_publishes].into_iter().enumerate() {
        let server = site.server().await;
        one_operation(&server, &format!("first-{place}")).await;
        site.until_signed().await;

        holder.batch_execute(step).await.unwrap();
        one_operation(&server, &format!("second-{place}")).await;
        site.database.until_a_lock_is_waited_for().await;
        // The signer hangs, and approvals go on.
        one_operation(&server, &format!("third-{place}")).await;

        server.signal(Signal::SIGKILL);
        drop(server);
        holder.batch_execute("ROLLBACK").await.unwrap();

        let next = site.server().await;
        one_operation(&next, &format!("fourth-{place}")).await;
        assert_eq!(verified(&site).await.verified, 16 * (place as u64 + 1));
    }

    check_published(&owner).await;
}

#[tokio::test]
async fn two_servers_sign_one_history() {
    let site = SigningDeployment::new().await;
    let owner = site.database.connect().await;
    owner.batch_execute(RECORD_CHECKPOINTS).await.unwrap();
    let servers = [site.server().await, site.server().await];
    for round in 0..3 {
        for (number, server) in servers.iter().enumerate() {
            one_operation(server, &format!("w-{round}-{number}")).await;
        }
        site.until_signed().await;
    }
    assert_eq!(verified(&site).await.verified, 24);
    check_published(&owner).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn one_server_at_a_time_appends_to_a_tree() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    one_operation(&server, "w1").await;
    let tree = site.until_signed().await;
    let lock = HeldLock::on_table(&site.database, "tree_tiles").await;
    one_operation(&server, "w2").await;
    site.database.until_a_lock_is_waited_for().await;
    let grown = site.database.store().grow_trees(&[(&tree, None)]).await.unwrap();
    assert!(matches!(grown[..], [Growth::Skipped]), "the server holds the lock: {grown:?}");
    lock.release().await;
    assert_eq!(verified(&site).await.verified, 8);
}

#[tokio::test]
async fn changed_logs_are_signed_together() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let backend = server.caller("backend").await;

    // The first tenant has more events than its share of a batch.
    let tenants = (0..100).chain([0; 50]).enumerate();
    let calls = tenants.map(|(number, tenant)| {
        in_namespace(
            &format!("tenant-{tenant}"),
            request(&format!("w{number}"), "delete_workspace"),
        )
    });

    // However slow the calls are, the signer finds their events all at once.
    let lock = HeldLock::on_table(&site.database, "trees").await;
    join_all(calls.map(|call| backend.require_pending(call))).await;
    lock.release().await;

    let signed = "SELECT coalesce(sum(signed_size), 0)::bigint FROM approval_authority.trees";
    site.database.until_count(signed, 150..).await;
    let transactions = "SELECT count(DISTINCT xmin::text) FROM approval_authority.trees";
    let transactions = site.database.count(transactions).await;
    assert!(transactions <= 5, "{transactions}");

    let audit = site.run(&["audit"]).await;
    assert_eq!(audit.status.code(), Some(0), "{audit:?}");
}

/// A thief of the service's password can change tiles. The next checkpoint would have another root,
/// and later the right one again.
#[tokio::test]
#[ignore = "slow"]
async fn a_tree_that_was_altered_is_not_signed() {
    let site = SigningDeployment::new().await;
    let mut server = site.server().await;
    one_operation(&server, "w1").await;
    site.until_signed().await;
    let thief = connect(&site.database.url).await;
    let tiles = "approval_authority.tree_tiles";
    let row = thief.query_one(&format!("SELECT hashes FROM {tiles}"), &[]).await.unwrap();
    let alter = format!("UPDATE {tiles} SET hashes = sha256('') || substr(hashes, 33)");
    thief.batch_execute(&alter).await.unwrap();
    one_operation(&server, "w2").await;
    server.logs("does not match its events").await;

    let other = in_namespace("acme", request("w1", "delete_workspace"));
    server.caller("backend").await.require_pending(other).await;
    let signed = "SELECT count(*) FROM approval_authority.trees WHERE namespace = 'acme' AND signed_size > 0";
    site.database.until_count(signed, 1..).await;
    let restore = format!("UPDATE {tiles} SET hashes = $1 WHERE namespace = 'default'");
    thief.execute(&restore, &[&row.get::<_, &[u8]>(0)]).await.unwrap();
    eventually("the audit passes", async || {
        site.run(&["audit", "--namespace", "default"]).await.status.code() == Some(0)
    })
    .await;

    // A new server remembers no checkpoint, and the thief leaves none.
    drop(server);
    let forget = format!("{alter}; UPDATE approval_authority.trees SET checkpoint = NULL");
    thief.batch_execute(&forget).await.unwrap();
    site.server().await.logs("does not match its events").await;
}

/// Starts a new history, as the owner.
async fn new_history(site: &SigningDeployment, database: &Database) {
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), &database.owner_url, CONFIG);
    for name in
        ["evidence.key", "evidence.checkpoints"].into_iter().filter(|it| site.file(it).exists())
    {
        std::fs::copy(site.file(name), dir.path().join(name)).unwrap();
    }
    for arguments in [&["migrate", "--new-history"], RESUME_RESTORE] {
        let done = program().args(arguments).arg("--config").arg(&config).output().await.unwrap();
        assert!(done.status.success(), "{done:?}");
    }
}

/// A server's remembered checkpoints survive a restart.
fn keep_checkpoints(site: &SigningDeployment, server: &Process) {
    std::fs::copy(server.file("evidence.checkpoints"), site.file("evidence.checkpoints")).unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restored_database_is_refused_until_it_has_a_new_history() {
    let mut site = SigningDeployment::new().await;
    let server = site.server().await;
    one_operation(&server, "w1").await;
    site.until_signed().await;
    server.stop().await;
    let backup = site.database.copy().await;
    let server = site.server().await;
    let approval = one_operation(&server, "w2").await;
    let seen = site.until_signed().await;
    let written = site.run(&["receipt", &approval, "--output", "r.json"]).await;
    assert!(written.status.success(), "{written:?}");
    // Its last round has remembered the checkpoint, which was published before.
    until_checkpoint(&server, " 8 ").await;
    keep_checkpoints(&site, &server);
    drop(server);

    site.database = backup;
    write_deployment(site.dir.path(), &site.database.url, CONFIG);
    let why = refuses(site.dir.path()).await;
    assert!(why.contains("the database was restored") && why.contains("--new-history"), "{why}");
    let audit = site.run(&["audit", "--seen", "r.json"]).await;
    assert_eq!(audit.status.code(), Some(1), "{audit:?}");
    assert_eq!(site.run(&["audit"]).await.status.code(), Some(0), "what is left verifies");

    new_history(&site, &site.database).await;
    let server = site.server().await;
    one_operation(&server, "w3").await;
    let tree = site.until_signed().await;
    assert_ne!(tree.epoch, seen.epoch);
    assert_eq!(verified(&site).await.verified, 10);
    // The log has reached the receipt's length again, but has other events.
    let audit = site.run(&["audit", "--seen", "r.json"]).await;
    let printed = String::from_utf8_lossy(&audit.stdout);
    assert_eq!(audit.status.code(), Some(1), "{audit:?}");
    assert!(printed.contains("the database records a restore at revision 4"), "{printed}");
}

#[tokio::test]
async fn restored_database_is_refused_with_a_new_key() {
    let mut site = SigningDeployment::new().await;
    let backup = site.database.copy().await;
    let server = site.server().await;
    one_operation(&server, "w1").await;
    until_checkpoint(&server, "").await;
    keep_checkpoints(&site, &server);
    drop(server);

    site.database = backup;
    let created = site.run(&["key", "new", "approvals.example.com", "second.key"]).await;
    assert!(created.status.success(), "{created:?}");
    let config = CONFIG.set("evidence.key_file", "second.key");
    write_deployment(site.dir.path(), &site.database.url, &config);
    let why = refuses(site.dir.path()).await;
    assert!(why.contains("the database was restored"), "{why}");
}

#[tokio::test]
#[ignore = "slow"]
async fn receipt_from_before_a_restore_verifies_if_no_event_was_lost() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let approval = one_operation(&server, "w1").await;
    site.until_signed().await;
    assert!(site.run(&["receipt", &approval, "--output", "r.json"]).await.status.success());
    server.stop().await;
    let audit_in_new_history = async || {
        new_history(&site, &site.database).await;
        let unsigned = site.run(&["audit", "--seen", "r.json"]).await;
        assert_eq!(unsigned.status.code(), Some(2), "{unsigned:?}");
        let server = site.server().await;
        one_operation(&server, &format!("w{}", uuid::Uuid::new_v4().simple())).await;
        site.until_signed().await;
        server.stop().await;
        site.run(&["audit", "--seen", "r.json"]).await
    };
    let audit = audit_in_new_history().await;
    assert_eq!(audit.status.code(), Some(0), "{audit:?}");
    let elsewhere = site.run(&["audit", "--seen", "r.json", "--namespace", "other"]).await;
    assert_eq!(elsewhere.status.code(), Some(2), "{elsewhere:?}");

    // The next tree has empty leaves for the events that retention deletes now.
    site.database.set_clock_offset("3 days").await;
    let store = site.database.store();
    let day = jiff::SignedDuration::from_hours(24);
    store.prune_log(&Namespace::default_namespace(), day).await.unwrap();
    let audit = audit_in_new_history().await;
    assert_eq!(audit.status.code(), Some(3), "{audit:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn server_starts_after_restoring_a_backup_that_is_older_than_a_namespace() {
    let mut site = SigningDeployment::new().await;
    let backup = site.database.copy().await;
    let server = site.server().await;
    let in_new_tenant = in_namespace("newer", request("w1", "delete_workspace"));
    server.caller("backend").await.require_pending(in_new_tenant).await;
    until_checkpoint(&server, "newer ").await;
    keep_checkpoints(&site, &server);
    drop(server);

    site.database = backup;
    write_deployment(site.dir.path(), &site.database.url, CONFIG);
    let elsewhere = tempfile::tempdir().unwrap();
    let config = write_deployment(elsewhere.path(), &site.database.owner_url, CONFIG);
    let mut without_file = program();
    without_file.args(["migrate", "--new-history", "--config"]).arg(config);
    let output = without_file.output().await.unwrap();
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{output:?}");
    assert!(warning.contains("evidence.checkpoints is missing"), "{warning}");

    let why = refuses(site.dir.path()).await;
    assert!(why.contains("evidence.checkpoints: the database was restored"), "{why}");
    new_history(&site, &site.database).await;
    one_operation(&site.server().await, "w2").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_running_server_notices_that_its_database_was_restored() {
    let site = SigningDeployment::new().await;
    let mut server = site.server().await;
    one_operation(&server, "w1").await;
    site.until_signed().await;
    let backup = site.database.copy().await;
    one_operation(&server, "w2").await;
    site.until_signed().await;
    site.database.replace_by(backup).await;
    server.logs("the database has lost commits").await;
    let backend = server.caller("backend").await;
    let refused = backend.ask(request("w4", "delete_workspace")).await;
    assert_error(refused, Code::Unavailable, "STORE_UNAVAILABLE");
    let status = Person::of("alice", server.address).runs(&["status"]).await;
    assert!(status.out.contains("the database has lost commits"), "{status:?}");
}

/// Only the signer can notice this, because the server has neither written nor streamed anything.
#[tokio::test]
async fn lost_checkpoint_sets_the_marker_only_while_the_server_runs() {
    let markers = "SELECT count(*) FROM approval_authority.new_history";
    let site = SigningDeployment::new().await;
    let backup = site.database.copy().await;
    let writer = site.server().await;
    one_operation(&writer, "w1").await;
    site.until_signed().await;
    writer.stop().await;
    let server = site.server().await;
    let checkpoints = server.file("evidence.checkpoints");
    until_checkpoint(&server, "").await;
    std::fs::copy(checkpoints, site.file("evidence.checkpoints")).unwrap();
    site.database.replace_by(backup).await;
    site.database.until_count(markers, 1..).await;
    server.stop().await;

    let owner = site.database.connect().await;
    owner.batch_execute("DELETE FROM approval_authority.new_history").await.unwrap();
    assert!(refuses(site.dir.path()).await.contains("does not extend its last checkpoint"));
    assert_eq!(site.database.count(markers).await, 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn held_lock_on_the_checkpoint_file_is_a_failing_component() {
    let site = SigningDeployment::new().await;
    let mut server = site.server().await;
    let path = server.file("evidence.checkpoints");
    let file = std::fs::File::open(&path).unwrap();
    file.lock().unwrap();
    one_operation(&server, "w1").await;
    until_failing(server.admin().await, "checkpoint_file").await;
    file.unlock().unwrap();
    server.logs("evidence.checkpoint_file has recovered").await;
    assert!(!std::fs::read(path).unwrap().is_empty());
}
