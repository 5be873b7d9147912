//! Running the service: installation, upgrades, backups, notifications and monitoring.

pub mod compatibility;
pub mod documents;
mod managed_postgres;
pub mod notify;
pub mod performance;
pub mod production;
pub mod small_team;
pub mod telemetry;
