//! An approval together with the facts from other records that readers see beside it.

use std::{ops::Deref, sync::Arc};

use approval_api::names::{Alias, Principal, Text};
use jiff::Timestamp;
use serde::Deserialize;

use super::{actor::ClaimedNames, approval::Approval, series::Run};

/// The result of reading an approval, or of a command on it. Rules take only the [`Approval`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApprovalView {
    pub approval: Approval,
    pub annotations: Annotations,
}

impl Deref for ApprovalView {
    type Target = Approval;

    fn deref(&self) -> &Approval {
        &self.approval
    }
}

/// Facts about an approval that are not stored with it. A command's result has only `last_run`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Annotations {
    /// The last run of its series. Only an open approval has one.
    pub last_run: Option<Arc<Run>>,
    /// When the database was restored or failed over, if its series has had no run since, so that
    /// later runs than `last_run` may be lost. Only a pending approval has it.
    pub restore_time: Option<Timestamp>,
    /// Events leave it out, because it is an event itself.
    pub follow_up: Option<Box<FollowUp>>,
    /// The lifted denials of its operation. Only a pending request with `self_approval` has them,
    /// and events leave them out.
    pub lifted_denials: Vec<LiftedDenial>,
}

/// A denial that one principal made and another lifted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
pub struct LiftedDenial {
    pub lifted_by: Principal,
    /// The name that the principal's issuer vouched for.
    pub alias: Option<Alias>,
    #[serde(default)]
    pub claimed_names: ClaimedNames,
    /// When the cooldown would have ended.
    pub end_time: Timestamp,
}

/// The last event after an approval's final state: a report of its result, or the lifting of its
/// denial.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize)]
pub struct FollowUp {
    pub actor: Principal,
    pub actor_alias: Option<Alias>,
    pub time: Timestamp,
    pub note: Option<Text>,
}
