//! Stops. Each change has an event in the log of its namespace.

use approval_api::names::{Alias, Namespace, OnBehalfOf, Principal, Text, WorkspaceId};
use approval_core::{
    approval::{
        Entry,
        people::{Actor, Person},
        stop::{Stop, StopEvent},
    },
    error::Error,
};
use tokio_postgres::types::{Json, ToSql};
use uuid::Uuid;

pub(crate) use self::{
    covering::{OF_APPROVALS, OF_CALLS, SINCE, of_approvals, of_calls, of_retries},
    for_tree_changes::for_tree_changes,
};
use super::{
    Lease, Store, StoreError, client::rows::Columns, log::append::LockedLog, removed_passkeys,
};

/// The length to which reasons are cut where a server may read any number of them.
const CUT_REASON_CHARS: i32 = 200;

/// The select list that [`stop`] decodes, from the row `s`.
macro_rules! stop {
    () => {
        stop!("s.reason")
    };
    ($reason:expr) => {
        concat!(
            "s.id, s.namespace, s.workspace_id, s.requester, s.aliases, s.people, ",
            $reason,
            " AS reason, s.stopped_by,
    s.stopped_by_alias, s.stop_time, s.resume_time IS NOT NULL AS is_resumed, s.is_merged,
    ARRAY(
        SELECT u.principal FROM approval_authority.used_aliases AS u WHERE u.name = ANY (s.aliases)
    ) AS users"
        )
    };
}

/// A reason can take 8 KB, and most rules don't need it. The permanent stop and a restore's stop
/// keep their reasons, because those rules quote them in errors.
macro_rules! stop_without_reason {
    () => {
        stop!(
            "CASE WHEN s.id = 'ffffffff-ffff-ffff-ffff-ffffffffffff' OR s.stopped_by LIKE 'database:%'
        THEN s.reason ELSE '' END"
        )
    };
}

/// `$max_chars` names the parameter with the reason's maximum length, including the ellipsis.
macro_rules! stop_with_cut_reason {
    ($max_chars:literal) => {
        stop!(concat!(
            "CASE WHEN char_length(s.reason) > ",
            $max_chars,
            "::integer THEN left(s.reason, ",
            $max_chars,
            "::integer - 1) || '…' ELSE s.reason END"
        ))
    };
}

/// The columns that a subquery must select for the macros above.
macro_rules! stop_row {
    () => {
        "s.namespace, s.id, s.workspace_id, s.requester, s.aliases, s.reason, s.stopped_by,
        s.stopped_by_alias, s.stop_time, s.resume_time, s.is_swept, s.is_merged, s.people"
    };
}

// They use the macros, so they come after them.
pub mod changes;
mod covering;
mod create;
mod for_tree_changes;
pub mod list;
mod matching;
pub mod past;
pub mod restore;

pub(crate) const ALL: &str =
    concat!("SELECT /* all_stops() */ ", stop!(), " FROM approval_authority.stops AS s");

/// The active stops that can keep somebody from resuming a stop: the schema owner's, and with `$2`
/// all that name a requester.
const BEFORE_RESUME: &str = concat!(
    "\
SELECT /* stops_before_resume() */ ",
    stop_without_reason!(),
    " FROM approval_authority.stops AS s
WHERE s.namespace = $1 AND s.resume_time IS NULL
    AND (s.stopped_by LIKE 'database:%' OR $2::boolean AND s.requester IS NOT NULL)
ORDER BY s.stop_time"
);

const INSERT: &str = "\
INSERT /* insert_stop() */ INTO approval_authority.stops (
    namespace, workspace_id, requester, reason, stopped_by, stopped_by_alias, id, aliases,
    stop_time, is_merged, people)
VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)";

/// The approvals that a stop has cancelled. Searches the newest events, because servers start
/// closing approvals as soon as a stop is active.
const ENDED: &str = "\
SELECT /* ended_since() */ e.approval_id FROM (
    SELECT e.approval_id, e.type, e.cancellation FROM approval_authority.events AS e
    WHERE e.namespace = $1 ORDER BY e.namespace DESC, e.revision DESC LIMIT 2000
) AS e
WHERE e.type = 'CANCELLED' AND e.cancellation ->> 'id' = $2::uuid::text";

/// This statement is not cached: a plan that was made for an empty table does not use the primary
/// key.
const RESUME: &str = "\
UPDATE /* resume_stop() */ approval_authority.stops SET resume_time = $3
WHERE namespace = $1 AND id = $2 AND resume_time IS NULL";

/// Records that all older approvals are closed.
const SWEPT: &str = "\
UPDATE /* mark_stop_swept() */ approval_authority.stops SET is_swept = true
WHERE namespace = $1 AND id = $2 AND NOT is_swept";

impl Store {
    /// The active stops of all namespaces, oldest first, with their complete reasons.
    pub async fn active_stops(&self) -> Result<Vec<Stop>, StoreError> {
        let (all, _) = self.read_stop_changes(None, &Default::default(), i32::MAX).await?;
        let stops = all.stops.into_iter().map(|stored| stored.stop);
        Ok(stops.filter(|stop| !stop.is_resumed).collect())
    }

    /// Resumes a stop as a principal without an alias.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::StopNotFound`] if it is no longer active, with [`Error::Stopped`] if it
    /// is permanent, and with [`Error::Unauthenticated`] if one of the actor's passkeys was
    /// removed.
    pub async fn resume(
        &self,
        stop: &Stop,
        actor: &Principal,
        passkeys: &[Uuid],
        reason: Text,
    ) -> Result<(), Error> {
        self.resume_if(stop, &Actor::without_alias(actor), passkeys, reason, |_, _| Ok(())).await
    }

