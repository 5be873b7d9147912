//! Running the service: installation, upgrades, backups and monitoring.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod compatibility;
mod documents;
mod managed_postgres;
mod performance;
mod production;
mod small_team;
mod telemetry;
