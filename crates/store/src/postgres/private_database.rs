//! The database in `database.data_dir`.
//!
//! `serve` runs its PostgreSQL. The owner's commands use that one, or run it themselves while no
//! server does. Two locks make this safe in any order, such as `serve & invite alice`:
//!
//! - `setup.lock`: `serve` holds it until the schema is ready, and a command until it exits. Others
//!   wait for it.
//! - `server.lock`: the process that runs PostgreSQL holds it. Nobody waits for it.
//!
//! Both move with the directory. So a server also locks `postgres.used`, which `restore` checks.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io::ErrorKind,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use anyhow::{Context, Error, Result, anyhow};

use super::{
    cluster::{Cluster, Keep, POLL_INTERVAL, try_lock},
    directory::Directory,
    installation::Installation,
};
use crate::{
    Store, StoreConfig,
    postgres::{PRIVATE_DATABASE, PRIVATE_SERVICE_LOGIN, postgres_search_paths},
    schema::{MigrationState, role::ROLE},
};

/// Passed on the command line, so that no edit of `postgresql.conf` can weaken them. The store
/// itself refuses asynchronous commits.
const DURABILITY: &[&str] = &["fsync=on", "full_page_writes=on"];

/// What to do if the directory has no database with a schema.
#[derive(Clone, Copy)]
pub enum IfMissing {
    Create,
    /// Create one, unless the installation has had one. An empty database in its place would lack
    /// the stops and denials, and the next backup would replace the last good one.
    CreateIfUnused,
    Refuse,
}

/// A PostgreSQL that this process runs until it drops this value.
pub struct PrivateDatabase {
    // Dropped in this order: the server stops before the locks are released.
    cluster: Cluster,
    _server_lock: File,
    setup_lock: File,
    marker_lock: OnceLock<File>,
    dir: PathBuf,
    /// Whether the database was created just now, and has no schema yet.
    pub is_new: bool,
}

impl PrivateDatabase {
    /// Starts PostgreSQL. Waits while another process sets the database up. `None`: a server is
    /// running it.
    pub async fn start(dir: &Path, if_missing: IfMissing) -> Result<Option<Self>> {
        // If we may not look into the directory, opening it gives the better error.
        if Self::must_exist(dir, if_missing)
            && matches!(dir.join("data/PG_VERSION").try_exists(), Ok(false))
        {
            return Err(missing(dir));
        }
        Directory::open(dir)?;

        let setup_lock = open_lock(&dir.join("setup.lock"))?;
        while !try_lock(&setup_lock)? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let server_lock = open_lock(&dir.join("server.lock"))?;
        if !try_lock(&server_lock)? {
            return Ok(None);
        }

        let (pg_bin, path) = postgres_search_paths();
        let installation = Installation::find_for(dir, pg_bin, &path)?;
        let cluster = Cluster::start(&installation, dir, DURABILITY, Keep::Data).await?;

        // A restore may have begun, and failed, while we waited for the lock.
        let must_exist = Self::must_exist(dir, if_missing);
        let is_new = !must_exist && cluster.create_database(PRIVATE_DATABASE).await?;
        let database = Self {
            cluster,
            _server_lock: server_lock,
            setup_lock,
            marker_lock: OnceLock::new(),
            dir: dir.to_owned(),
            is_new,
        };

        if must_exist && !database.has_schema().await? {
            return Err(missing(dir));
        }
        Ok(Some(database))
    }

    fn must_exist(dir: &Path, if_missing: IfMissing) -> bool {
        match if_missing {
            IfMissing::Create => false,
            IfMissing::CreateIfUnused => Self::used_marker(dir).exists(),
            IfMissing::Refuse => true,
        }
    }

    /// The file that says that the installation has had a database. It is beside the directory, so
    /// that it outlives it: `postgres.used`.
    pub fn used_marker(dir: &Path) -> PathBuf {
        dir.with_added_extension("used")
    }

    /// Creates the [marker](Self::used_marker). A failure is only logged, because the directory may
    /// be a volume in a file system that is read-only.
    pub fn mark_used(dir: &Path) {
        let marker = Self::used_marker(dir);
        let created = open_lock(&marker).and_then(|_| {
            // Sync the marker and its directory.
            for path in marker.ancestors().take(2) {
                File::open(path)?.sync_all()?;
            }
            Ok(())
        });
        if let Err(error) = created {
            tracing::warn!("{error:#}; without it, `serve` cannot notice a lost database");
        }
    }

    /// Whether a server is running, even if its directory has been renamed since it started.
    pub fn is_served(dir: &Path) -> bool {
        File::open(Self::used_marker(dir))
            .is_ok_and(|marker| matches!(marker.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Applies missing migrations as the owner, and creates the service's login.
    pub async fn migrate(&self) -> Result<()> {
        let applied = self.owners_store()?.migrate().await.context("cannot migrate the schema")?;
        if !applied.is_empty() {
            tracing::info!(?applied, "migrated");
        }
        Self::mark_used(&self.dir);
        self.add_service_login().await
    }

    /// Creates the service's login, unless it exists. It needs the role that migrating creates.
    pub async fn add_service_login(&self) -> Result<()> {
        self.cluster.add_login(PRIVATE_SERVICE_LOGIN, ROLE).await
    }

    /// Lets the owner's commands use the database while this process keeps running it.
    pub fn share(&self) -> Result<()> {
        // The marker may be missing or locked by anybody, and neither may keep a server down.
        if let Ok(marker) = File::open(Self::used_marker(&self.dir))
            && marker.try_lock().is_ok()
        {
            self.marker_lock.get_or_init(|| marker);
        }
        Ok(self.setup_lock.unlock()?)
    }

    /// Waits until PostgreSQL has exited by itself.
    pub async fn exited(&self) -> Error {
        self.cluster.exited().await
    }

    async fn has_schema(&self) -> Result<bool> {
        let migrations = self.owners_store()?.migrations().await?;
        Ok(migrations.iter().any(|migration| migration.state != MigrationState::Missing))
    }

    fn owners_store(&self) -> Result<Store> {
        let url = self.cluster.url(PRIVATE_DATABASE);
        Ok(Store::new(&StoreConfig::new(url, 1))?)
    }
}

fn missing(dir: &Path) -> Error {
    let marker = PrivateDatabase::used_marker(dir);
    let dir = dir.display();
    if !marker.exists() {
        return anyhow!("the database in {dir} is missing or empty");
    }
    anyhow!(
        "the database in {dir} is missing or empty, but this installation has been used; put the \
         directory back, or run `approval-authority restore FILE`. To start again without any \
         data, delete {} and the file of evidence.checkpoint_file",
        marker.display()
    )
}

/// Opens a lock file or a marker. It never writes to an existing one, because the directory may
/// not be ours.
fn open_lock(path: &Path) -> Result<File> {
    match OpenOptions::new().write(true).create_new(true).mode(0o644).open(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => File::open(path),
        created => created,
    }
    .with_context(|| format!("cannot open {}", path.display()))
}
