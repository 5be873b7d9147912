//! The database in `database.data_dir`.
//!
//! `serve` runs its PostgreSQL. The owner's commands use that one, or run it themselves while no
//! server does. Two locks make this safe in any order, such as `serve & invite alice`:
//!
//! - `setup.lock`: `serve` holds it until the schema is ready, and a command until it exits. Others
//!   wait for it.
//! - `server.lock`: the process that runs PostgreSQL holds it. Nobody waits for it.

use std::{
    fs::{self, File, OpenOptions},
    io::ErrorKind,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Error, Result, bail};

use super::{
    cluster::{Cluster, Keep, POLL_INTERVAL, try_lock},
    directory::Directory,
    installation::Installation,
};
use crate::{
    config::{self, PRIVATE_DATABASE, PRIVATE_SERVICE_LOGIN},
    store::{
        Store, StoreConfig,
        schema::{MigrationState, role::ROLE},
    },
};

/// Passed on the command line, so that no edit of `postgresql.conf` can weaken them. The store
/// itself refuses asynchronous commits.
const DURABILITY: &[&str] = &["fsync=on", "full_page_writes=on"];

/// Exists from before a dump is loaded until its new history has begun. In between, the database
/// has approvals that may have been used since the backup.
const RESTORE_MARKER: &str = "restore.unfinished";

/// A PostgreSQL that this process runs until it drops this value.
pub(in crate::commands) struct PrivateDatabase {
    // Dropped in this order: the server stops before the locks are released.
    cluster: Cluster,
    _server_lock: File,
    setup_lock: File,
    installation: Installation,
    restore_marker: PathBuf,
    /// Whether the database was created just now, and has no schema yet.
    pub(in crate::commands) is_new: bool,
}

impl PrivateDatabase {
    /// Starts PostgreSQL, and creates the data and an empty database if they are missing. Waits
    /// while another process sets the database up. `None`: a server is running it.
    pub(in crate::commands) async fn start(dir: &Path) -> Result<Option<Self>> {
        Directory::open(dir)?;
        let setup_lock = open_lock(&dir.join("setup.lock"))?;
        while !try_lock(&setup_lock)? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let server_lock = open_lock(&dir.join("server.lock"))?;
        if !try_lock(&server_lock)? {
            return Ok(None);
        }
        let (pg_bin, path) = config::postgres_search_paths();
        let installation = Installation::find_for(dir, pg_bin, &path)?;
        let cluster = Cluster::start(&installation, dir, DURABILITY, Keep::Data).await?;
        let is_new = cluster.create_database(PRIVATE_DATABASE).await?;
        Ok(Some(Self {
            cluster,
            _server_lock: server_lock,
            setup_lock,
            installation,
            restore_marker: dir.join(RESTORE_MARKER),
            is_new,
        }))
    }

    /// Applies missing migrations as the owner, and creates the service's login.
    pub(in crate::commands) async fn migrate(&self) -> Result<()> {
        if self.restore_marker.exists() {
            bail!(
                "a restore was interrupted; rename the directory (database.data_dir) and run `migrate --new-history --restore` again"
            );
        }
        let applied = self.owners_store()?.migrate().await.context("cannot migrate the schema")?;
        if !applied.is_empty() {
            tracing::info!(?applied, "migrated");
        }
        self.cluster.add_login(PRIVATE_SERVICE_LOGIN, ROLE).await
    }

    /// Lets the owner's commands use the database while this process keeps running it.
    pub(in crate::commands) fn share(&self) -> Result<()> {
        Ok(self.setup_lock.unlock()?)
    }

    /// Waits until PostgreSQL has exited by itself.
    pub(in crate::commands) async fn exited(&self) -> Error {
        self.cluster.exited().await
    }

    /// Loads a dump from `pg_dump --format=custom` into the empty database, atomically.
    pub(in crate::commands) async fn restore(&self, dump: File) -> Result<()> {
        if self.has_migration(|state| state != MigrationState::Missing).await? {
            bail!("the database is not empty; rename its directory (database.data_dir) first");
        }
        let mut command = Command::new(self.installation.bin().join("pg_restore"));
        // The dump may come from other logins. `migrate` grants the privileges again.
        command.args(["--single-transaction", "--no-owner", "--no-acl", "--dbname"]);
        command.arg(self.cluster.url(PRIVATE_DATABASE)).stdin(dump);
        for name in config::libpq_variables() {
            command.env_remove(name);
        }
        open_lock(&self.restore_marker)?;
        self.restore_marker
            .ancestors()
            .take(2)
            .try_for_each(|path| File::open(path)?.sync_all())?;
        let output = command.output().context("cannot run pg_restore")?;
        if !output.status.success() {
            if !self.has_migration(|state| state != MigrationState::Missing).await? {
                fs::remove_file(&self.restore_marker)?;
            }
            bail!("nothing was restored: {}", String::from_utf8_lossy(&output.stderr).trim_end());
        }
        Ok(())
    }

    /// Lets servers start again, once a restored database has its new history.
    pub(in crate::commands) fn finish_restore(dir: &Path) -> Result<()> {
        match fs::remove_file(dir.join(RESTORE_MARKER)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => Ok(removed?),
        }
    }

    /// Whether a migration was edited after it was applied.
    pub(in crate::commands) async fn has_changed_schema(&self) -> Result<bool> {
        self.has_migration(|state| state == MigrationState::Changed).await
    }

    /// Replaces the database with an empty one. Only `dev` may do this.
    pub(in crate::commands) async fn recreate(&mut self) -> Result<()> {
        self.cluster.drop_database(PRIVATE_DATABASE).await?;
        self.is_new = self.cluster.create_database(PRIVATE_DATABASE).await?;
        Ok(())
    }

    async fn has_migration(&self, has_state: fn(MigrationState) -> bool) -> Result<bool> {
        let migrations = self.owners_store()?.migrations().await?;
        Ok(migrations.iter().any(|migration| has_state(migration.state)))
    }

    fn owners_store(&self) -> Result<Store> {
        let url = self.cluster.url(PRIVATE_DATABASE);
        Ok(Store::new(&StoreConfig { url, notify_url: None, ca: None, pool_size: 1 })?)
    }
}

/// Opens a lock file. It never writes to an existing one, because the directory may not be ours.
fn open_lock(path: &Path) -> Result<File> {
    match OpenOptions::new().write(true).create_new(true).mode(0o644).open(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => File::open(path),
        created => created,
    }
    .with_context(|| format!("cannot open {}", path.display()))
}
