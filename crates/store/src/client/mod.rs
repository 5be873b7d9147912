//! The PostgreSQL client: connections, TLS, poolers, transactions and rows.

pub(super) mod arity;
pub(super) mod connection;
mod credentials;
pub(crate) mod generation;
pub(super) mod lease;
pub mod libpq;
mod libpq_options;
pub mod pooler;
pub(super) mod read_limit;
pub(super) mod rows;
mod standby;
pub(super) mod tls;
pub(super) mod transaction;
pub(super) mod url;
pub(super) mod write;
