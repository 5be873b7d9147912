//! Finds the open approvals that a command reads or changes besides its own: see
//! [`Snapshot::approvals`](approval_core::approval::batch::Snapshot::approvals).

use std::collections::BTreeSet;

use approval_api::{digest::RequestHash, names::Namespace};
use approval_core::approval::{ApprovalKey, Operation};
use tokio_postgres::types::ToSql;

use crate::{Lease, StoreError, approvals, client::rows::column};

/// The open approvals of some operations and series. Each row of the parameters has one of the
/// three hashes. A denial hash is stored only if it differs from the request hash.
const RELATED: &str = "\
SELECT /* related_approvals() */ q.namespace, o.approval_id
FROM unnest($1::text[], $2::text[], $3::bytea[], $4::bytea[], $5::bytea[])
    AS q (namespace, workspace_id, request_hash, denial_hash, series_hash)
CROSS JOIN LATERAL (
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = q.namespace AND o.workspace_id = q.workspace_id
        AND o.request_hash = q.request_hash
    UNION ALL
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = q.namespace AND o.denial_hash = q.denial_hash
    UNION ALL
    SELECT o.approval_id FROM approval_authority.open_approvals AS o
    WHERE o.namespace = q.namespace AND o.series_hash = q.series_hash
    OFFSET 0
) AS o";

/// A set of open approvals.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Relation<'a> {
    namespace: &'a Namespace,
    workspace: &'a str,
    request_hash: Option<RequestHash>,
    denial_hash: Option<RequestHash>,
    series: Option<RequestHash>,
}

impl<'a> Relation<'a> {
    /// Those with the denial hash of an operation.
    pub(super) fn same_operation(namespace: &'a Namespace, operation: &'a Operation) -> Self {
        let denial_hash = operation.own_denial_hash().copied();
        Self {
            namespace,
            workspace: operation.workspace_id.as_str(),
            request_hash: denial_hash.is_none().then_some(operation.request_hash),
            denial_hash,
            series: None,
        }
    }

    /// The proxied requests with this denial hash.
    pub(super) fn denied_with(namespace: &'a Namespace, hash: RequestHash) -> Self {
        Self { namespace, workspace: "", request_hash: None, denial_hash: Some(hash), series: None }
    }

    pub(super) fn in_series(namespace: &'a Namespace, series: RequestHash) -> Self {
        Self {
            namespace,
            workspace: "",
            request_hash: None,
            denial_hash: None,
            series: Some(series),
        }
    }
}

/// The result is exact while the logs are locked.
pub(crate) async fn find(
    tx: &Lease,
    relations: BTreeSet<Relation<'_>>,
) -> Result<BTreeSet<ApprovalKey>, StoreError> {
    if relations.is_empty() {
        return Ok(BTreeSet::new());
    }
    fn bytes(hash: &Option<RequestHash>) -> Option<&[u8]> {
        hash.as_ref().map(|hash| hash.as_bytes().as_slice())
    }
    let relations = Vec::from_iter(relations);
    let parameters: [&(dyn ToSql + Sync); 5] = [
        &column(&relations, |relation| relation.namespace.as_str()),
        &column(&relations, |relation| relation.workspace),
        &column(&relations, |relation| bytes(&relation.request_hash)),
        &column(&relations, |relation| bytes(&relation.denial_hash)),
        &column(&relations, |relation| bytes(&relation.series)),
    ];
    tx.rows(RELATED, &parameters).await?.iter().map(approvals::key).collect()
}
