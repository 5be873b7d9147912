//! Upgrades from the programs of 0.3.0, which `scripts/tool` builds from Git. The steps are those
//! of the runbook and of "Upgrading" in the changelog, and need no change to a file.

use std::{
    fs,
    net::SocketAddr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use approval_client::proto::{Approval, ApprovalState, ListApprovalsRequest, Outcome};
use futures_util::future::join_all;
use nix::sys::signal::Signal;
use tempfile::TempDir;
use test_support::{
    database::{Database, installation},
    harness::{Caller, binding, id},
    hook::{HELD_MESSAGE, call, hook},
    poll::eventually,
    port::unused_address,
    processes::send_signal,
    program::{CommandOutput, Programs, RESUME_RESTORE, directory, run},
    requests::delete_workspace,
    server::{run_as_owner, start},
    tool::tool,
    watch::{after, events},
};
use tokio::process::{Child, Command};

use super::{ALLOWED, HELD, directories::caller, fixture::assert_success, parse};
use crate::production::{load::Load, restarts::stop};

fn old_and_new() -> (Programs, Programs) {
    (Programs(tool("release-0.3.0").into()), Programs(directory()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a build of 0.3.0"]
async fn rolling_upgrade_under_load_loses_no_approval_and_uses_none_twice() {
    let (old, new) = old_and_new();
    let database = Database::empty().await;
    old.migrate(&database.owner_url).await;
    // A client stays with a server until it fails, and then tries the next address. With each
    // successor at that address, half of the load is on each version after the first replacement.
    let pairs = [(); 2].map(|()| [unused_address(), unused_address()]);
    let mut replacements = Vec::new();
    for [address, successor] in pairs {
        replacements.push((old.serve(&database.url, address).await, successor));
    }
    let load = Load::start(pairs.as_flattened(), |gate| gate.wait(Duration::from_secs(2))).await;
    load.until_progress().await;

    new.migrate(&database.owner_url).await;
    load.until_progress().await;
    // The runbook says that writes can fail during a migration.
    let faults = load.faults();
    let mut servers = Vec::new();
    for (mut old_server, successor) in replacements {
        servers.push(new.serve(&database.url, successor).await);
        stop(&mut old_server).await;
        for _ in 0..5 {
            load.until_progress().await;
        }
    }
    run_as_owner(&database.owner_url, &["migrate", "--status"]).await;

    assert_eq!(load.faults(), faults);
    // This checks that each approval allowed one attempt, that each acknowledged change is in the
    // log, and that a subscriber got every event, with the cursors of both versions.
    load.end(servers, &database.owner_url).await;
    let lost = "SELECT count(*) FROM approval_authority.approvals
        WHERE state NOT IN ('PENDING', 'APPROVED', 'CONSUMED')";
    assert_eq!(database.count(lost).await, 0);
}

/// The load never sends one operation to two servers at once, so this test does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a build of 0.3.0"]
async fn old_and_new_server_together_allow_an_approval_once() {
    let (old, new) = old_and_new();
    let database = Database::empty().await;
    old.migrate(&database.owner_url).await;
    let old_server = old.serve(&database.url, unused_address()).await;
    let mut approved = Vec::new();
    let mut obtain_approvals = async |request_at: SocketAddr, approve_at: SocketAddr| {
        let backend = Caller::new(request_at, "backend").await;
        let alice = Caller::new(approve_at, "alice").await;
        for _ in 0..10 {
            let operation = delete_workspace(&format!("w{}", approved.len()));
            approved.push((backend.obtain_approval(&alice, operation.clone()).await, operation));
        }
    };
    obtain_approvals(old_server.address, old_server.address).await;

    new.migrate(&database.owner_url).await;
    let new_server = new.serve(&database.url, unused_address()).await;
    obtain_approvals(old_server.address, new_server.address).await;
    obtain_approvals(new_server.address, old_server.address).await;

    let mut backends = [old_server.caller("backend").await, new_server.caller("backend").await];
    for (approval_id, operation) in approved {
        // Each version gets a head start in turn.
        backends.reverse();
        let calls = backends.iter().map(|backend| backend.ask(operation.clone()));
        let responses = join_all(calls).await.into_iter().map(Result::unwrap);
        let allowed = responses.filter(|response| response.outcome() != Outcome::Pending);
        let used: Vec<_> = allowed.map(|response| (response.outcome(), id(&response))).collect();
        assert_eq!(used, [(Outcome::Approved, approval_id)]);
    }
}

#[tokio::test]
#[ignore = "needs a build of 0.3.0"]
async fn installation_from_init_keeps_its_approvals_client_hook_cursor_receipt_and_backup() {
    let (old, new) = old_and_new();
    let site = Site::init(&old).await;
    let mut server = site.serve(&old).await;
    let used = site.request(&old, "used").await;
    site.approve(&old, &used).await;
    site.assert_allowed(&old, "used").await;
    let approved = site.request(&old, "approved").await;
    site.approve(&old, &approved).await;
    let pending = site.request(&old, "pending").await;
    let agent = Agent::install_hook(&site, &old).await;
    let command = agent.request(&site).await;
    eventually("the receipt is signed", async || {
        let receipt = site.command(&old, &["receipt", &used.id, "--output", "receipt.json"]);
        run(receipt).await.code == Some(0)
    })
    .await;
    let listed = site.viewer().await.list(ListApprovalsRequest::default()).await.unwrap();

    site.succeeds(&old, &["backup", "backup.tar.gz"]).await;
    site.succeeds(&new, &["migrate"]).await;
    send_signal(&server, Signal::SIGTERM);
    assert!(server.wait().await.unwrap().success());
    let _new_server = site.serve(&new).await;
    site.succeeds(&new, &["migrate", "--status"]).await;

    // With the old `approvalctl`, each approval works once.
    site.assert_allowed(&old, "approved").await;
    site.approve(&old, &pending).await;
    site.assert_allowed(&old, "pending").await;
    for approval in [&used, &approved, &pending] {
        assert_ne!(site.request(&old, &approval.workspace_id).await.id, approval.id);
    }

    // The cursor resumes with the first event after the upgrade.
    let resumed = events(&site.viewer().await, after(&listed.watch_cursor), 1).await;
    let first = resumed[0].approval().unwrap();
    assert_eq!((&first.id, first.state()), (&approved.id, ApprovalState::Consumed));

    // The hook works before and after the upgrade of `approvalctl`.
    site.approve(&old, &command).await;
    assert_success(&agent.call_hook().await);
    agent.upgrade(&new);
    site.approve(&new, &agent.request(&site).await).await;
    assert_success(&agent.call_hook().await);

    // The receipt verifies, and the log extends its checkpoint.
    let key = fs::read_to_string(site.file("evidence.pub")).unwrap();
    let mut verify = new.command("approvalctl", &["verify", "--key", key.trim()]);
    verify.arg(site.file("receipt.json"));
    assert_success(&run(verify).await);
    site.succeeds(&new, &["audit", "--seen", "receipt.json"]).await;

    // The backup has an approval that was used since, so the restore must cancel it.
    let restored = Site::empty();
    restored.succeeds(&new, &["restore", site.file("backup.tar.gz").to_str().unwrap()]).await;
    restored.succeeds(&new, &["audit"]).await;
    restored.succeeds(&new, RESUME_RESTORE).await;
    let _restored_server = restored.serve(&new).await;
    let viewer = restored.viewer().await;
    assert_eq!(viewer.state(&used.id).await, ApprovalState::Consumed);
    assert_eq!(viewer.state(&approved.id).await, ApprovalState::Cancelled);
    assert_ne!(restored.request(&old, "approved").await.id, approved.id);
}

/// The directory of an installation with a private database.
struct Site {
    dir: TempDir,
    /// The same for every server, because a hook's settings contain it.
    address: SocketAddr,
}

impl Site {
    fn empty() -> Self {
        Self { dir: TempDir::new().unwrap(), address: unused_address() }
    }

    /// Runs `init`, whose approvers need a browser, and adds carol, who approves with a token.
    async fn init(programs: &Programs) -> Self {
        let site = Self::empty();
        let init = ["init", "https://approvals.example.com", "--approver", "alice"];
        site.succeeds(programs, &init).await;
        let new_token = ["token", "new", "carol", "--token-file", "carol.token"];
        let token = site.succeeds(programs, &new_token).await;
        let role = binding("approver", "carol", "workspaces = ['*']\nactions = ['*']");
        for (name, addition) in [("tokens.toml", token), ("policy.toml", role)] {
            let text = fs::read_to_string(site.file(name)).unwrap();
            fs::write(site.file(name), format!("{text}{addition}")).unwrap();
        }
        site
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, programs: &Programs, arguments: &[&str]) -> Command {
        let mut command = programs.command("approval-authority", arguments);
        command.env("APPROVAL_AUTHORITY_SERVER__LISTEN", self.address.to_string());
        for listener in ["ADMIN", "INBOX"] {
            command.env(format!("APPROVAL_AUTHORITY_{listener}__LISTEN"), "127.0.0.1:0");
        }
        command.current_dir(self.dir.path()).env("PG_BIN", installation().bin());
        command
    }

    async fn succeeds(&self, programs: &Programs, arguments: &[&str]) -> String {
        let output = run(self.command(programs, arguments)).await;
        assert_eq!(output.code, Some(0), "{arguments:?}: {output:?}");
        output.out
    }

    async fn serve(&self, programs: &Programs) -> Child {
        start(self.command(programs, &["serve"])).await.0
    }

    async fn viewer(&self) -> Caller {
        caller(self.dir.path(), self.address, "viewer").await
    }

    fn ctl(&self, programs: &Programs, subject: &str, arguments: &[&str]) -> Command {
        programs.ctl(self.address, &self.file(&format!("{subject}.token")), arguments)
    }

    /// Asserts that an operation is held, and returns the newest request.
    async fn request(&self, programs: &Programs, workspace: &str) -> Approval {
        let output = run(self.ctl(programs, "backend", &["require", workspace, "deploy"])).await;
        assert_eq!(output.code, HELD, "{workspace}: {output:?}");
        self.viewer().await.newest().await
    }

    async fn assert_allowed(&self, programs: &Programs, workspace: &str) {
        let output = run(self.ctl(programs, "backend", &["require", workspace, "deploy"])).await;
        assert_eq!(output.code, ALLOWED, "{workspace}: {output:?}");
    }

    async fn approve(&self, programs: &Programs, request: &Approval) {
        let arguments = ["approve", &request.id, "--request-hash", &request.request_hash];
        assert_success(&run(self.ctl(programs, "carol", &arguments)).await);
    }
}

/// Alice's Claude Code. One directory has its settings, its state and a link to `approvalctl`.
struct Agent {
    home: TempDir,
    hook_line: String,
}

impl Agent {
    async fn install_hook(site: &Site, programs: &Programs) -> Self {
        let home = TempDir::new().unwrap();
        let link = link_ctl(home.path(), programs);
        let mut install = site.ctl(programs, "alice-agent", &["hook", "install", "claude"]);
        install.args(["--workspace", "alice", "--user", "alice", "--wait", "0s"]);
        install.env("CLAUDE_CONFIG_DIR", home.path()).env("PATH", home.path());
        assert_success(&run(install).await);

        let settings = parse(&fs::read_to_string(home.path().join("settings.json")).unwrap());
        let line = settings["hooks"]["PreToolUse"][0]["hooks"][0]["command"].as_str().unwrap();
        assert!(line.contains(link.to_str().unwrap()), "an upgrade would miss it: {line}");
        Self { home, hook_line: line.to_owned() }
    }

    /// Replaces `approvalctl` as a package manager does, and keeps the settings.
    fn upgrade(&self, programs: &Programs) {
        fs::remove_file(self.home.path().join("approvalctl")).unwrap();
        link_ctl(self.home.path(), programs);
    }

    async fn call_hook(&self) -> CommandOutput {
        let mut shell = Command::new("/bin/sh");
        shell.arg("-c").arg(&self.hook_line).env_clear().env("XDG_STATE_HOME", self.home.path());
        hook(shell, &call("terraform destroy", "c1")).await
    }

    /// Asserts that the hook holds the command, and returns the newest request.
    async fn request(&self, site: &Site) -> Approval {
        let held = self.call_hook().await;
        assert!(held.code == Some(2) && held.err.contains(HELD_MESSAGE), "{held:?}");
        site.viewer().await.newest().await
    }
}

fn link_ctl(dir: &Path, programs: &Programs) -> PathBuf {
    let link = dir.join("approvalctl");
    symlink(programs.0.join("approvalctl"), &link).unwrap();
    link
}
