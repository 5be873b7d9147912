//! Remembers which operations callers have asked about.
//!
//! The first call for an operation nearly always creates a new request. A lookup would find
//! nothing, so the call goes into a batch at once. Later calls mostly join the request that the
//! first one created, and a lookup is enough for them. An operation is forgotten when it is
//! approved, so the call that uses the approval goes into a batch at once, too.
//!
//! This is only an optimisation. A batch can answer any call, and a lookup that cannot answer one
//! sends it to a batch.

use std::{
    hash::{BuildHasher, RandomState},
    sync::atomic::{AtomicU64, Ordering},
};

use approval_api::names::Namespace;
use approval_core::approval::{OperationKey, gate::Require};

/// How many operations are remembered, in half a megabyte. Beyond that, new ones evict others.
const CAPACITY: usize = 1 << 16;

/// Operations by their hashes.
pub(super) struct SeenOperations {
    hasher: RandomState,
    /// The last operation in each slot.
    slots: Box<[AtomicU64]>,
}

impl Default for SeenOperations {
    fn default() -> Self {
        let slots = (0..CAPACITY).map(|_| AtomicU64::new(0)).collect();
        Self { hasher: RandomState::new(), slots }
    }
}

impl SeenOperations {
    /// Adds the operation of a call. Returns whether it is new.
    pub(super) fn insert(&self, call: &Require) -> bool {
        let hash = self.hash(&call.namespace, &call.operation.key());
        self.slots[hash as usize % CAPACITY].swap(hash, Ordering::Relaxed) != hash
    }

    /// Forgets the operation of an unused approval.
    pub(super) fn forget(&self, namespace: &Namespace, operation: &OperationKey) {
        let hash = self.hash(namespace, operation);
        self.slots[hash as usize % CAPACITY].store(0, Ordering::Relaxed);
    }

    fn hash(&self, namespace: &Namespace, operation: &OperationKey) -> u64 {
        self.hasher.hash_one((namespace, operation))
    }
}
