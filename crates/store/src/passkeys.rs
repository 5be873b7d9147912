//! Passkeys, their invitations, and the challenges that they have answered.

use std::time::Duration;

use approval_api::names::Principal;
use jiff::Timestamp;
use serde_json::Value;
use tokio_postgres::{Row, error::SqlState, types::ToSql};
use uuid::Uuid;

use super::{
    Store, StoreError,
    client::rows::{Columns, interval_milliseconds},
    sessions::KeyHash,
    views::{Deliveries, Logins},
};

/// How long an invitation can be used.
pub const INVITATION_TTL: Duration = Duration::from_hours(24);

/// The maximum length of a passkey's name, as in the schema.
pub const MAX_NAME_CHARS: usize = 40;

/// An invitation, and the passkey that was registered with it.
#[derive(Clone, Debug)]
pub struct PasskeyRecord {
    /// Identifies the invitation, and later the passkey. It is not a secret.
    pub id: Uuid,
    pub principal: Principal,
    /// The person's WebAuthn user handle.
    pub user_handle: Uuid,
    pub invitation_hash: Vec<u8>,
    pub invite_time: Timestamp,
    /// When the invitation expires.
    pub expire_time: Timestamp,
    /// The WebAuthn credential id. `None` until the invitation is used, like the next two fields.
    pub credential_id: Option<Vec<u8>>,
    /// The public key and its flags.
    pub credential: Option<Value>,
    pub register_time: Option<Timestamp>,
    /// Chosen by whoever registered it, so escape it. Empty for an invitation.
    pub name: String,
    /// The last accepted signature.
    pub use_time: Option<Timestamp>,
    pub remove_time: Option<Timestamp>,
    /// The state when it was read, by the database's clock.
    pub state: PasskeyState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PasskeyState {
    /// The invitation can be used.
    Invited,
    /// The invitation was not used in time.
    Expired,
    /// The passkey can sign in.
    Registered,
    /// The passkey was removed, or the invitation was cancelled.
    Removed,
}

/// A passkey whose principal has no role.
#[derive(Debug, PartialEq, Eq)]
pub struct RolelessPasskey {
    pub id: Uuid,
    pub principal: Principal,
    /// Whether its day has ended. Otherwise it has just begun.
    pub is_removed: bool,
}

/// A verified signature of a passkey.
pub struct PasskeyUse {
    pub passkey: Uuid,
    pub sign_count: u32,
    pub challenge_hash: KeyHash,
    pub challenge_expire_time: Timestamp,
}

/// Whether the database accepts a signature. Only `Accepted` changes anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UseOutcome {
    Accepted,
    /// The challenge was answered before, or has just expired.
    ChallengeUsed,
    /// The counter has not increased, or the passkey has just been removed.
    KeyRefused,
}

macro_rules! select_passkeys {
    ($label:literal, $rest:literal) => {
        concat!(
            "SELECT ",
            $label,
            "
    p.id, p.principal, p.user_handle, p.invitation_hash, p.invite_time, p.expire_time,
    p.credential_id, p.credential, p.register_time, p.name, p.use_time, p.remove_time,
    p.expire_time <= approval_authority.clock() AS is_expired
FROM approval_authority.passkeys AS p ",
            $rest
        )
    };
}

const BY_ID: &str = select_passkeys!("/* passkey() */", "WHERE p.id = $1");

const BY_CREDENTIAL: &str =
    select_passkeys!("/* passkey_by_credential() */", "WHERE p.credential_id = $1");

const LIST: &str = select_passkeys!(
    "/* passkeys() */",
    "WHERE $1::text IS NULL OR p.principal = $1 ORDER BY p.principal, p.invite_time"
);

/// A new endpoint is not notified of older passkeys.
const UNANNOUNCED: &str = select_passkeys!(
    "/* unannounced_passkey() */",
    "WHERE p.register_time > (
        SELECT e.create_time FROM approval_authority.endpoints AS e WHERE e.name = $1
    )
    AND NOT EXISTS (
        SELECT a.passkey FROM approval_authority.passkey_announcements AS a
        WHERE a.passkey = p.id AND a.endpoint = $1
    )
