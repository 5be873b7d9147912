//! Helpers that more than one group of tests uses. Most tests start with [`fixture::Fixture`].

pub mod certificates;
pub mod database;
pub mod documents;
pub mod evidence;
pub mod export;
pub mod fixture;
pub mod gate;
pub mod harness;
pub mod hook;
pub mod metrics;
pub mod notify;
pub mod peers;
pub mod poll;
pub mod port;
pub mod processes;
pub mod program;
pub mod raw_http;
pub mod requests;
pub mod rng;
pub mod samples;
pub mod server;
pub mod service;
mod shared_cluster;
pub mod shared_process;
pub mod snapshot;
pub mod tool;
pub mod watch;
