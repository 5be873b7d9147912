//! The usual start of a test.

use crate::{
    database::Database,
    harness::Caller,
    server::{ServerBuilder, TestServer, policy_text},
};

/// A new database, a server in this process, and connected callers. A test takes what it needs:
///
/// ```ignore
/// let Fixture { backend, alice, .. } = Fixture::new().await;
/// ```
///
/// The server runs until the test ends or drains it, even if it is dropped. For other settings, use
/// [`ServerBuilder`].
pub struct Fixture {
    pub database: Database,
    pub server: TestServer,
    /// A requester.
    pub backend: Caller,
    /// An approver.
    pub alice: Caller,
    /// Another approver.
    pub bob: Caller,
    pub viewer: Caller,
    pub admin: Caller,
}

impl Fixture {
    pub async fn new() -> Self {
        Self::with_policy(&policy_text()).await
    }

    pub async fn with_policy(policy: &str) -> Self {
        let database = Database::new().await;
        let mut server = ServerBuilder::new(&database.url).policy(policy).start().await;
        server.keep_running();
        Self {
            backend: server.caller("backend").await,
            alice: server.caller("alice").await,
            bob: server.caller("bob").await,
            viewer: server.caller("viewer").await,
            admin: server.caller("admin").await,
            database,
            server,
        }
    }
}
