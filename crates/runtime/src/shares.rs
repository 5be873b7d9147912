//! Gives each owner, such as a principal, its own semaphore.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// An owner's semaphore exists only while it is in use. The semaphores are never closed.
#[derive(Debug)]
pub struct Shares<Owner> {
    permits_per_owner: usize,
    in_use: Mutex<HashMap<Owner, Weak<Semaphore>>>,
}

impl<Owner: Clone + Eq + Hash> Shares<Owner> {
    pub fn new(permits_per_owner: usize) -> Self {
        Self { permits_per_owner, in_use: Mutex::default() }
    }

    pub fn of(&self, owner: &Owner) -> Arc<Semaphore> {
        let mut in_use = self.in_use.lock();
        if let Some(share) = in_use.get(owner).and_then(Weak::upgrade) {
            return share;
        }

        // Only before the map grows, because thousands of principals may have streams.
        if in_use.len() == in_use.capacity() {
            in_use.retain(|_, share| share.strong_count() > 0);
        }
        let share = Arc::new(Semaphore::new(self.permits_per_owner));
        in_use.insert(owner.clone(), Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shares_in_use_are_remembered() {
        let shares = Shares::new(1);
        let _held = shares.of(&0).try_acquire_owned().unwrap();
        for other in 1..1_000 {
            assert!(shares.of(&other).try_acquire().is_ok());
        }
        assert!(shares.of(&0).try_acquire().is_err());
        assert!(shares.in_use.lock().len() < 10);
    }
}
