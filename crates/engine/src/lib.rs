//! The parts of the server between its handlers and the store. They know no wire format.
//!
//! | module | content |
//! |---|---|
//! | [`background`] | periodic jobs: expiry, escalation, retention, stops, checkpoints |
//! | [`executor`] | applies commands and changes of the tree, in batches that share a transaction |
//! | [`feed`] | new events, from the database to subscribers and to waiting calls |
//! | [`auth`] | tokens, certificates and JWTs: who is calling, and what they may do |
//! | [`call_state`] | whether a call that times out has a commit in progress |
//!
//! A module depends only on those below it in this table. `scripts/check-architecture` checks this.

pub mod attempt;
pub mod auth;
pub mod background;
pub mod call_state;
pub mod executor;
pub mod feed;
pub mod retry;
