//! Locks the approvals that a command reads or changes besides its own: see
//! [`Snapshot::approvals`](approval_core::approval::batch::Snapshot::approvals). There can be
//! thousands, so it leaves out their contexts and their requesters' reasons.

use std::{collections::BTreeSet, sync::LazyLock};

use approval_api::{digest::RequestHash, names::Namespace};
use approval_core::approval::{ApprovalKey, gate::Require, series::SeriesHash};
use tokio_postgres::types::ToSql;

use super::jobs::Calls;
use crate::{
    Lease, StoreError,
    approvals::locks::{self, Extent, Locked},
    client::{
        read_limit::ReadLimit,
        rows::{column, namespaces_and_ids},
    },
};

/// The open approvals of some operations and series. Each row of `$1` to `$5` selects them by
/// request hash, denial hash or series hash, and has null for the other two hashes.
///
/// A denial applies to all operations with the same denial hash. That hash differs from the request
/// hash only for proxied requests, and is otherwise stored as null.
///
/// `$6` and `$7` are approvals that are being denied. Each needs the open approvals of its
/// operation. An approver may also deny a request that is already cancelled, because another
/// request for the same operation was denied. Then that denied approval is selected, too.
const RELATED_KEYS: &str = "(
    SELECT DISTINCT r.namespace, o.id FROM (
        SELECT r.namespace, r.workspace_id, r.request_hash, r.denial_hash, r.series_hash,
            NULL::uuid AS denial_id
        FROM unnest($1::text[], $2::text[], $3::bytea[], $4::bytea[], $5::bytea[])
            AS r (namespace, workspace_id, request_hash, denial_hash, series_hash)
        UNION ALL
        SELECT d.namespace, a.workspace_id,
            CASE WHEN a.denial_hash IS NULL THEN a.request_hash END, a.denial_hash, NULL,
            CASE a.cancellation ->> 'cause' WHEN 'DENIAL' THEN (a.cancellation ->> 'id')::uuid END
        FROM unnest($6::text[], $7::uuid[]) AS d (namespace, id)
        CROSS JOIN LATERAL (
            SELECT a.workspace_id, a.request_hash, a.denial_hash, a.cancellation
            FROM approval_authority.approvals AS a
            WHERE a.namespace = d.namespace AND a.id = d.id OFFSET 0
        ) AS a
    ) AS r
    CROSS JOIN LATERAL (
        SELECT o.approval_id AS id FROM approval_authority.open_approvals AS o
        WHERE o.namespace = r.namespace AND o.workspace_id = r.workspace_id
            AND o.request_hash = r.request_hash
        UNION ALL
        SELECT o.approval_id FROM approval_authority.open_approvals AS o
        WHERE o.namespace = r.namespace AND o.denial_hash = r.denial_hash
        UNION ALL
        SELECT o.approval_id FROM approval_authority.open_approvals AS o
        WHERE o.namespace = r.namespace AND o.series_hash = r.series_hash
        UNION ALL
        SELECT r.denial_id WHERE r.denial_id IS NOT NULL
        OFFSET 0
    ) AS o
) AS q";

pub(crate) static LOCK: LazyLock<String> =
    LazyLock::new(|| locks::statement("/* lock_related() */", RELATED_KEYS, Extent::Partial));

/// Selects open approvals by exactly one of the three hashes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Filter<'a> {
    namespace: &'a Namespace,
    workspace: &'a str,
    request_hash: Option<RequestHash>,
    denial_hash: Option<RequestHash>,
    series: Option<SeriesHash>,
}

/// The filters for the open approvals of the call's operation, of its path variants and of its
/// series.
fn filters_of(call: &Require) -> Vec<Filter<'_>> {
    let operation = &call.operation;
    let empty = Filter {
        namespace: &call.namespace,
        workspace: "",
        request_hash: None,
        denial_hash: None,
        series: None,
    };

    // Select by denial hash if it differs from the request hash, because only then is it stored.
    let same_operation = match operation.own_denial_hash() {
        Some(hash) => Filter { denial_hash: Some(*hash), ..empty },
        None => Filter {
            workspace: operation.workspace_id.as_str(),
            request_hash: Some(operation.request_hash),
            ..empty
        },
    };

    let mut filters = vec![same_operation];
    for hash in call.other_denial_hashes() {
        filters.push(Filter { denial_hash: Some(*hash), ..empty });
    }
    if let Some(membership) = &call.terms.series {
        filters.push(Filter { series: Some(membership.series), ..empty });
    }
    filters
}

/// Locks and reads the approvals that are related to some calls and to the `denied` approvals. The
/// result is exact while the logs are locked.
pub(super) async fn lock_related(
    tx: &Lease,
    calls: &Calls<'_>,
    denied: &[ApprovalKey],
    limit: ReadLimit,
) -> Result<Locked, StoreError> {
    let calls = calls.values().filter(|call| call.reads_other_approvals());
    let filters: BTreeSet<_> = calls.flat_map(|call| filters_of(call)).collect();
    if filters.is_empty() && denied.is_empty() {
        return Ok(Locked::default());
    }
    fn bytes(hash: &Option<RequestHash>) -> Option<&[u8]> {
        hash.as_ref().map(|hash| hash.as_bytes().as_slice())
    }
    let filters: Vec<_> = filters.into_iter().collect();
    let (denied_namespaces, denied_ids) = namespaces_and_ids(denied);
    let parameters: [&(dyn ToSql + Sync); 7] = [
        &column(&filters, |filter| filter.namespace.as_str()),
        &column(&filters, |filter| filter.workspace),
        &column(&filters, |filter| bytes(&filter.request_hash)),
        &column(&filters, |filter| bytes(&filter.denial_hash)),
        &column(&filters, |filter| filter.series.as_ref().map(|hash| hash.as_bytes().as_slice())),
        &denied_namespaces,
        &denied_ids,
    ];
    Locked::from_rows(&tx.rows_within(limit, &LOCK, &parameters).await?, Extent::Partial)
}
