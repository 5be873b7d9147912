//! Makes harmless what a thief of the service's password has written, as part of a new history.
//!
//! Such rows can hold values that the rules cannot read, so these statements bypass the rules. They
//! change no event, so an audit still finds the forgery. They read whole tables, so they
//! run without a timeout. The commit that removes the marker makes them durable.

use approval_api::names::Principal;
use tokio_postgres::Row;
use uuid::Uuid;

use super::new_history::NewHistory;
use crate::{StoreError, client::rows::Columns, stops};

const ALIAS_USERS: &str = "\
SELECT /* alias_users() */ DISTINCT u.principal FROM approval_authority.used_aliases AS u";

const DELETE_ALIAS_USERS: &str = "\
DELETE /* delete_alias_users() */ FROM approval_authority.used_aliases
WHERE principal = ANY ($1::text[])";

/// Nobody can tell what such a stop meant, so it applies to everything.
const REPLACE_STOP: &str = "\
UPDATE /* replace_stop() */ approval_authority.stops AS s
SET workspace_id = '*', requester = NULL, aliases = '{}', stopped_by = 'unknown:unknown',
    stopped_by_alias = NULL, people = NULL, reason = 'replaces a stop that could not be read',
    stop_time = approval_authority.clock()
WHERE s.namespace = $1 AND s.id = $2";

/// A stop in the future ends the idempotency keys of all calls until then, even once it is resumed.
/// A real stop can take its time from a forged approval, and a moved workspace from that stop.
const REDATE_STOPS: &str = "\
WITH /* redate_stops() */ moved AS (
    UPDATE approval_authority.workspaces AS w SET replay_cutoff = approval_authority.clock()
    WHERE w.replay_cutoff > approval_authority.clock() + approval_authority.max_future_offset()
)
UPDATE approval_authority.stops AS s
SET stop_time = approval_authority.clock()
WHERE s.stop_time > approval_authority.clock() + approval_authority.max_future_offset()
RETURNING s.namespace, s.id";

/// Cancels the remaining open approvals. Also finds approvals in a namespace without a log. The
/// version stays, because it may be the largest. `check_verdicts` accepts this change only from the
/// owner.
const CANCEL_REMAINING: &str = "\
UPDATE /* cancel_remaining() */ approval_authority.approvals AS a
SET state = 'CANCELLED', cancellation = '{\"cause\": \"RESTORE\"}', escalate_time = NULL,
    close_time = approval_authority.clock()
WHERE a.state IN ('PENDING', 'APPROVED')
RETURNING a.namespace, a.id";

/// A stop ends only the keys of earlier requests and uses. The gate replays neither an approval
/// with a result, nor a use without a key.
const END_POSTDATED_KEYS: &str = "\
WITH /* end_postdated_keys() */ stopped AS (
    SELECT s.namespace, max(s.stop_time) AS stop_time FROM approval_authority.stops AS s
    WHERE s.workspace_id = '*' AND s.requester IS NULL GROUP BY s.namespace
), consumed AS (
    UPDATE approval_authority.approvals AS a SET result = 'UNKNOWN' FROM stopped AS s
    WHERE a.namespace = s.namespace AND a.create_time > s.stop_time
        AND a.consumed_key IS NOT NULL AND a.result IS NULL
    RETURNING a.namespace, a.id
), used AS (
    UPDATE approval_authority.budget_uses AS u SET key = NULL FROM stopped AS s
    WHERE u.namespace = s.namespace AND u.use_time > s.stop_time AND u.key IS NOT NULL
    RETURNING u.namespace, u.id
)
SELECT c.namespace, c.id FROM consumed AS c UNION ALL SELECT u.namespace, u.id FROM used AS u";

/// An approval, a budget use or a stop that was changed without an event.
#[derive(Debug)]
pub struct ChangedRow {
    /// Any string that the thief chose. Escape it before you print it.
    pub namespace: String,
    pub id: Uuid,
}

impl NewHistory {
    /// Turns each stop that cannot be read into a stop of its whole namespace. One such stop fails
    /// every read of all stops, so call this first.
    pub async fn replace_unreadable_stops(&self) -> Result<Vec<ChangedRow>, StoreError> {
        // Otherwise an invalid principal would make a real stop of its alias unreadable.
        let users = self.client.query(ALIAS_USERS, &[]).await?;
        let mut invalid: Vec<&str> =
            users.iter().map(|row| Columns::of(row).get("principal")).collect::<Result<_, _>>()?;
        invalid.retain(|principal| Principal::parse(principal).is_err());
        self.client.execute(DELETE_ALIAS_USERS, &[&invalid]).await?;

        let mut replaced = Vec::new();
        for row in &self.client.query(stops::ALL, &[]).await? {
            if stops::stop(&Columns::of(row)).is_err() {
                let stop = changed_row(row)?;
                self.client.execute(REPLACE_STOP, &[&stop.namespace, &stop.id]).await?;
                replaced.push(stop);
            }
        }
        Ok(replaced)
    }

    /// Resets each stop time and replay cutoff that is more than a day ahead to the current time.
    /// Returns the stops. Call it before [`Self::end_postdated_keys`], which ends the later keys.
    pub async fn redate_stops(&self) -> Result<Vec<ChangedRow>, StoreError> {
        self.client.query(REDATE_STOPS, &[]).await?.iter().map(changed_row).collect()
    }

    /// Cancels the approvals that are still open after the rules have cancelled all that they can.
    pub async fn cancel_remaining(&self) -> Result<Vec<ChangedRow>, StoreError> {
        self.client.query(CANCEL_REMAINING, &[]).await?.iter().map(changed_row).collect()
    }

    /// Ends the idempotency keys of approvals and budget uses that are dated after their
    /// namespace's stop. Call it once every namespace is stopped.
    pub async fn end_postdated_keys(&self) -> Result<Vec<ChangedRow>, StoreError> {
        self.client.query(END_POSTDATED_KEYS, &[]).await?.iter().map(changed_row).collect()
    }
}

fn changed_row(row: &Row) -> Result<ChangedRow, StoreError> {
    let columns = Columns::of(row);
    Ok(ChangedRow { namespace: columns.get("namespace")?, id: columns.get("id")? })
}
