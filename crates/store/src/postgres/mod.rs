//! A private PostgreSQL: an installed server with its own data directory, reachable only through a
//! unix socket. `serve` runs one for `database.data_dir`, and so do the tests.

use std::path::Path;

mod cluster;
mod directory;
mod disk;
mod environment;
mod installation;
mod private_database;

pub use cluster::{Cluster, Keep};
pub use directory::check_path;
pub use disk::is_disk_full;
pub use environment::{libpq_variables, postgres_search_paths};
pub use installation::Installation;
pub use private_database::{IfMissing, PrivateDatabase};

/// The database in `database.data_dir`.
pub const PRIVATE_DATABASE: &str = "approvals";
/// The private database's owner, who is the superuser.
pub const PRIVATE_OWNER: &str = "authority";
/// The private database's restricted login.
pub const PRIVATE_SERVICE_LOGIN: &str = "service";

/// The URL of a database of the private PostgreSQL in a directory.
pub fn socket_url(dir: &Path, login: &str, database: &str) -> String {
    format!("host='{}' user={login} dbname={database}", dir.join("socket").display())
}
