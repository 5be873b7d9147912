//! Running the service: installation, upgrades, backups, notifications and monitoring.

mod compatibility;
mod documents;
mod managed_postgres;
mod notify;
mod performance;
mod production;
mod slack_decisions;
mod small_team;
mod telemetry;
