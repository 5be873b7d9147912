//! Proofs of events: receipts, audits, and servers that notice a restored database.

mod alterations;
mod budget_uses;
mod clock;
mod erased_namespace;
mod erased_stops;
mod large_approvals;
mod leftovers;
mod limits;
mod long_history;
mod newer_server;
mod owner_commands;
mod receipts;
mod reviewers;
mod signing;
mod tables;

use std::{path::PathBuf, process::Output};

use approval_api::names::{Alias, Namespace, Text, WorkspaceId};
use approval_client::proto::{OperationResult, RequireApprovalRequest};
use approval_core::approval::{people::Actor, stop::Stop};
use approval_evidence::{VerifyError, checkpoint::Checkpoint, counts::Counts, note::PublicKey};
use approval_store::{
    Store,
    evidence::{proofs::Auditor, trees::Tree},
};
use tempfile::TempDir;
use test_support::{
    database::Database,
    evidence::{CONFIG, new_key},
    harness::request,
    poll::{eventually, until_some},
    program::approvalctl,
    server::{Process, program, write_deployment},
    service::{principal, stop_of_everything},
};

/// A deployment with a key.
struct SigningDeployment {
    database: Database,
    dir: TempDir,
    key: String,
}

impl SigningDeployment {
    async fn new() -> Self {
        Self::on(Database::new().await).await
    }

    async fn on(database: Database) -> Self {
        let dir = tempfile::tempdir().unwrap();
        write_deployment(dir.path(), &database.url, CONFIG);
        let site = Self { database, dir, key: String::new() };
        Self { key: new_key(site.dir.path()).await, ..site }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs a command in the deployment's directory.
    async fn run(&self, arguments: &[&str]) -> Output {
        let mut command = program();
        command.current_dir(self.dir.path()).args(arguments);
        command.output().await.unwrap()
    }

    /// Runs `approvalctl verify` in the deployment's directory.
    async fn verify(&self, arguments: &[&str]) -> Output {
        let mut command = approvalctl();
        command.current_dir(self.dir.path()).arg("verify").args(arguments);
        command.output().await.unwrap()
    }

    /// A server with the deployment's files, in a directory of its own.
    async fn server(&self) -> Process {
        self.server_with(&test_support::server::policy_text()).await
    }

    async fn server_with(&self, policy: &str) -> Process {
        let dir = tempfile::tempdir().unwrap();
        let config = format!("{CONFIG}\n[retention]\nevents = \"120d\"\n");
        write_deployment(dir.path(), &self.database.url, &config);
        std::fs::write(dir.path().join("policy.toml"), policy).unwrap();
        for name in ["evidence.key", "evidence.checkpoints"] {
            if self.file(name).exists() {
                std::fs::copy(self.file(name), dir.path().join(name)).unwrap();
            }
        }
        Process::of(dir).await
    }

    /// Returns the tree once all events of the default log are below a checkpoint.
    async fn until_signed(&self) -> Tree {
        let store = self.database.store();
        until_some("the log is signed", async || {
            let tree = store.trees(Some(&Namespace::default_namespace())).await.unwrap().pop();
            tree.filter(|tree| tree.newest > 0 && tree.signed_size() == tree.newest)
        })
        .await
    }

    /// Uses the store, because the tests' tokens have no aliases.
    async fn stop_and_resume_with_aliases(&self) {
        let store = self.database.store().with_leaves();
        let stop = Stop {
            workspace_id: WorkspaceId::parse("unused").unwrap(),
            stopped_by_alias: Alias::parse("stopper@example.com").ok(),
            ..stop_of_everything()
        };
        let stop = store.stop(stop).await.unwrap();
        let resumer = Actor::new(principal("alice"), Alias::parse("resumer@example.com").ok());
        store.resume_if(&stop, &resumer, &[], Text::empty(), |_, _| Ok(())).await.unwrap();
    }

    /// Audits the log in this process.
    async fn audit(&self, store: &Store, tree: &Tree) -> Result<Counts, VerifyError> {
        let keys = [PublicKey::parse(&self.key).unwrap()];
        let head = Checkpoint::verify(&tree.signed.as_ref().unwrap().1, &keys)?;
        Auditor::new(store)
            .audit(tree, &[head], Default::default())
            .await
            .expect("the database answers")
    }

    /// Audits a copy of the database that its owner has altered.
    async fn audit_altered(&self, tree: &Tree, alter: &str) -> Result<Counts, VerifyError> {
        let copy = self.database.copy().await;
        assert!(self.audit(&copy.store(), tree).await.is_ok(), "the copy verifies");
        let owner = copy.connect().await;
        owner.batch_execute("SET session_replication_role = replica").await.unwrap();
        owner.batch_execute(alter).await.expect(alter);
        let found = self.audit(&copy.store(), tree).await;
        copy.remove();
        found
    }
}

/// Requests, approves, consumes and reports one operation. Returns the approval's id.
async fn one_operation(server: &Process, workspace: &str) -> String {
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let ask = RequireApprovalRequest {
        idempotency_key: "attempt-1".to_owned() + workspace,
        on_behalf_of: "sam@example.com".to_owned(),
        ..request(workspace, "delete_workspace")
    };
    let approval_id = backend.require_pending(ask.clone()).await.id;
    alice.approve(&approval_id).await;
    backend.require_approved(ask).await;
    backend.report(&approval_id, OperationResult::Succeeded, "").await.unwrap();
    approval_id
}

/// Waits until the server's file of checkpoints is not empty, and contains a text.
async fn until_checkpoint(server: &Process, text: &str) {
    eventually(&format!("a checkpoint with {text:?} is written"), async || {
        let checkpoints = std::fs::read_to_string(server.file("evidence.checkpoints")).unwrap();
        !checkpoints.is_empty() && checkpoints.contains(text)
    })
    .await;
}
