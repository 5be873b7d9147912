//! The usual start of a test.

use std::net::SocketAddr;

use crate::{
    database::Database,
    harness::Caller,
    server::{Process, ServerBuilder, TestServer},
};

/// A new database, a server, and connected callers. Tests destructure it:
///
/// ```ignore
/// let Fixture { backend, alice, .. } = Fixture::new().await;
/// ```
///
/// A server in this process runs until the test ends or drains it, even if it is dropped. A
/// [`Process`] is killed when it is dropped, so a test must keep it.
pub struct Fixture<Server = TestServer> {
    pub database: Database,
    pub server: Server,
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
        Self::start_with(|server| server).await
    }

    pub async fn with_policy(policy: &str) -> Self {
        Self::start_with(|server| server.policy(policy)).await
    }

    pub async fn start_with(configure: impl FnOnce(ServerBuilder) -> ServerBuilder) -> Self {
        let database = Database::new().await;
        let mut server = configure(ServerBuilder::new(&database.url)).start().await;
        server.keep_running();
        Self::connect(server.address, database, server).await
    }
}

/// A fixture for tests that signal the server, or read its log or its metrics.
impl Fixture<Process> {
    pub async fn spawn() -> Self {
        Self::spawn_with(|server| server).await
    }

    pub async fn spawn_with(configure: impl FnOnce(ServerBuilder) -> ServerBuilder) -> Self {
        let database = Database::new().await;
        let server = configure(ServerBuilder::new(&database.url)).spawn().await;
        Self::connect(server.address, database, server).await
    }
}

impl<Server> Fixture<Server> {
    async fn connect(address: SocketAddr, database: Database, server: Server) -> Self {
        Self {
            database,
            server,
            backend: Caller::new(address, "backend").await,
            alice: Caller::new(address, "alice").await,
            bob: Caller::new(address, "bob").await,
            viewer: Caller::new(address, "viewer").await,
            admin: Caller::new(address, "admin").await,
        }
    }
}
