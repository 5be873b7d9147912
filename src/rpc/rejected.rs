//! Reads the denied and revoked requests that a page's notices quote, so that it can name them.

use std::collections::HashSet;

use approval_api::{names::Namespace, proto};
use approval_core::{approval::ApprovalView, error::Error};
use approval_display::notices::rejected_id;
use approval_engine::auth::{Caller, permissions::READERS_AND_REQUESTER};
use uuid::Uuid;

use super::ApprovalService;

/// The maximum number of requests that one page reads. Each can have a context of 64 KiB.
const MAX_REJECTED_REQUESTS: usize = 50;

impl ApprovalService {
    /// The requests that [`rejected_id`] finds in these notices, each once, and only the first
    /// 50. Leaves out those that were erased or deleted, or that the caller may not see. Takes one
    /// round trip, or none if no notice names a request.
    pub async fn rejected_requests(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        notices: &[&proto::Notice],
    ) -> Result<Vec<ApprovalView>, Error> {
        let ids = distinct_ids(notices);
        if ids.is_empty() {
            return Ok(Vec::new());
        }

        let found = self.store.of(caller).approvals_with_paths(namespace, &ids).await?;

        // The workspace may have left the caller's scope since the notices were read.
        let mut visible = Vec::new();
        for (approval, path) in found {
            let operation = &approval.request.operation;
            let scope = caller.scope_about(READERS_AND_REQUESTER, namespace, operation);
            if scope.is_some_and(|scope| scope.covers(&path)) && approval.erase_time.is_none() {
                visible.push(approval);
            }
        }
        caller.check_again()?;
        Ok(visible)
    }
}

fn distinct_ids(notices: &[&proto::Notice]) -> Vec<Uuid> {
    let mut seen = HashSet::new();
    notices
        .iter()
        .filter_map(|notice| Uuid::try_parse(rejected_id(notice)?).ok())
        .filter(|id| seen.insert(*id))
        .take(MAX_REJECTED_REQUESTS)
        .collect()
}
