//! Lists a namespace's stops.

use approval_api::names::Namespace;
use approval_core::approval::stop::Stop;
use jiff::Timestamp;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::read_stops;
use crate::{Store, StoreError, client::rows::sql_limit};

const ACTIVE: &str = concat!(
    "\
SELECT /* active_stops_in() */ ",
    stop_without_reason!(),
    " FROM approval_authority.stops AS s
WHERE s.namespace = $1 AND s.resume_time IS NULL ORDER BY s.stop_time"
);

const BY_ID: &str = concat!(
    "\
SELECT /* stops_by_id() */ ",
    stop!(),
    " FROM unnest($2::uuid[]) AS q (id)
CROSS JOIN LATERAL (
    SELECT ",
    stop_row!(),
    "
    FROM approval_authority.stops AS s WHERE s.namespace = $1 AND s.id = q.id OFFSET 0
) AS s
ORDER BY s.stop_time, s.id"
);

/// The active stops after a position. They have their reasons only with `$5`.
const PAGE: &str = concat!(
    "\
SELECT /* page_of_stops() */ ",
    stop!("CASE WHEN $5::boolean THEN s.reason ELSE '' END"),
    " FROM approval_authority.stops AS s
WHERE s.namespace = $1 AND s.resume_time IS NULL
    AND (s.stop_time, s.id) > (coalesce($2::timestamptz, '-infinity'), $3::uuid)
ORDER BY s.stop_time, s.id LIMIT $4"
);

/// Whether a page of stops has their reasons, which can be most of its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reasons {
    Complete,
    Omitted,
}

impl Store {
    /// The stops of a namespace that have not been resumed, oldest first. Only the schema owner's
    /// stops have their reasons.
    pub async fn active_stops_in(&self, namespace: &Namespace) -> Result<Vec<Stop>, StoreError> {
        read_stops(&self.reading_connection().await?, ACTIVE, &[&namespace.as_str()]).await
    }

    /// The stops with these ids, oldest first, even if they have been resumed.
    pub async fn stops_by_id(
        &self,
        namespace: &Namespace,
        ids: &[Uuid],
    ) -> Result<Vec<Stop>, StoreError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        read_stops(&self.reading_connection().await?, BY_ID, &[&namespace.as_str(), &ids]).await
    }

    /// At most `limit` active stops, in order of time and id, after the stop with this time and id.
    pub async fn page_of_stops(
        &self,
        namespace: &Namespace,
        after: Option<(Timestamp, Uuid)>,
        limit: usize,
        reasons: Reasons,
    ) -> Result<Vec<Stop>, StoreError> {
        let (time, id) = after.unzip();
        let parameters: [&(dyn ToSql + Sync); 5] = [
            &namespace.as_str(),
            &time,
            &id.unwrap_or_default(),
            &sql_limit(limit),
            &(reasons == Reasons::Complete),
        ];
        read_stops(&self.reading_connection().await?, PAGE, &parameters).await
    }
}
