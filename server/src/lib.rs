//! The program `approval-authority`: the service in [`approval_service`], its extensions, and the
//! operator's commands. This library exists for `main`, the tests and the benchmarks.
//!
//! | module | content |
//! |---|---|
//! | [`commands`] | the operator's commands |
//! | [`wiring`] | adds the extensions to the service, and hands out their powers |
//! | [`config`] | the configuration file |
//!
//! A module depends only on those below it in this table. `scripts/check-architecture` checks this.

pub mod commands;
pub mod config;
#[cfg(test)]
mod fuzz_tests;
pub mod wiring;