    /// Like [`Self::resume`], but calls `permit` once it holds the log's lock, and keeps the result
    /// until the commit has ended. `permit` gets the stop's workspace with its ancestors, and the
    /// active stops that [`Stop::check_resumer`] depends on.
    ///
    /// # Errors
    ///
    /// Also fails with the error of `permit`, and then changes nothing.
    pub async fn resume_if<Permit>(
        &self,
        stop: &Stop,
        actor: &Actor,
        passkeys: &[Uuid],
        reason: Text,
        permit: impl FnOnce(&[WorkspaceId], &[Stop]) -> Result<Permit, Error>,
    ) -> Result<(), Error> {
        if stop.is_permanent() {
            return Err(Error::stopped(stop));
        }

        let log = self.lock_for_stop(&stop.namespace).await?;
        let tx = &log.tx;
        let time = log.now;
        if !removed_passkeys::among(tx, passkeys.to_vec()).await?.is_empty() {
            log.tx.rollback().await?;
            return Err(Error::Unauthenticated);
        }

        let workspace = [(&stop.namespace, &stop.workspace_id)];
        let parameters: [&(dyn ToSql + Sync); 2] = [&stop.namespace.as_str(), &stop.is_merged];
        let (paths, active) = tokio::try_join!(
            biased;
            crate::workspaces::paths_in_order(tx, &workspace),
            read_stops(tx, BEFORE_RESUME, &parameters),
        )?;
        let _permit = match permit(&paths.concat(), &active) {
            Ok(permit) => permit,
            Err(refusal) => {
                log.tx.rollback().await?;
                return Err(refusal);
            }
        };

        let parameters: [&(dyn ToSql + Sync); 3] = [&stop.namespace.as_str(), &stop.id, &time];
        if tx.with_timeout(tx.execute(RESUME, &parameters)).await? == 0 {
            // The caller will report success, so the standby must have the earlier resume.
            log.tx.commit().await?;
            return Err(Error::StopNotFound);
        }

        let event = stop.resume_event(actor.principal.clone(), reason, time);
        let event =
            StopEvent { actor_alias: actor.alias.clone(), passkeys: passkeys.to_vec(), ..event };
        Ok(log.commit(Entry::Stop(event)).await?)
    }

    /// Records that all approvals that are older than a stop are closed.
    pub async fn mark_stop_swept(&self, stop: &Stop) -> Result<(), StoreError> {
        self.write(SWEPT, &[&stop.namespace.as_str(), &stop.id]).await?;
        Ok(())
    }

    /// The ids of the approvals that a stop has cancelled.
    pub async fn ended_since(&self, stop: &Stop) -> Result<Vec<Uuid>, StoreError> {
        let Stop { namespace, id, .. } = stop;
        let lease = self.reading_connection().await?;
        let rows = lease.rows(ENDED, &[&namespace.as_str(), id]).await?;
        rows.iter().map(|row| Columns::of(row).get("approval_id")).collect()
    }

    /// [`Error::LogLocked`] if another transaction holds the lock for too long.
    async fn lock_for_stop<'a>(&'a self, namespace: &'a Namespace) -> Result<LockedLog<'a>, Error> {
        let locked = self.lock_log_for_stop(namespace).await;
        locked.map_err(|failure| match failure {
            StoreError::Busy(why) => {
                tracing::warn!(%namespace, %why, "another session holds the event log's lock");
                Error::LogLocked
            }
            failure => failure.into(),
        })
    }
}

/// Runs a statement whose rows are stops.
async fn read_stops(
    on: &Lease,
    statement: &str,
    parameters: &[&(dyn ToSql + Sync)],
) -> Result<Vec<Stop>, StoreError> {
    let rows = on.rows(statement, parameters).await?;
    rows.iter().map(|row| stop(&Columns::of(row))).collect()
}

/// Stores an active stop. The same transaction must append its event.
pub(super) async fn insert(tx: &Lease, stop: &Stop) -> Result<(), StoreError> {
    let parameters: [&(dyn ToSql + Sync); 11] = [
        &stop.namespace.as_str(),
        &stop.workspace_id.as_str(),
        &stop.requester.as_ref().map(OnBehalfOf::as_str),
        &stop.reason.as_str(),
        &stop.stopped_by.as_str(),
        &stop.stopped_by_alias.as_ref().map(Alias::as_str),
        &stop.id,
        &stop.aliases,
        &stop.stop_time,
        &stop.is_merged,
        &people(stop),
    ];
    tx.rows(INSERT, &parameters).await?;
    Ok(())
}

/// The column `people`, which is null if there are none.
fn people(stop: &Stop) -> Option<Json<&[Person]>> {
    if stop.people.is_empty() { None } else { Some(Json(&stop.people)) }
}

pub(super) fn stop(columns: &Columns<'_>) -> Result<Stop, StoreError> {
    Ok(Stop {
        id: columns.get("id")?,
        namespace: columns.parse("namespace", Namespace::parse)?,
        workspace_id: columns.parse("workspace_id", WorkspaceId::parse)?,
        requester: columns.get::<Option<&str>>("requester")?.map(OnBehalfOf::stored),
        aliases: columns.get("aliases")?,
        people: columns.optional_json("people")?.unwrap_or_default(),
        reason: columns.parse("reason", Text::parse)?,
        stopped_by: columns.parse("stopped_by", Principal::parse)?,
        stopped_by_alias: columns.parse_optional("stopped_by_alias", Alias::parse)?,
        stop_time: columns.get("stop_time")?,
        is_resumed: columns.get("is_resumed")?,
        is_merged: columns.get("is_merged")?,
        users: {
            let users: Vec<&str> = columns.get("users")?;
            let users: Result<_, _> = users.into_iter().map(Principal::parse).collect();
            users.map_err(StoreError::corrupt)?
        },
    })
}
