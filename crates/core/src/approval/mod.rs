//! The rules of approvals: [`batch::apply_steps`] and the modules that it calls. They do no I/O and
//! read no clock.

pub mod batch;
pub mod budget;
pub mod case_fold;
pub mod category;
pub mod deadlines;
pub mod gate;
pub mod id_suffix;
pub mod lifted_denials;
mod matching;
pub mod people;
pub mod period;
pub mod quorum;
pub mod review;
pub mod series;
pub mod stage;
pub mod stop;
pub mod stop_limit;
pub mod stop_match;
pub mod stop_visibility;
pub mod transition;
pub mod tree;
mod voiding;

#[cfg(test)]
mod model_tests;

pub use crate::model::{
    UnknownName,
    approval::{
        Approval, ApprovalKey, ApprovalStatus, Closing, Consumption, Request, Terms, Verdict,
    },
    cancellation::CancelCause,
    event::{Entry, EntryKind, Event, EventKind},
    history,
    operation::{Operation, OperationKey, Proxied},
    partial::{NewEntry, PartialApproval, RequestSummary},
    required_groups::{describe_quorum, has_more_places, places_by_group},
    signature,
    state::{Decision, OperationResult, State},
    view::{Annotations, ApprovalView, FollowUp, LiftedDenial},
    workspace,
};
