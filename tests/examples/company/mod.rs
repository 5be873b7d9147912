//! The company in `examples/company`, as its people use it: with single sign-on, opaque subjects
//! and roles in subtrees.

mod fixture;
mod incident;
mod pages;
mod questions;
mod requesters;
mod revocations;
mod routing;
mod script;
mod slack_decisions;
mod status;
mod week;
