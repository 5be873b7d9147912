use approval_client::proto::{RequireApprovalRequest, RequireApprovalResponse};
use futures_util::future::try_join_all;
use test_support::{
    database::Database,
    server::{Process, ServerBuilder, policy_text},
};
use tonic::Status;

/// Two server processes that share a database, and nothing else.
pub struct TwoServers {
    pub database: Database,
    pub first: Process,
    pub second: Process,
}

impl TwoServers {
    pub async fn new() -> Self {
        Self::with_policy(&policy_text()).await
    }

    pub async fn with_policy(policy: &str) -> Self {
        let database = Database::new().await;
        let (first, second) = tokio::join!(
            ServerBuilder::new(&database.url).policy(policy).spawn(),
            ServerBuilder::new(&database.url).policy(policy).spawn(),
        );
        Self { database, first, second }
    }

    /// Sends all calls at once as the backend, half of them to each server.
    pub async fn require_concurrently(
        &self,
        calls: impl IntoIterator<Item = RequireApprovalRequest>,
    ) -> Vec<Result<RequireApprovalResponse, Status>> {
        let backends = [self.first.caller("backend").await, self.second.caller("backend").await];

        let tasks: Vec<_> = calls
            .into_iter()
            .zip(backends.iter().cycle())
            .map(|(call, backend)| backend.ask_in_background(call))
            .collect();
        try_join_all(tasks).await.unwrap()
    }
}
