//! The PostgreSQL cluster that all tests of a run share.

use std::{
    cell::RefCell,
    path::PathBuf,
    process,
    sync::{OnceLock, mpsc},
    thread,
};

use approval_store::postgres::{Cluster, Keep, PRIVATE_OWNER, socket_url};
use nix::{sys::signal::kill, unistd::Pid};
use tokio::runtime::{Builder, Runtime};
use uuid::Uuid;

use super::{
    database::{cluster_dir, connect, deploy, installation},
    shared_process::{find_or_start, hold_until_run_ends},
};

/// The migrated database that the tests' databases are copied from.
pub const TEMPLATE: &str = "migrated";

/// Many servers and clients share the cluster. Its files may be in memory, so its log is short.
const SETTINGS: &[&str] = &["max_connections=600", "shared_buffers=128MB", "max_wal_size=256MB"];

thread_local! {
    /// Each test has a thread of its own, which ends with it.
    static CREATED: RefCell<CreatedDatabases> = const { RefCell::new(CreatedDatabases(Vec::new())) };
}

/// The databases of a test. They are dropped after it.
struct CreatedDatabases(Vec<String>);

impl Drop for CreatedDatabases {
    fn drop(&mut self) {
        for name in self.0.drain(..) {
            SharedCluster::get().drop_database(name);
        }
    }
}

/// A PostgreSQL cluster for all tests. It stops and removes its directory when the run ends, even
/// by SIGKILL.
pub struct SharedCluster {
    dir: PathBuf,
    unused_databases: mpsc::Sender<String>,
}

impl SharedCluster {
    /// The first call blocks until the cluster runs, so it must not come from async code.
    pub fn get() -> &'static Self {
        static SHARED: OnceLock<SharedCluster> = OnceLock::new();
        SHARED.get_or_init(|| {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            let dir = find_or_start("cluster", || runtime.block_on(start()));
            let (unused_databases, names) = mpsc::channel();
            let cluster = Self { dir, unused_databases };
            let url = cluster.url("postgres");
            thread::spawn(move || drop_unused_databases(&runtime, &url, names));
            cluster
        })
    }

    pub fn url(&self, database: &str) -> String {
        self.url_as(PRIVATE_OWNER, database)
    }

    pub fn url_as(&self, login: &str, database: &str) -> String {
        socket_url(&self.dir, login, database)
    }

    /// A unique name. The database of that name is dropped after the current test.
    pub fn new_database_name(&self) -> String {
        let name = format!("test_{}_{}", process::id(), Uuid::new_v4().simple());
        CREATED.with_borrow_mut(|created| created.0.push(name.clone()));
        name
    }

    /// Drops it in the background, because that waits for a checkpoint.
    pub fn drop_database(&self, name: String) {
        let _ = self.unused_databases.send(name);
    }
}

/// Starts a cluster that lasts as long as the run, and returns its directory.
async fn start() -> PathBuf {
    let dir = cluster_dir();
    let cluster = Cluster::start(&installation(), &dir, SETTINGS, Keep::Nothing).await.unwrap();
    deploy(&cluster, TEMPLATE).await;
    hold_until_run_ends(cluster.detach().unwrap());
    dir
}

/// Drops the databases that other processes have left behind, and then those in `names`.
fn drop_unused_databases(runtime: &Runtime, url: &str, names: mpsc::Receiver<String>) {
    let admin = runtime.block_on(connect(url));
    let list = "SELECT datname, split_part(datname, '_', 2)::int FROM pg_database
        WHERE datname ~ '^test_[0-9]+_'";
    let rows = runtime.block_on(admin.query(list, &[])).unwrap();
    let abandoned = rows.iter().filter(|row| kill(Pid::from_raw(row.get(1)), None).is_err());
    for name in abandoned.map(|row| row.get(0)).chain(names) {
        let statement = format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)");
        // If it fails, the database stays until the end of the run.
        let _ = runtime.block_on(admin.batch_execute(&statement));
    }
}
