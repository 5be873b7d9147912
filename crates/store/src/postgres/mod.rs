//! A private PostgreSQL: an installed server with its own data directory, reachable only through a
//! unix socket. `serve` runs one for `database.data_dir`, and so do the tests.

mod cluster;
mod directory;
mod installation;
mod private_database;

pub use cluster::{Cluster, Keep};
pub(super) use directory::check_path;
pub use installation::Installation;
pub(super) use private_database::{IfMissing, PrivateDatabase};
