//! The guarantees of the README, each in the module of its name. `history` and `patroni` check all
//! of them together.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod changing_tree;
mod denial_is_binding;
mod duplicate_requests;
mod exactly_this_operation;
mod fail_closed;
mod history;
mod large_requests;
mod lifted_denials;
mod many_verdicts;
mod no_self_approval;
mod noisy_neighbours;
mod nothing_is_lost;
mod once;
mod one_request;
mod patroni;
mod promoted_replicas;
mod removed_approvers;
mod reviewers;
mod revocations;
mod stricter_policy;
mod support;
