//! The parts of a check that `mcp` shares with `proxy`.

use approval_api::proto::{self, NAMESPACE_KEY, ReportResultRequest};
use approval_client::Error;
use tonic::{Request, Status};
use uuid::Uuid;

use crate::authority::Authority;

pub(super) struct ConsumedApproval {
    pub(super) namespace: String,
    pub(super) id: Uuid,
}

/// The policy chooses the namespace. A proxy in front of several authorities routes by this header.
pub(super) fn with_namespace<T>(
    authority: &Authority,
    mut request: Request<T>,
) -> Result<Request<T>, Status> {
    if !authority.namespace.is_empty() {
        let namespace = authority.namespace.parse();
        let namespace = namespace.map_err(|_| Status::invalid_argument("invalid --namespace"))?;
        request.metadata_mut().insert(NAMESPACE_KEY, namespace);
    }
    Ok(request)
}

impl ConsumedApproval {
    /// Calls `ReportResult`, with retries for a few seconds.
    pub(super) async fn report(
        &self,
        authority: &Authority,
        result: proto::OperationResult,
        detail: &str,
    ) -> Result<(), Error> {
        let request = ReportResultRequest {
            namespace: self.namespace.clone(),
            approval_id: self.id.to_string(),
            result: result.into(),
            detail: detail.to_owned(),
        };
        authority.gate.report_result(request).await.map(drop)
    }
}
