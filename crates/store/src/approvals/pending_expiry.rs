//! Reads when a request would have expired undecided.

use approval_api::names::Namespace;
use jiff::Timestamp;
use uuid::Uuid;

use crate::{Store, StoreError, client::rows::Columns};

const PENDING_EXPIRE_TIME: &str = "\
SELECT /* pending_expire_time() */ e.expire_time FROM approval_authority.events AS e
WHERE e.namespace = $1 AND e.approval_id = $2
ORDER BY e.namespace, e.approval_id, e.version LIMIT 1";

impl Store {
    /// The expiry time in an approval's first event. `None` if retention has deleted its events.
    pub async fn pending_expire_time(
        &self,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<Option<Timestamp>, StoreError> {
        let lease = self.reading_connection().await?;
        let rows = lease.rows(PENDING_EXPIRE_TIME, &[&namespace.as_str(), &id]).await?;
        rows.first().map(|row| Columns::of(row).get("expire_time")).transpose()
    }
}
