//! The aliases that principals have used. A token can omit the name that its issuer vouches for,
//! but a stop of that name must still apply to its principal.

use approval_api::names::Principal;
use approval_core::approval::people::{Actor, target::alias_keys};
use approval_limits::Limit;
use tokio::task::JoinHandle;

use super::{Store, StoreError, client::rows::Columns};

/// The size of the cache. Beyond it, the aliases of callers are stored again.
const MAX_CACHED_CALLERS: usize = 1 << 16;

const INSERT: &str = "\
INSERT /* insert_aliases() */ INTO approval_authority.used_aliases (name, principal)
SELECT n.name, $2 FROM unnest($1::text[]) AS n (name) ON CONFLICT DO NOTHING";

const MISSING: &str = "\
SELECT /* missing_aliases() */ n.name FROM unnest($1::text[]) AS n (name)
WHERE NOT EXISTS (
    SELECT u.name FROM approval_authority.used_aliases AS u
    WHERE u.name = n.name AND u.principal = $2 OFFSET 0)";

const USERS: &str = "\
SELECT /* users_of_aliases() */ DISTINCT u.principal FROM approval_authority.used_aliases AS u
WHERE u.name = ANY ($1::text[])";

impl Store {
    /// Stores the aliases of a caller in a separate task, if this server has not yet done so.
    pub fn use_aliases(&self, caller: &Actor) -> Option<JoinHandle<()>> {
        // Claimed names are not stored here: a user could add any number, and they would stay.
        let caller = &Actor::new(caller.principal.clone(), Some(caller.alias.clone()?));
        let mut stored = self.stored_aliases.lock();
        if stored.contains(caller) {
            return None;
        }
        if stored.len() >= MAX_CACHED_CALLERS {
            stored.clear();
        }
        stored.insert(caller.clone());
        let store = self.for_background();
        let caller = caller.clone();
        Some(tokio::spawn(async move {
            if let Err(failure) = store.insert_aliases(&caller).await {
                tracing::info!(%failure, "cannot store the alias of a caller yet");
                let mut stored = store.stored_aliases.lock();
                stored.remove(&caller);
            }
        }))
    }

    async fn insert_aliases(&self, caller: &Actor) -> Result<(), StoreError> {
        // After a restart, most are stored already, and need not queue for a write.
        let missing = self.missing_aliases(caller).await?;
        if !missing.is_empty() {
            let _permit = self.limits.limiter.total(Limit::AliasWrites).acquire().await;
            self.write(INSERT, &[&missing, &caller.principal.as_str()]).await?;
        }
        Ok(())
    }

    async fn missing_aliases(&self, caller: &Actor) -> Result<Vec<String>, StoreError> {
        let lease = self.reading_connection().await?;
        let rows = lease.rows(MISSING, &[&alias_keys(caller), &caller.principal.as_str()]).await?;
        rows.iter().map(|row| Columns::of(row).get("name")).collect()
    }

    /// The principals that have used some aliases.
    pub async fn users_of_aliases(&self, keys: &[String]) -> Result<Vec<Principal>, StoreError> {
        let rows = self.reading_connection().await?.rows(USERS, &[&keys]).await?;
        rows.iter().map(|row| Columns::of(row).parse("principal", Principal::parse)).collect()
    }
}
