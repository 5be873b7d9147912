//! Sessions of people who are signed in to the inbox page.

use std::time::Duration;

use approval_api::names::{Alias, Principal};
use approval_core::approval::people::ClaimedNames;
use jiff::Timestamp;
use tokio_postgres::types::{Json, ToSql};
use uuid::Uuid;

use super::{
    StoreError,
    approvals::columns::claimed_names,
    client::rows::{Columns, interval_milliseconds},
    views::Logins,
};

/// The maximum time between two requests of a session.
pub const IDLE_TIMEOUT: Duration = Duration::from_mins(30);

pub const LIFETIME: Duration = Duration::from_hours(8);

/// The hash of a session's key. The key itself is only in the browser.
pub type KeyHash = [u8; 32];

/// A person who is signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    pub principal: Principal,
    /// The person's groups at login.
    pub groups: Vec<Principal>,
    /// The name that the issuer vouches for.
    pub alias: Option<Alias>,
    pub claimed_names: ClaimedNames,
    /// Whether the login was sufficient to approve.
    pub may_approve: bool,
    /// When the person logged in.
    pub login_time: Option<Timestamp>,
    /// The page for whose decision the person logged in again.
    pub login_for: Option<String>,
    /// The passkey of the login. The session becomes invalid when it is removed.
    pub passkey: Option<Uuid>,
    /// When the session expires.
    pub expire_time: Timestamp,
}

/// Finds a session. Also returns whether the last use was over a minute ago.
const FIND: &str = "\
SELECT /* find_session() */ s.principal, s.groups, s.alias, s.may_approve, s.login_time,
    s.claimed_names, s.login_for, s.passkey,
    s.create_time + $3 * interval '1 millisecond' AS expire_time,
    s.use_time < c.now - interval '1 minute' AS is_stale, c.now
FROM (SELECT approval_authority.clock() AS now) AS c
JOIN approval_authority.sessions AS s ON s.key_hash = $1
WHERE s.use_time > c.now - $2 * interval '1 millisecond'
    AND s.create_time > c.now - $3 * interval '1 millisecond'
    AND (s.passkey IS NULL OR EXISTS (
        SELECT p.id FROM approval_authority.passkeys AS p
        WHERE p.id = s.passkey AND p.principal = s.principal AND p.register_time IS NOT NULL
            AND p.remove_time IS NULL
    ))";

const KEYS: &str = "\
SELECT /* session_keys() */ s.key_hash FROM approval_authority.sessions AS s";

const USE: &str = "\
UPDATE /* use_session() */ approval_authority.sessions SET use_time = approval_authority.clock()
WHERE key_hash = $1";

const INSERT: &str = "\
INSERT /* begin_session() */ INTO approval_authority.sessions
    (key_hash, principal, groups, alias, may_approve, login_time, login_for, passkey,
        claimed_names, use_time)
VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, approval_authority.clock())";

const DELETE: &str = "\
DELETE /* end_session() */ FROM approval_authority.sessions WHERE key_hash = $1";

const DELETE_EXPIRED: &str = "\
DELETE /* delete_expired_sessions() */ FROM approval_authority.sessions AS s
USING (SELECT approval_authority.clock() AS now) AS c
WHERE s.use_time <= c.now - $1 * interval '1 millisecond'
    OR s.create_time <= c.now - $2 * interval '1 millisecond'";

impl Logins {
    /// The session of a key, if it has not expired, and the database's time. `is_use` resets the
    /// idle timer.
    pub async fn session(
        &self,
        key: &KeyHash,
        is_use: bool,
    ) -> Result<Option<(Session, Timestamp)>, StoreError> {
        let lease = self.store.reading_connection().await?;
        let [idle, lifetime] = [IDLE_TIMEOUT, LIFETIME].map(interval_milliseconds);
        let rows = lease.rows(FIND, &[&key.as_slice(), &idle, &lifetime]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let columns = Columns::of(row);
        let principal = columns.parse("principal", Principal::parse)?;
        let Json(groups): Json<Vec<Principal>> = columns.get("groups")?;
        let session = Session {
            principal,
            groups,
            alias: columns.parse_optional("alias", Alias::parse)?,
            claimed_names: columns.optional_json("claimed_names")?.unwrap_or_default(),
            may_approve: columns.get("may_approve")?,
            login_time: columns.get("login_time")?,
            login_for: columns.get("login_for")?,
            passkey: columns.get("passkey")?,
            expire_time: columns.get("expire_time")?,
        };
        let is_stale: bool = columns.get("is_stale")?;
        let now: Timestamp = columns.get("now")?;
        drop(lease);
        if is_use && is_stale {
            let tx = self.store.begin_as_reader().await?;
            tx.execute_cached(USE, &[&key.as_slice()]).await?;
            tx.commit().await?;
        }
        Ok(Some((session, now)))
    }

    /// The keys of all sessions, including those that have expired since the last login.
    pub async fn session_keys(&self) -> Result<Vec<KeyHash>, StoreError> {
        let rows = self.store.reading_connection().await?.rows(KEYS, &[]).await?;
        let mut keys = Vec::new();
        for row in &rows {
            let key: Vec<u8> = Columns::of(row).get("key_hash")?;
            // The schema checks the length.
            keys.extend(KeyHash::try_from(key).ok());
        }
        Ok(keys)
    }

    /// Creates a session, and deletes those that have expired. Fails while the database may have
    /// lost the removal of a passkey.
    pub async fn begin_session(&self, key: &KeyHash, session: &Session) -> Result<(), StoreError> {
        self.store.check_nothing_is_lost()?;

        let tx = self.store.begin_as_reader().await?;
        let [idle, lifetime] = [IDLE_TIMEOUT, LIFETIME].map(interval_milliseconds);
        tx.execute_cached(DELETE_EXPIRED, &[&idle, &lifetime]).await?;
        let Session { principal, groups, alias, may_approve, login_time, login_for, .. } = session;
        let alias = alias.as_ref().map(Alias::as_str);
        let groups = Json(groups);
        let key = key.as_slice();
        let principal = principal.as_str();
        let parameters: [&(dyn ToSql + Sync); 9] = [
            &key,
            &principal,
            &groups,
            &alias,
            may_approve,
            login_time,
            login_for,
            &session.passkey,
            &claimed_names(&session.claimed_names),
        ];
        tx.execute_cached(INSERT, &parameters).await?;
        tx.commit().await
    }

    /// Deletes a session, if there is one.
    pub async fn end_session(&self, key: &KeyHash) -> Result<(), StoreError> {
        // Anyone can send any key, and a lookup costs less than a commit.
        if self.session(key, false).await?.is_none() {
            return Ok(());
        }
        let tx = self.store.begin_as_reader().await?;
        tx.execute_cached(DELETE, &[&key.as_slice()]).await?;
        tx.commit().await
    }
}
