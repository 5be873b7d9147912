//! Removes the passkeys of principals that have had no role for a day. Otherwise they would work
//! again for the next person who gets that name.

use std::{sync::Arc, time::Duration};

use approval_api::names::Principal;
use approval_policy::Policy;
use approval_store::{Store, StoreError, passkeys::RolelessPasskey};
use jiff::{SignedDuration, Timestamp};
use tokio::{sync::watch, time::timeout};

use crate::auth::{Access, PASSKEYS};

const INTERVAL: Duration = Duration::from_mins(1);

/// After a longer time without a review, this server was suspended or had no database.
const MAX_GAP: SignedDuration = SignedDuration::from_mins(5);

/// Reviews the passkeys at startup, after each reload, and every minute.
pub async fn remove_roleless_passkeys(store: Store, mut access: watch::Receiver<Arc<Access>>) {
    let store = store.for_background();
    // The wall clock, because the monotonic clock stands still while a machine is suspended.
    let mut last_review: Option<Timestamp> = None;
    loop {
        let policy = access.borrow_and_update().policy().clone();
        let now = Timestamp::now();
        let was_running = last_review.is_some_and(|last| now.duration_since(last) <= MAX_GAP);
        match review(&store, &policy, was_running).await {
            Ok(()) => last_review = Some(now),
            Err(failure) => failure.log("cannot check the roles of passkeys yet"),
        }

        if let Ok(Err(_closed)) = timeout(INTERVAL, access.changed()).await {
            return;
        }
    }
}

async fn review(store: &Store, policy: &Policy, was_running: bool) -> Result<(), StoreError> {
    // Passkeys have no groups, so the policy names every principal that has a role.
    let named = policy.named_roles().into_keys();
    let with_role: Vec<&Principal> = named.filter(|one| one.authenticator() == PASSKEYS).collect();

    for passkey in store.review_passkeys(&with_role, was_running).await? {
        let RolelessPasskey { id, principal, is_removed } = passkey;
        if is_removed {
            tracing::warn!(%principal, passkey = %id,
                "removed a passkey, because its principal had no role for a day");
        } else {
            tracing::warn!(%principal, passkey = %id,
                "a passkey will be removed in a day, unless its principal gets a role again");
        }
    }
    Ok(())
}
