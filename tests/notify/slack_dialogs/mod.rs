//! Decisions in Slack, against a stand-in for it.

use approval_client::proto::{ApprovalState, RequireApprovalRequest};
use nix::sys::signal::Signal;
use serde_json::json;
use test_support::{
    database::Database,
    harness::{Caller, request_with},
    server::{Process, ServerBuilder, policy_text},
    slack::{Dialog, Slack},
};

mod connection;
mod dialog;
mod identity;
mod presses;
mod setup;

/// An approver, who is also `tokens:alice`.
const ALICE: &str = "U0ALICE";
/// An approver of the workspace `tree` and its descendants, in the namespace `acme`.
const DANA: &str = "U0DANA";
/// Listed, but without a role.
const KIM: &str = "U0KIM";
/// A member of the workspace whom the policy does not list.
const MALLORY: &str = "U0MALLORY";

const POLICY: &str = r#"
[actions.refund]
title = "Refund order {order} in {workspace}"
description = "Sends the money back"
fields = { amount = "number", currency = "string", order = "string" }
money.amount = { currency = "currency", decimals = { EUR = 2 } }
series_key = ["order"]

[actions.own]
self_approval = true

[actions.confirmed]
confirm = "login"

[actions.grouped]
approvers_from = ["tokens:approvers"]

[actions.severe]
severity = "high"

[actions.migrate]
highlight = ["DROP "]

[actions.apply]
diff = ["before", "after"]

[actions.run]
title = "Run {command} in {workspace}"
fields = { command = "shell" }

[[people]]
name = "alice"
principals = ["slack:U0ALICE", "tokens:alice"]
aliases = ["a.smith@corp.example"]

[[people]]
name = "dana"
principals = ["slack:U0DANA"]
aliases = ["dana@corp.example"]

[[people]]
name = "kim"
principals = ["slack:U0KIM"]
aliases = ["kim@corp.example"]

[[bindings]]
role = "approver"
principals = ["slack:U0DANA"]
namespaces = ["acme"]
workspaces = ["tree"]
actions = ["*"]

[[bindings]]
role = "approver"
principals = ["slack:U0ALICE"]
workspaces = ["*"]
actions = ["*"]
"#;

/// The controls of a dialog that offers every decision, and of one that offers only denials.
const ALL_CONTROLS: [&str; 4] = ["approve", "reason", "change", "submit"];
const DENY_CONTROLS: [&str; 3] = ["reason", "change", "submit"];
const NO_CONTROLS: [&str; 0] = [];

fn policy() -> String {
    policy_text() + POLICY
}

fn refund(order: &str, cents: u32) -> RequireApprovalRequest {
    let context = json!({"order": order, "amount": cents, "currency": "EUR", "card": "visa-4242"});
    request_with("w1", "refund", context)
}

fn slack_with_members() -> Slack {
    let slack = Slack::start();
    slack.add_user(ALICE, "a.smith@corp.example");
    slack.add_user(DANA, "dana@corp.example");
    slack.add_user(KIM, "kim@corp.example");
    slack.add_user(MALLORY, "mallory@corp.example");
    slack
}

fn server(database_url: &str, slack: &Slack) -> ServerBuilder {
    ServerBuilder::new(database_url).policy(&policy()).config(&slack.auth_section())
}

/// A server that is connected to Slack.
struct Site {
    server: Process,
    slack: Slack,
    database: Database,
    backend: Caller,
    viewer: Caller,
}

impl Site {
    async fn new() -> Self {
        Self::with(|server, _| server).await
    }

    async fn with(configure: impl FnOnce(ServerBuilder, &Slack) -> ServerBuilder) -> Self {
        let database = Database::new().await;
        let slack = slack_with_members();
        let server = configure(server(&database.url, &slack), &slack).spawn().await;
        slack.until_connections(1).await;

        let backend = server.caller("backend").await;
        let viewer = server.caller("viewer").await;
        Self { server, slack, database, backend, viewer }
    }

    /// Returns the id of the pending request.
    async fn request(&self, call: RequireApprovalRequest) -> String {
        self.backend.require_pending(call).await.id
    }

    async fn review(&self, user: &str, id: &str) -> Dialog {
        self.slack.review(user, &format!("default/{id}")).await
    }

    async fn reload(&mut self, policy: &str) {
        self.server.write("policy.toml", policy);
        self.server.signal(Signal::SIGHUP);
        self.server.logs("reloaded the policy").await;
    }

    async fn approvers(&self, id: &str) -> Vec<String> {
        let verdicts = self.viewer.get(id).await.unwrap().verdicts;
        verdicts.into_iter().map(|verdict| verdict.approver).collect()
    }

    async fn assert_undecided(&self, id: &str) {
        let approval = self.viewer.get(id).await.unwrap();
        assert_eq!(approval.state(), ApprovalState::Pending);
        assert_eq!(approval.verdicts, []);
    }
}

#[track_caller]
fn assert_says(dialog: &Dialog, words: &str) {
    assert!(dialog.text().contains(words), "{words:?} is missing in:\n{}", dialog.text());
}

/// Searches all that was sent to Slack, not only the visible text.
#[track_caller]
fn assert_hides(dialog: &Dialog, words: &str) {
    assert!(!dialog.view.to_string().contains(words), "{words:?} is in:\n{}", dialog.view);
}

#[track_caller]
fn assert_refused(dialog: &Dialog, reason: &str) {
    assert_says(dialog, "Your decision was not recorded");
    assert_says(dialog, reason);
    assert_eq!(dialog.controls(), NO_CONTROLS);
}
