//! The executor and the feed on a database, called directly, without gRPC or background jobs.

use approval_api::{
    digest::Context,
    names::{Action, Namespace, Principal, Text, WorkspaceId},
};
use approval_core::{
    approval::{
        ApprovalView, Decision, Operation,
        gate::{Consumes, GateOutcome, Require},
        people::Actor,
        stop::Stop,
        transition::Command,
    },
    error::Error,
};
use approval_engine::{
    auth::commit_permissions::CommitPermissions, executor::Executor, feed::Feed,
};
use approval_policy::{Requirement, file};
use approval_store::{
    Store,
    batch::{Calls, JobId},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::database::Database;

/// An executor and a feed.
pub struct Service {
    pub database: Database,
    pub store: Store,
    pub executor: Executor,
    pub feed: Feed,
}

/// The principal of a token.
pub fn principal(subject: &str) -> Principal {
    Principal::parse(format!("tokens:{subject}")).unwrap()
}

/// A call of the backend's to delete "w1", under the tests' policy.
pub fn call() -> Require {
    call_under(crate::server::ACTIONS, "delete_workspace", "{}")
}

/// A call of the backend's in "w1". `context` is canonical JSON.
pub fn call_under(policy: &str, action: &str, context: &str) -> Require {
    let policy = file::parse(policy).unwrap();
    let action = Action::parse(action).unwrap();
    let workspace = WorkspaceId::parse("w1").unwrap();
    let context = Context::from_canonical(context);
    let operation = Operation::new(workspace, action, context, principal("backend"), None);
    let reason = Text::empty();
    let Ok(Requirement::Gated(terms)) = policy.requirement(&operation, None, &reason, None) else {
        panic!("gated")
    };
    Require {
        namespace: Namespace::default_namespace(),
        operation,
        requester_alias: None,
        requester_names: Default::default(),
        reason,
        key: None,
        proxied: None,
        consumes: Consumes::Any,
        terms,
    }
}

/// A verdict without a reason, groups or a signature.
pub fn verdict(approver: Principal, decision: Decision) -> Command {
    Command::Decide {
        approver: Actor::new(approver, None),
        decision,
        reason: Text::empty(),
        request_hash: None,
        last_run: None,
        allow_retry: false,
        groups: Vec::new(),
        signature: None,
        passkeys: Vec::new(),
    }
}

pub fn revocation(subject: &str) -> Command {
    let approver = Actor::new(principal(subject), None);
    Command::Revoke { approver, is_identified: true, reason: Text::empty() }
}

pub fn stop_of_everything() -> Stop {
    Stop {
        id: Uuid::new_v4(),
        namespace: Namespace::default_namespace(),
        workspace_id: WorkspaceId::wildcard(),
        requester: None,
        aliases: Vec::new(),
        people: Vec::new(),
        users: Vec::new(),
        reason: Text::empty(),
        stopped_by: principal("alice"),
        stopped_by_alias: None,
        stop_time: jiff::Timestamp::now(),
        is_resumed: false,
        is_merged: false,
    }
}

/// Gives each call an id, as the executor does.
pub fn jobs<'a>(calls: impl IntoIterator<Item = &'a Require>) -> Calls<'a> {
    calls.into_iter().map(|call| (JobId::unique(), call)).collect()
}

pub async fn require(executor: &Executor, call: Require) -> Result<GateOutcome, Error> {
    executor
        .submit_call(call, CommitPermissions::unchecked(), &CancellationToken::new())
        .await?
        .or_fail()
}

impl Service {
    pub async fn new() -> Self {
        let database = Database::new().await;
        let store = database.store();
        let executor = Executor::new(store.clone());
        let feed = Feed::new(store.clone());
        let running = feed.clone();
        tokio::spawn(async move { running.run().await });
        Self { database, store, executor, feed }
    }

    pub async fn require(&self, call: Require) -> Result<GateOutcome, Error> {
        require(&self.executor, call).await
    }

    /// Makes a request that is held.
    pub async fn pending(&self) -> Uuid {
        self.hold(call()).await
    }

    pub async fn hold(&self, call: Require) -> Uuid {
        match self.require(call).await.unwrap() {
            GateOutcome::Pending { approval, .. } => approval.id(),
            other => panic!("{other:?}"),
        }
    }

    /// A verdict of alice's.
    pub async fn decide(&self, id: Uuid, decision: Decision) -> Result<ApprovalView, Error> {
        self.command(id, verdict(principal("alice"), decision)).await
    }

    pub async fn command(&self, id: Uuid, command: Command) -> Result<ApprovalView, Error> {
        self.command_in(&Namespace::default_namespace(), id, command).await
    }

    pub async fn command_in(
        &self,
        namespace: &Namespace,
        id: Uuid,
        command: Command,
    ) -> Result<ApprovalView, Error> {
        let permissions = CommitPermissions::unchecked();
        self.executor.command(namespace, id, command, permissions).await?.or_fail()
    }
}
