//! Locks the approvals that a command reads or changes besides its own: see
//! [`Snapshot::approvals`](approval_core::approval::batch::Snapshot::approvals). There can be
//! thousands, so it leaves out their contexts and their requesters' reasons.

use std::{collections::BTreeSet, sync::LazyLock};

use approval_api::{digest::RequestHash, names::Namespace};
use approval_core::approval::{ApprovalKey, gate::Require};
use tokio_postgres::types::ToSql;

use super::jobs::Calls;
use crate::{
    Lease, StoreError,
    approvals::locks::{self, Extent, Locked},
    client::{
        read_limit::ReadLimit,
        rows::{column, parts},
    },
};

/// The open approvals of some operations and series. Each row of `$1` to `$5` has one of the three
/// hashes. A denial hash is stored only if it differs from the request hash.
///
/// `$6` and `$7` are approvals that are being denied. Each needs the open approvals of its
/// operation, and the denial that has cancelled it as a duplicate, if there is one.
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

/// A set of open approvals.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Relation<'a> {
    namespace: &'a Namespace,
    workspace: &'a str,
    request_hash: Option<RequestHash>,
    denial_hash: Option<RequestHash>,
    series: Option<RequestHash>,
}

/// The approvals of the call's operation, of its path variants and of its series.
fn relations_of(call: &Require) -> Vec<Relation<'_>> {
    let operation = &call.operation;
    let none = Relation {
        namespace: &call.namespace,
        workspace: "",
        request_hash: None,
        denial_hash: None,
        series: None,
    };
    let denied_with = |hash: &RequestHash| Relation { denial_hash: Some(*hash), ..none };
    let same_operation = match operation.own_denial_hash() {
        Some(hash) => denied_with(hash),
        None => Relation {
            workspace: operation.workspace_id.as_str(),
            request_hash: Some(operation.request_hash),
            ..none
        },
    };
    let mut relations = vec![same_operation];
    relations.extend(call.other_denial_hashes().iter().map(denied_with));
    if let Some(membership) = &call.terms.series {
        relations.push(Relation { series: Some(membership.series), ..none });
    }
    relations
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
    let relations: BTreeSet<_> = calls.flat_map(|call| relations_of(call)).collect();
    if relations.is_empty() && denied.is_empty() {
        return Ok(Locked::default());
    }
    fn bytes(hash: &Option<RequestHash>) -> Option<&[u8]> {
        hash.as_ref().map(|hash| hash.as_bytes().as_slice())
    }
    let relations = Vec::from_iter(relations);
    let (denied_namespaces, denied_ids) = parts(denied);
    let parameters: [&(dyn ToSql + Sync); 7] = [
        &column(&relations, |relation| relation.namespace.as_str()),
        &column(&relations, |relation| relation.workspace),
        &column(&relations, |relation| bytes(&relation.request_hash)),
        &column(&relations, |relation| bytes(&relation.denial_hash)),
        &column(&relations, |relation| bytes(&relation.series)),
        &denied_namespaces,
        &denied_ids,
    ];
    Locked::from_rows(&tx.rows_within(limit, &LOCK, &parameters).await?, Extent::Partial)
}
