//! Model checks: each model explores every short sequence of commands through `batch::apply_steps`.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
};

use approval_api::names::{IdempotencyKey, Namespace, Principal, Text, WorkspaceId};
use jiff::{SignedDuration, Timestamp};
use stateright::{Checker, HasDiscoveries, Model, Property};
use uuid::Uuid;

use self::{
    examples::{StepsLeft, call, group, in_leaf, stop_of_everything},
    world::{Input, World},
};
use crate::{
    approval::{
        Approval, Decision, EventKind, Operation, OperationResult, State, Terms,
        gate::{Consumes, GateOutcome, Require},
        people::Actor,
        stop::Stop,
        transition::{Command, Transition},
    },
    error::Error,
    test_util::example_principal,
};

mod budgets;
mod changing_policy;
mod changing_tree;
mod examples;
mod interactions;
mod lifecycle;
mod observer;
mod people;
mod required_groups;
mod reviewers;
mod stolen_passkeys;
mod world;

/// How many steps a model explores: `deepest` in `make deep-models`, and otherwise `usual`. One
/// more step takes about three times as long.
const fn depth(usual: usize, deepest: usize) -> usize {
    if option_env!("DEEP_MODELS").is_some() { deepest } else { usual }
}

const MAX_STEPS: usize = depth(8, 9);

const TICK: SignedDuration = SignedDuration::from_mins(5);
const PENDING_TTL: SignedDuration = SignedDuration::from_mins(15);
const APPROVED_TTL: SignedDuration = SignedDuration::from_mins(10);
const COOLDOWN: SignedDuration = SignedDuration::from_mins(10);
const TEN_MINUTES: SignedDuration = SignedDuration::from_mins(10);

const REQUESTER: &str = "backend";