ORDER BY p.register_time LIMIT 1"
);

const MARK_ANNOUNCED: &str = "\
INSERT /* mark_passkey_announced() */ INTO approval_authority.passkey_announcements
    (passkey, endpoint)
VALUES ($1, $2) ON CONFLICT DO NOTHING";

/// A person keeps their user handle.
const INVITE: &str = "\
INSERT /* invite() */ INTO approval_authority.passkeys
    (id, principal, user_handle, invitation_hash, invite_time, expire_time)
SELECT $1, $2,
    coalesce(
        (SELECT p.user_handle FROM approval_authority.passkeys AS p WHERE p.principal = $2 LIMIT 1),
        gen_random_uuid()
    ),
    $3, c.now, c.now + $4 * interval '1 millisecond'
FROM (SELECT approval_authority.clock() AS now) AS c";

const CANCEL_INVITATIONS: &str = "\
UPDATE /* cancel_invitations() */ approval_authority.passkeys
SET remove_time = approval_authority.clock()
WHERE principal = $1 AND register_time IS NULL AND remove_time IS NULL
    AND expire_time > approval_authority.clock()";

const REGISTER: &str = "\
SELECT /* register_passkey() */
    approval_authority.register_passkey($1, $2, $3, $4, $5) AS is_registered";

/// Their sessions end too, because each use of a session checks its passkey.
const REMOVE: &str = "\
UPDATE /* remove_passkeys() */ approval_authority.passkeys
SET remove_time = approval_authority.clock() WHERE id = ANY ($1) AND remove_time IS NULL";

const ANY_TO_REVIEW: &str = "\
SELECT /* review_passkeys() */ p.id FROM approval_authority.passkeys AS p
WHERE p.register_time IS NOT NULL AND p.remove_time IS NULL
    AND (p.grace_end IS NOT NULL OR p.principal <> ALL ($1::text[]))
LIMIT 1";

const REVIEW: &str = "\
SELECT /* review_passkeys() */ r.passkey, r.holder, r.is_removed
FROM approval_authority.review_passkeys($1, $2) AS r";

/// Ends the sessions and invitations of a restored database, because they may have been used or
/// ended since the backup.
const END_RESTORED_LOGINS: &str = "\
WITH /* end_restored_logins() */ ended AS (
    DELETE FROM approval_authority.sessions
), rotated AS (
    UPDATE approval_authority.challenge_key
    SET secret = uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid())
)
UPDATE approval_authority.passkeys SET remove_time = approval_authority.clock()
WHERE register_time IS NULL AND remove_time IS NULL";

const CHALLENGE_KEY: &str = "\
SELECT /* challenge_key() */ k.secret, approval_authority.clock() AS now
FROM approval_authority.challenge_key AS k";

/// Leaves a margin, in case the clock is set back.
const DELETE_OLD_CHALLENGES: &str = "\
DELETE /* delete_old_challenges() */ FROM approval_authority.used_challenges
WHERE expire_time < approval_authority.clock() - interval '1 day'";

const USE_CHALLENGE: &str = "\
INSERT /* use_challenge() */ INTO approval_authority.used_challenges (hash, expire_time)
SELECT $1, $2::timestamptz WHERE $2::timestamptz > approval_authority.clock()
ON CONFLICT DO NOTHING";

/// A counter must increase, unless it is always 0 (WebAuthn Level 3, section 6.1.1).
const USE_PASSKEY: &str = "\
UPDATE /* use_passkey() */ approval_authority.passkeys
SET sign_count = $2, use_time = approval_authority.clock()
WHERE id = $1 AND remove_time IS NULL AND (sign_count < $2 OR sign_count = 0)";

impl Logins {
    /// The invitation or passkey with this id, in any state.
    pub async fn passkey(&self, id: Uuid) -> Result<Option<PasskeyRecord>, StoreError> {
        Ok(self.store.read_passkeys(BY_ID, &id).await?.pop())
    }

