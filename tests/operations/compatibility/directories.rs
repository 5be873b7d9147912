//! The data directories of `dev` and `init`, and an archive of `backup`, as each release wrote
//! them.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use approval_client::proto::{Approval, ApprovalState, ListApprovalsRequest};
use approval_store::postgres::{Cluster, Keep};
use tempfile::TempDir;
use test_support::{
    database::{Database, installation},
    documents::root,
    harness::{Caller, request},
    program::{Dev, bare_server, run},
    server::start,
};
use tokio::process::{Child, Command};

use super::fixture::{assert_success, keep_history, rewind_clock, run_in};

/// The archive with this name of each release.
fn archives(name: &str) -> Vec<PathBuf> {
    let releases = fs::read_dir(root().join("tests/fixtures/directories")).unwrap();
    let archives: Vec<_> = releases.map(|release| release.unwrap().path().join(name)).collect();
    assert!(!archives.is_empty());
    archives
}

/// Unpacks a directory, and rebuilds its PostgreSQL from the dump of the whole cluster.
async fn unpack(archive: &Path, dir: &Path) {
    println!("{}", archive.display());
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf"]).arg(archive).arg("-C").arg(dir);
    assert_success(&run(tar).await);

    let data_dir = dir.join("postgres");
    let cluster = Cluster::start(&installation(), &data_dir, &[], Keep::Data).await.unwrap();
    let mut psql = Command::new(installation().bin().join("psql"));
    psql.args(["--no-psqlrc", "--set=ON_ERROR_STOP=1", "--file"]).arg(dir.join("cluster.sql"));
    psql.arg(cluster.url("postgres"));
    assert_success(&run(psql).await);

    let database = Database::of(&cluster, "approvals");
    rewind_clock(&database).await;
    keep_history(&database).await;
    cluster.stop();
}

async fn serve(dir: &Path) -> (Child, SocketAddr) {
    let mut command = bare_server(&["serve"]);
    for listener in ["SERVER", "ADMIN", "INBOX"] {
        command.env(format!("APPROVAL_AUTHORITY_{listener}__LISTEN"), "127.0.0.1:0");
    }
    command.current_dir(dir).env("PG_BIN", installation().bin());
    start(command).await
}

pub async fn caller(dir: &Path, address: SocketAddr, subject: &str) -> Caller {
    let token = fs::read_to_string(dir.join(format!("{subject}.token"))).unwrap();
    Caller::with_token(address, token.trim()).await
}

/// The only approval of an installation from `init`.
async fn recorded_approval(dir: &Path, address: SocketAddr) -> Approval {
    let viewer = caller(dir, address, "viewer").await;
    let listed = viewer.list(ListApprovalsRequest::default()).await.unwrap();
    let [approval] = listed.approvals.try_into().unwrap();
    approval
}

#[tokio::test]
async fn dev_continues_with_its_approvals() {
    for archive in archives("dev.tar.gz") {
        let dir = Dev::new_dir();
        unpack(&archive, &dir).await;

        let dev = Dev::start_in(&dir).await;

        let backend = dev.caller("workspace-server").await;
        backend.require_approved(request("approved", "delete_workspace")).await;
        let pending = dev.caller("bob").await.list(Default::default()).await.unwrap().approvals;
        assert_eq!(backend.require_pending_id("pending", "delete_workspace").await, pending[0].id);
    }
}

#[tokio::test]
async fn installation_from_init_continues_with_its_request_and_its_invitation() {
    for archive in archives("init.tar.gz") {
        let dir = TempDir::new().unwrap();
        unpack(&archive, dir.path()).await;

        let (_server, address) = serve(dir.path()).await;

        let recorded = recorded_approval(dir.path(), address).await;
        let backend = caller(dir.path(), address, "backend").await;
        assert_eq!(backend.require_pending_id("pending", "delete_workspace").await, recorded.id);
        let passkeys = run_in(dir.path(), &["passkeys", "list"]).await;
        assert!(passkeys.out.contains("alice"), "{passkeys:?}");
    }
}

#[tokio::test]
async fn backup_archive_is_restored_into_an_empty_directory() {
    for archive in archives("backup.tar.gz") {
        let dir = TempDir::new().unwrap();

        assert_success(&run_in(dir.path(), &["restore", archive.to_str().unwrap()]).await);

        assert_success(&run_in(dir.path(), &["audit"]).await);
        let (_server, address) = serve(dir.path()).await;
        let recorded = recorded_approval(dir.path(), address).await;
        assert_eq!(recorded.workspace_id, "pending");
        assert_eq!(recorded.state(), ApprovalState::Cancelled);
    }
}
