//! Limits the long-lived responses of each person, so that one person cannot starve the others.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use approval_api::names::Principal;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(super) struct PersonLimit {
    max_per_person: usize,
    /// An entry lives as long as one of its permits.
    in_use: Mutex<HashMap<Principal, Weak<Semaphore>>>,
}

impl PersonLimit {
    pub(super) fn new(max_per_person: usize) -> Self {
        Self { max_per_person, in_use: Mutex::default() }
    }

    /// `None` if the person has reached the limit.
    pub(super) fn try_acquire(&self, principal: &Principal) -> Option<OwnedSemaphorePermit> {
        let mut in_use = self.in_use.lock();
        in_use.retain(|_, permits| permits.strong_count() > 0);
        let known = in_use.get(principal).and_then(Weak::upgrade);
        let permits = known.unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(self.max_per_person));
            in_use.insert(principal.clone(), Arc::downgrade(&permits));
            permits
        });
        permits.try_acquire_owned().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_applies_to_each_person_separately() {
        let limit = PersonLimit::new(1);
        let [alice, bob] = ["corp:alice", "corp:bob"].map(|name| Principal::parse(name).unwrap());
        let first = limit.try_acquire(&alice).unwrap();
        assert!(limit.try_acquire(&alice).is_none() && limit.try_acquire(&bob).is_some());
        drop(first);
        assert!(limit.try_acquire(&alice).is_some());
    }
}