    /// The passkey that an authenticator names, even if it was removed.
    pub async fn passkey_by_credential(
        &self,
        credential_id: &[u8],
    ) -> Result<Option<PasskeyRecord>, StoreError> {
        Ok(self.store.read_passkeys(BY_CREDENTIAL, &credential_id).await?.pop())
    }

    /// The invitations and passkeys of one principal or of all, in any state.
    pub async fn passkeys(&self, of: Option<&Principal>) -> Result<Vec<PasskeyRecord>, StoreError> {
        self.store.read_passkeys(LIST, &of.map(Principal::as_str)).await
    }

    /// Uses an invitation. False if it is not open, if the secret is wrong, or if the credential id
    /// is taken.
    pub async fn register_passkey(
        &self,
        invitation: Uuid,
        secret: &str,
        credential_id: &[u8],
        credential: &Value,
        name: &str,
    ) -> Result<bool, StoreError> {
        let tx = self.store.begin_as_reader().await?;
        let parameters: [&(dyn ToSql + Sync); 5] =
            [&invitation, &secret, &credential_id, credential, &name];
        let statement = tx.with_timeout(tx.prepare_cached(REGISTER)).await?;
        let register = async {
            match tx.query_one(&statement, &parameters).await {
                Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => Ok(false),
                row => row?.try_get::<_, bool>("is_registered"),
            }
        };
        if tx.with_timeout(register).await? {
            tx.commit().await.map(|()| true)
        } else {
            tx.rollback().await.map(|()| false)
        }
    }

    /// The key with which all servers sign challenges, and the database's time.
    pub async fn challenge_key(&self) -> Result<(Vec<u8>, Timestamp), StoreError> {
        let rows = self.store.reading_connection().await?.rows(CHALLENGE_KEY, &[]).await?;
        let [row] = &rows[..] else { return Err(StoreError::corrupt("not one challenge key")) };
        let columns = Columns::of(row);
        Ok((columns.get("secret")?, columns.get("now")?))
    }

    /// Uses up a challenge and advances the passkey's counter, atomically.
    pub async fn use_passkey(&self, used: &PasskeyUse) -> Result<UseOutcome, StoreError> {
        let PasskeyUse { passkey, sign_count, challenge_hash, challenge_expire_time } = used;
        let hash = challenge_hash.as_slice();
        let sign_count = i64::from(*sign_count);
        let tx = self.store.begin_as_reader().await?;
        if tx.execute_cached(USE_CHALLENGE, &[&hash, challenge_expire_time]).await? == 0 {
            return tx.rollback().await.map(|()| UseOutcome::ChallengeUsed);
        }
        if tx.execute_cached(USE_PASSKEY, &[passkey, &sign_count]).await? == 0 {
            return tx.rollback().await.map(|()| UseOutcome::KeyRefused);
        }
        tx.execute_cached(DELETE_OLD_CHALLENGES, &[]).await?;
        tx.commit().await.map(|()| UseOutcome::Accepted)
    }
}

impl Deliveries {
    /// The oldest passkey that is newer than an endpoint, and was not announced to it.
    pub async fn unannounced_passkey(
        &self,
        endpoint: &str,
    ) -> Result<Option<PasskeyRecord>, StoreError> {
        Ok(self.store.read_passkeys(UNANNOUNCED, &endpoint).await?.pop())
    }

    pub async fn mark_passkey_announced(&self, id: Uuid, endpoint: &str) -> Result<(), StoreError> {
        self.store.write(MARK_ANNOUNCED, &[&id, &endpoint]).await.map(drop)
    }
}

impl Store {
    /// Creates an invitation and returns its id.
    ///
    /// # Errors
    ///
    /// [`StoreError::Denied`] for the service's login.
    pub async fn invite(&self, principal: &Principal, hash: &KeyHash) -> Result<Uuid, StoreError> {
        let id = Uuid::new_v4();
        let ttl = interval_milliseconds(INVITATION_TTL);
        self.write(INVITE, &[&id, &principal.as_str(), &hash.as_slice(), &ttl]).await?;
        Ok(id)
    }

