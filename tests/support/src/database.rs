//! A database for each test.

use std::{fmt::Debug, ops::RangeBounds, path::PathBuf};

use approval_store::{
    Store, StoreConfig,
    postgres::{Cluster, Installation, postgres_search_paths},
    schema::role::ROLE,
};
use tokio_postgres::{Client, NoTls, error::SqlState};

use super::shared_cluster::{SharedCluster, TEMPLATE};
use crate::poll::eventually;

/// The login that the service has in tests.
const SERVICE: &str = "service";

/// A commit with a NOTIFY takes an `object` lock that the whole cluster shares, and so can wait for
/// another test. Such waits don't count.
const WAITING_FOR_LOCKS: &str = "-- the test's own
    SELECT count(*) FROM pg_stat_activity
    WHERE datname = current_database() AND wait_event_type = 'Lock' AND wait_event <> 'object'";

/// A database with the schema and nothing in it.
pub struct Database {
    /// The URL for the service, with the service's privileges.
    pub url: String,
    /// The URL for the test itself, as the owner.
    pub owner_url: String,
    pub name: String,
}

impl Database {
    pub async fn new() -> Self {
        Self::from(TEMPLATE).await
    }

    /// A database without the schema.
    pub async fn empty() -> Self {
        Self::from("template0").await
    }

    /// Like [`Self::empty`], with an encoding such as `LATIN1`.
    pub async fn with_encoding(encoding: &str) -> Self {
        Self::create(&format!("TEMPLATE template0 ENCODING '{encoding}' LOCALE 'C'")).await
    }

    async fn from(template: &str) -> Self {
        Self::create(&format!("TEMPLATE {template}")).await
    }

    async fn create(options: &str) -> Self {
        let cluster = tokio::task::spawn_blocking(SharedCluster::get).await.unwrap();
        let name = cluster.new_database_name();
        let client = connect(&cluster.url("postgres")).await;
        // A copy of the files is faster in memory. On a disk, it waits for two checkpoints.
        let is_in_memory = std::env::temp_dir().starts_with("/dev/shm");
        let strategy = if is_in_memory { "FILE_COPY" } else { "WAL_LOG" };
        let create = format!("CREATE DATABASE {name} {options} STRATEGY {strategy}");
        // PostgreSQL waits 5 s for sessions on the template to end, and then gives up.
        let mut tries = 0;
        while let Err(error) = client.batch_execute(&create).await {
            tries += 1;
            assert!(error.code() == Some(&SqlState::OBJECT_IN_USE) && tries < 10, "{error:?}");
        }
        Self { url: cluster.url_as(SERVICE, &name), owner_url: cluster.url(&name), name }
    }

    /// An existing database on the test's own cluster.
    pub fn of(cluster: &Cluster, name: &str) -> Self {
        let url = service_url(cluster, name);
        let owner_url = cluster.url(name);
        Self { url, owner_url, name: name.to_owned() }
    }

    /// Drops it before the test ends, for tests that make many.
    pub fn remove(self) {
        SharedCluster::get().drop_database(self.name);
    }

    /// Copies the database as it is now, under another name. Everybody is disconnected from it.
    pub async fn copy(&self) -> Self {
        let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1";
        let admin = connect(&SharedCluster::get().url("postgres")).await;
        let allow = |is_open| format!("ALTER DATABASE {} ALLOW_CONNECTIONS {is_open}", self.name);
        // Servers connect again at once.
        admin.batch_execute(&allow(false)).await.unwrap();
        admin.execute(end, &[&self.name]).await.unwrap();
        let copy = Self::from(&self.name).await;
        admin.batch_execute(&allow(true)).await.unwrap();
        copy
    }

    /// Puts a copy in its place. Everybody is disconnected from both.
    pub async fn replace_by(&self, copy: Self) {
        let admin = connect(&SharedCluster::get().url("postgres")).await;
        for (from, to) in
            [(&self.name, format!("{}_replaced", copy.name)), (&copy.name, self.name.clone())]
        {
            let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1";
            let rename = format!("ALTER DATABASE {from} RENAME TO {to}");
            // Servers connect again at once.
            let close = format!("ALTER DATABASE {from} ALLOW_CONNECTIONS false");
            admin.batch_execute(&close).await.unwrap();
            admin.execute(end, &[from]).await.unwrap();
            eventually("the database is renamed", async || {
                admin.batch_execute(&rename).await.is_ok()
            })
            .await;
            admin
                .batch_execute(&format!("ALTER DATABASE {to} ALLOW_CONNECTIONS true"))
                .await
                .unwrap();
        }
    }

    /// A connection of the test's own, beside the service.
    pub async fn connect(&self) -> Client {
        connect(&self.owner_url).await
    }

    /// A database that was restored from a dump of this one.
    pub async fn restore_dump(&self) -> Self {
        self.dump_into(Self::empty().await).await
    }

