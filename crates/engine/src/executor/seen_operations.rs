//! Remembers which operations callers have asked about, and which have just been approved.
//!
//! The first call for an operation nearly always creates a new request. A lookup would find
//! nothing, so the call goes into a batch at once. Later calls mostly join the request that the
//! first one created, and a lookup is enough for them. The first call after an approval uses it, so
//! it goes into a batch, too.
//!
//! This is only an optimisation. A batch that finds an approval of another server sends the call to
//! a lookup, and a lookup that finds nothing sends it to a batch.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::atomic::{AtomicU64, Ordering},
};

use approval_api::names::Namespace;
use approval_core::approval::{Approval, Operation, gate::Require};
use parking_lot::Mutex;
use uuid::Uuid;

/// How many operations are remembered, in half a megabyte. Beyond that, new ones evict others.
const CAPACITY: usize = 1 << 16;

/// Operations by their hashes.
pub(super) struct SeenOperations {
    hasher: RandomState,
    /// The last operation in each slot.
    slots: Box<[AtomicU64]>,
    /// Approvals that nobody has used yet.
    approved: Mutex<HashMap<u64, Uuid>>,
}

impl Default for SeenOperations {
    fn default() -> Self {
        let slots = (0..CAPACITY).map(|_| AtomicU64::new(0)).collect();
        Self { hasher: RandomState::new(), slots, approved: Mutex::default() }
    }
}

impl SeenOperations {
    /// Adds the operation of a call. Returns whether it is new.
    pub(super) fn insert(&self, call: &Require) -> bool {
        let hash = self.hash(&call.namespace, &call.operation);
        self.slots[hash as usize % CAPACITY].swap(hash, Ordering::Relaxed) != hash
    }

    /// Records an approval that was just granted.
    pub(super) fn approve(&self, approval: &Approval) {
        let request = &approval.request;
        let hash = self.hash(&request.namespace, &request.operation);
        let mut approved = self.approved.lock();
        if approved.len() >= CAPACITY {
            approved.clear();
        }
        approved.insert(hash, request.id);
    }

    /// The approval that a call will probably use. No other call gets it.
    pub(super) fn take_approved(&self, call: &Require) -> Option<Uuid> {
        if !call.consumes.may_consume() {
            return None;
        }
        let hash = self.hash(&call.namespace, &call.operation);
        self.approved.lock().remove(&hash)
    }

    fn hash(&self, namespace: &Namespace, operation: &Operation) -> u64 {
        self.hasher.hash_one((namespace, operation.key()))
    }
}
