//! A gate, and a separate server that notifies and can be killed at any moment.

use approval_client::proto::OperationResult;
use approval_notify::Delays;

use crate::{
    database::Database,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, request},
    server::{ServerBuilder, TestServer, policy_text},
};

const ENDPOINTS_WITH_CURSORS: &str =
    "SELECT count(DISTINCT endpoint) FROM approval_authority.endpoint_cursors";

/// Counts the cursors before the end of their log, and the messages that await a correction.
const UNSETTLED: &str = "
    SELECT (
        SELECT count(*) FROM approval_authority.endpoint_cursors AS c
        WHERE c.endpoint NOT LIKE '*%' AND c.revision
            < (SELECT max(revision) FROM approval_authority.events WHERE namespace = c.namespace)
    ) + (SELECT count(*) FROM approval_authority.announcements WHERE revision <> shown_revision)";

pub struct Announcer {
    pub database: Database,
    pub backend: Caller,
    pub alice: Caller,
    pub bob: Caller,
    /// The server that takes the calls. It notifies nobody, like a server of an older version.
    pub gate: TestServer,
    notifier: Option<TestServer>,
    config: String,
    policy: String,
    delays: Delays,
}

impl Announcer {
    /// `config` has the `[[notify]]` sections.
    pub async fn new(config: &str, delays: Delays) -> Self {
        Self::with_policy(config, delays, &policy_text()).await
    }

    /// The policy also gets the action `drop_database`, which has high severity.
    pub async fn with_policy(config: &str, delays: Delays, policy: &str) -> Self {
        let policy = policy.add_key("actions.drop_database", inline("{ severity = 'high' }"));
        let Fixture { database, server, backend, alice, bob, .. } =
            Fixture::with_policy(&policy).await;
        let config = config.to_owned();
        let mut announcer = Self {
            database,
            backend,
            alice,
            bob,
            gate: server,
            notifier: None,
            config,
            policy,
            delays,
        };

        announcer.start().await;
        let endpoints = announcer.config.matches("[[notify]]").count() as i64;
        announcer.database.until_count(ENDPOINTS_WITH_CURSORS, endpoints..).await;
        announcer
    }

    /// Starts the notifying server, unless it runs.
    pub async fn start(&mut self) {
        if self.notifier.is_none() {
            self.notifier = Some(self.another_notifier().await);
        }
    }

    pub async fn another_notifier(&self) -> TestServer {
        let server = ServerBuilder::new(&self.database.url).policy(&self.policy).inbox();
        server.notify(&self.config, self.delays).start().await
    }

    /// Shuts the notifying server down gracefully.
    pub async fn drain(&mut self) {
        if let Some(notifier) = self.notifier.take() {
            notifier.drain().await;
        }
    }

    /// Kills the notifying server, and ends its leases so that the test need not wait for that.
    pub async fn kill(&mut self) {
        if let Some(notifier) = self.notifier.take() {
            notifier.kill().await;
            self.end_leases().await;
        }
    }

    pub async fn end_leases(&self) {
        let end = "UPDATE approval_authority.endpoints SET lease_end = create_time";
        self.database.execute(end).await;
    }

    /// Moves the cursors to the start of the log, as `notify replay --from 1` does. After a kill
    /// between a message and the move of its cursor, the next server also reads its events again.
    pub async fn rewind_cursors(&self) {
        let rewind = "UPDATE approval_authority.endpoint_cursors SET revision = 0, tag = 0";
        self.database.execute(rewind).await;
    }

    /// Waits until every event is dealt with, and every correction is sent.
    pub async fn until_settled(&self) {
        self.database.until_count(UNSETTLED, 0..=0).await;
    }

    /// Requests the deletion of a workspace, and waits until that is announced.
    pub async fn announce(&self, workspace: &str) -> String {
        let id = self.backend.require_pending_id(workspace, "delete_workspace").await;
        self.until_settled().await;
        id
    }

    /// Uses the approval to delete a workspace, and reports the result.
    pub async fn run(&self, workspace: &str, result: OperationResult) {
        let used = self.backend.require_approved(request(workspace, "delete_workspace")).await;
        self.backend.report(&used.id, result, "s3cret output").await.unwrap();
    }
}