    /// Cancels a principal's open invitations, and returns their number.
    ///
    /// # Errors
    ///
    /// [`StoreError::Denied`] for the service's login.
    pub async fn cancel_invitations(&self, principal: &Principal) -> Result<u64, StoreError> {
        self.write(CANCEL_INVITATIONS, &[&principal.as_str()]).await
    }

    /// Removes passkeys and cancels invitations.
    ///
    /// # Errors
    ///
    /// [`StoreError::Denied`] for the service's login.
    pub async fn remove_passkeys(&self, ids: &[Uuid]) -> Result<(), StoreError> {
        self.write(REMOVE, &[&ids]).await.map(drop)
    }

    /// Starts a day of grace for the passkeys of all principals except those `with_role`, and
    /// removes the passkeys whose day has ended. Returns both kinds, each only once.
    ///
    /// `was_running` says whether this server has been reviewing regularly until now. If not, the
    /// time since any server's last review was downtime, and does not count towards the day.
    pub async fn review_passkeys(
        &self,
        with_role: &[&Principal],
        was_running: bool,
    ) -> Result<Vec<RolelessPasskey>, StoreError> {
        let with_role: Vec<&str> = with_role.iter().map(|principal| principal.as_str()).collect();
        // Most reviews have nothing to do, and should not wait for a commit.
        if self.reading_connection().await?.rows(ANY_TO_REVIEW, &[&with_role]).await?.is_empty() {
            return Ok(Vec::new());
        }

        let tx = self.begin().await?;
        let rows = tx.rows(REVIEW, &[&with_role, &was_running]).await?;
        tx.commit().await?;

        let mut changed = Vec::new();
        for columns in rows.iter().map(Columns::of) {
            changed.push(RolelessPasskey {
                id: columns.get("passkey")?,
                principal: columns.parse("holder", Principal::parse)?,
                is_removed: columns.get("is_removed")?,
            });
        }
        Ok(changed)
    }

    /// Invalidates all sessions, open invitations and challenges, after a restore or a theft of the
    /// service's password. For the schema's owner.
    pub async fn end_restored_logins(&self) -> Result<(), StoreError> {
        self.write(END_RESTORED_LOGINS, &[]).await.map(drop)
    }

    async fn read_passkeys(
        &self,
        statement: &str,
        parameter: &(dyn ToSql + Sync),
    ) -> Result<Vec<PasskeyRecord>, StoreError> {
        let rows = self.reading_connection().await?.rows(statement, &[parameter]).await?;
        rows.iter().map(record).collect()
    }
}

fn record(row: &Row) -> Result<PasskeyRecord, StoreError> {
    let columns = Columns::of(row);
    let mut record = PasskeyRecord {
        id: columns.get("id")?,
        principal: columns.parse("principal", Principal::parse)?,
        user_handle: columns.get("user_handle")?,
        invitation_hash: columns.get("invitation_hash")?,
        invite_time: columns.get("invite_time")?,
        expire_time: columns.get("expire_time")?,
        credential_id: columns.get("credential_id")?,
        credential: columns.get("credential")?,
        register_time: columns.get("register_time")?,
        name: columns.get("name")?,
        use_time: columns.get("use_time")?,
        remove_time: columns.get("remove_time")?,
        state: PasskeyState::Removed,
    };
    let is_removed: bool = record.remove_time.is_some();
    let is_expired: bool = columns.get("is_expired")?;
    record.state = match (is_removed, record.register_time, is_expired) {
        (true, _, _) => PasskeyState::Removed,
        (false, Some(_), _) => PasskeyState::Registered,
        (false, None, true) => PasskeyState::Expired,
        (false, None, false) => PasskeyState::Invited,
    };
    Ok(record)
}
