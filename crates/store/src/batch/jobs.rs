//! Keeps the calls of a batch apart. Everything that is read for a call carries its job's id, from
//! the statement's parameters to the reply, so no position in a list can be off by one.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicI64, Ordering},
};

use approval_core::approval::gate::{Require, RequireInputs};

use crate::StoreError;

/// Identifies a command within this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId(pub(super) i64);

impl JobId {
    /// An id that was never returned before, and that sorts after the earlier ones.
    pub fn unique() -> Self {
        static NEXT: AtomicI64 = AtomicI64::new(1);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// Calls to the gate.
pub type Calls<'a> = BTreeMap<JobId, &'a Require>;

/// The inputs of calls to the gate.
pub type Inputs = BTreeMap<JobId, RequireInputs>;

pub(super) fn inputs_of(all: &mut Inputs, job: JobId) -> Result<&mut RequireInputs, StoreError> {
    all.get_mut(&job).ok_or_else(unknown_job)
}

pub(super) fn unknown_job() -> StoreError {
    StoreError::Internal("a read has returned a row for an unknown job".to_owned())
}
