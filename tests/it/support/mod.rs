//! Test fixtures: databases, servers, issuers, certificates and faulty networks.

pub mod certificates;
pub mod database;
pub mod fixture;
pub mod gitea;
pub mod harness;
pub mod issuer;
pub mod poll;
pub mod pooler;
pub mod port;
pub mod program;
pub mod relay;
pub mod rng;
pub mod server;
pub mod service;
mod shared_cluster;
pub mod shared_process;
pub mod snapshot;
pub mod tool;
