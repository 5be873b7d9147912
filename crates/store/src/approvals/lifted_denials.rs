//! Stores [who lifted a denial](approval_core::approval::lifted_denials).

use approval_api::names::Alias;
use approval_core::approval::{ApprovalKey, LiftedDenial};
use tokio_postgres::Statement;

use super::columns::claimed_names;
use crate::client::{rows::array, write::Write};

/// The lifted denials that apply to `approvals AS a`, as JSON; null if there are none. They all
/// predate the request, so reading them needs no lock.
pub(super) const COLUMN: &str = "CASE WHEN a.self_approval AND a.state = 'PENDING' THEN (
    SELECT jsonb_agg(
        jsonb_build_object(
            'lifted_by', l.lifted_by, 'alias', l.alias, 'end_time', l.end_time,
            'claimed_names', coalesce(l.claimed_names, '[]')
        )
    )
    FROM approval_authority.lifted_denials AS l
    WHERE l.namespace = a.namespace AND l.denial_hash = coalesce(a.denial_hash, a.request_hash)
        AND l.end_time > a.create_time
) END AS lifted_denials";

pub(crate) const INSERT: &str = "\
INSERT /* insert_lifted_denials() */ INTO approval_authority.lifted_denials
    (namespace, denial_hash, approval_id, lifted_by, alias, end_time, claimed_names)
SELECT n.namespace,
    (
        SELECT coalesce(a.denial_hash, a.request_hash) FROM approval_authority.approvals AS a
        WHERE a.namespace = n.namespace AND a.id = n.id
    ),
    n.id, n.lifted_by, n.alias, n.end_time, n.claimed_names
FROM unnest($1::text[], $2::uuid[], $3::text[], $4::text[], $5::timestamptz[], $6::jsonb[])
    AS n (namespace, id, lifted_by, alias, end_time, claimed_names)";

/// Binds `INSERT`, unless there is nothing to insert.
pub(crate) fn insert<'a>(
    statement: &Statement,
    lifted: &'a [(ApprovalKey, LiftedDenial)],
) -> Option<Write<'a>> {
    if lifted.is_empty() {
        return None;
    }
    let arrays = vec![
        array(lifted, |((namespace, _), _)| namespace.as_str()),
        array(lifted, |((_, id), _)| *id),
        array(lifted, |(_, denial)| denial.lifted_by.as_str()),
        array(lifted, |(_, denial)| denial.alias.as_ref().map(Alias::as_str)),
        array(lifted, |(_, denial)| denial.end_time),
        array(lifted, |(_, denial)| claimed_names(&denial.claimed_names)),
    ];
    Some(Write::new(statement, arrays))
}
