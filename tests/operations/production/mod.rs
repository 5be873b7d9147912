//! Run it in production: it installs, starts and stops as it should, and backends do not notice
//! restarts, upgrades and failovers, or only for a moment.

mod deployment;
mod failover;
mod from_git;
mod frozen_sessions;
mod full_notification_queue;
mod helm_chart;
pub mod load;
pub mod migrations;
mod poolers;
mod processes;
pub mod restarts;
mod second_migration;
mod upgrades;