    /// Loads a dump of this database into an empty one, and returns that.
    pub async fn dump_into(&self, restored: Self) -> Self {
        let mut command = tokio::process::Command::new("sh");
        command.args(["-c", "\"$1/pg_dump\" -Fc -d \"$2\" | \"$1/pg_restore\" -e -d \"$3\"", "sh"]);
        command.arg(installation().bin()).args([&self.owner_url, &restored.owner_url]);
        assert!(command.status().await.unwrap().success());
        restored
    }

    /// Has the same effect as a promotion, in the cluster that all tests share.
    pub async fn change_timeline(&self) {
        self.execute("UPDATE approval_authority.history SET timeline = timeline + 1").await;
    }

    /// The first column of the first row.
    pub async fn count(&self, query: &str) -> i64 {
        let row = self.connect().await.query_one(query, &[]).await.unwrap();
        row.get(0)
    }

    /// Runs statements as the owner. They must succeed.
    pub async fn execute(&self, statements: &str) {
        self.connect().await.batch_execute(statements).await.expect(statements);
    }

    /// Waits until the result of a query is in a range, such as `1..`.
    pub async fn until_count(&self, query: &str, expected: impl RangeBounds<i64> + Debug) {
        let what = format!("this is in {expected:?}: {query}");
        eventually(&what, async || expected.contains(&self.count(query).await)).await;
    }

    pub async fn until_none(&self, query: &str) {
        self.until_count(query, 0..=0).await;
    }

    /// Waits until every stop has cancelled its requests.
    pub async fn until_swept(&self) {
        self.until_none("SELECT count(*) FROM approval_authority.stops WHERE NOT is_swept").await;
    }

    /// The log file of its PostgreSQL.
    pub async fn server_log(&self) -> PathBuf {
        let row = self.connect().await.query_one("SHOW data_directory", &[]).await;
        let data = PathBuf::from(row.unwrap().get::<_, String>(0));
        data.parent().unwrap().join("postgres.log")
    }

    /// Offsets the database's clock, the service's only time source, by an SQL interval.
    pub async fn set_clock_offset(&self, interval: &str) {
        let clock = format!(
            "CREATE OR REPLACE FUNCTION approval_authority.clock() RETURNS timestamptz
                LANGUAGE sql VOLATILE PARALLEL SAFE
                AS $$ SELECT clock_timestamp() + interval '{interval}' $$"
        );
        self.execute(&clock).await;
    }

    /// Returns once some session has waited for a lock in this database for longer than the shared
    /// batch does, so that it keeps waiting.
    pub async fn until_a_lock_is_waited_for(&self) {
        let is_old = "query_start < now() - interval '150 milliseconds'";
        self.until_count(&format!("{WAITING_FOR_LOCKS} AND {is_old}"), 1..).await;
    }

    /// How many statements wait for a lock.
    pub async fn waiting_for_locks(&self) -> i64 {
        self.count(WAITING_FOR_LOCKS).await
    }

    pub async fn until_waiting_for_locks(&self, at_least: i64) {
        self.until_count(WAITING_FOR_LOCKS, at_least..).await;
    }

    pub fn store(&self) -> Store {
        store(&self.url)
    }

    /// A store that may migrate.
    pub fn owners_store(&self) -> Store {
        store(&self.owner_url)
    }
}

/// Makes a database with the schema on a cluster of a test's own; returns how the service connects
/// to it.
pub async fn deploy(cluster: &Cluster, name: &str) -> String {
    cluster.create_database(name).await.unwrap();
    store(&cluster.url(name)).migrate().await.unwrap();
    cluster.add_login(SERVICE, ROLE).await.expect("the service's login");
    service_url(cluster, name)
}

/// How the service connects.
pub fn service_url(cluster: &Cluster, name: &str) -> String {
    cluster.url_as(SERVICE, name)
}

/// A connection that is driven in the background.
pub async fn connect(url: &str) -> Client {
    let (client, driver) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(driver);
    client
}

pub fn store(url: &str) -> Store {
    let config = StoreConfig::new(url.to_owned(), 8);
    Store::new(&config).unwrap()
}

/// The PostgreSQL that the tests run on.
pub fn installation() -> Installation {
    let (pg_bin, path) = postgres_search_paths();
    Installation::find(pg_bin, &path).unwrap()
}

/// A directory for a cluster, short enough for a socket's path, that nothing else uses. The cluster
/// removes it.
pub fn cluster_dir() -> PathBuf {
    let dir = tempfile::Builder::new().prefix("aa-test-").tempdir().unwrap();
    dir.keep()
}

/// The label in a statement such as `SELECT /* lock_logs() */`, without its parentheses.
pub fn label(statement: &str) -> Option<&str> {
    let (_, rest) = statement.split_once("/* ")?;
    Some(rest.split_once("() */")?.0)
}

/// Makes each change of an approval fail as if the disk were full, until `fail()` is dropped.
pub const FAIL_UPDATES: &str = "
    CREATE FUNCTION approval_authority.fail() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN RAISE disk_full; END';
    CREATE TRIGGER fail BEFORE UPDATE ON approval_authority.approvals
        FOR EACH ROW EXECUTE FUNCTION approval_authority.fail()";
