//! The recorded installations in `tests/fixtures`, one for each release that changed a stored
//! format, and one for commit 8bee3c0d.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;
use tempfile::TempDir;
use test_support::{
    database::{Database, installation},
    documents::root,
    program::{CommandOutput, Person, bare_server, run},
    raw_http::exchange,
    server::Process,
};
use tokio::{net::TcpStream, process::Command};

/// The directory of one release.
pub struct Fixture(pub PathBuf);

impl Fixture {
    /// Each is printed when its turn comes, so that a failure shows its version.
    pub fn all() -> impl Iterator<Item = Self> {
        let entries = fs::read_dir(root().join("tests/fixtures")).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        let releases = paths.filter(|path| path.join("database.sql").exists());
        releases.inspect(|path| println!("{}", path.display())).map(Self)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.join(name)).expect(name)
    }

    /// The output of `list --output json`.
    pub fn approvals(&self) -> Value {
        serde_json::from_str(&self.read("approvals.json")).unwrap()
    }

    /// Loads the dump, as if the database had never left its cluster, and [rewinds its
    /// clock](rewind_clock).
    pub async fn load(&self) -> Database {
        let database = self.load_dump().await;
        keep_history(&database).await;
        rewind_clock(&database).await;
        database
    }

    pub async fn load_dump(&self) -> Database {
        let database = Database::empty().await;
        let mut psql = Command::new(installation().bin().join("psql"));
        psql.args(["--no-psqlrc", "--single-transaction", "--set=ON_ERROR_STOP=1", "--file"]);
        psql.arg(self.0.join("database.sql")).arg(&database.owner_url);
        assert_success(&run(psql).await);
        database
    }

    /// Copies the files into `dir`, and points the configuration at `database`.
    pub fn copy_to(&self, dir: &Path, database: &Database) {
        for entry in fs::read_dir(&self.0).unwrap() {
            let entry = entry.unwrap();
            fs::copy(entry.path(), dir.join(entry.file_name())).unwrap();
        }
        fs::write(dir.join("database-url"), &database.url).unwrap();
        fs::write(dir.join("owner-url"), &database.owner_url).unwrap();
    }

    /// Upgrades as an operator does: `migrate`, then `serve`.
    pub async fn upgrade(&self) -> Upgraded {
        let database = self.load().await;
        let dir = TempDir::new().unwrap();
        self.copy_to(dir.path(), &database);
        let migrations = run_in(dir.path(), &["migrate", "--status"]).await.out;
        assert!(
            !migrations.lines().any(|line| line.starts_with("changed")),
            "A released migration must not change, not even a comment, because existing databases \
             would be refused. Revert the edit, and add a migration.\n{migrations}"
        );
        assert_success(&run_in(dir.path(), &["migrate"]).await);
        Upgraded { server: Process::of(dir).await }
    }
}

/// Sets the database's clock to a minute after the last event. So nothing expires, and retention
/// deletes nothing, however old the fixture is.
pub async fn rewind_clock(database: &Database) {
    let offset = "SELECT extract(epoch FROM max(event_time) - clock_timestamp())::bigint + 60
        FROM approval_authority.events";
    database.set_clock_offset(&format!("{} seconds", database.count(offset).await)).await;
}

/// A fixture travels as a dump, but stands for a database that is upgraded in place.
pub async fn keep_history(database: &Database) {
    let update = "DO $$ BEGIN
        IF to_regclass('approval_authority.history') IS NOT NULL THEN
            UPDATE approval_authority.history SET (system_identifier, events_oid, timeline) =
                (SELECT * FROM approval_authority.current_history());
        END IF;
    END $$";
    database.execute(update).await;
}

/// This version's server on the database and the files of a fixture.
pub struct Upgraded {
    pub server: Process,
}

impl Upgraded {
    pub fn person(&self, subject: &str) -> Person {
        Person::of(subject, self.server.address)
    }

    /// Runs `approvalctl require`, for the same requester as in the fixtures.
    pub async fn require(&self, workspace: &str, action: &str, context: &Value) -> CommandOutput {
        let context = context.to_string();
        let operation = ["require", workspace, action, "--context", context.as_str()];
        let options = ["--on-behalf-of", "sam", "--output", "json"];
        self.person("backend").runs(&[&operation[..], &options[..]].concat()).await
    }

    /// Asks about an HTTP request as a proxy does, and returns an outcome such as `403 denied`.
    pub async fn check(&self, method: &str, uri: &str) -> String {
        let headers = [
            ("authorization", "Bearer backend-token-for-tests"),
            ("x-forwarded-method", method),
            ("x-forwarded-host", "api"),
            ("x-forwarded-uri", uri),
            ("x-no-body", "1"),
            ("x-user", "sam"),
        ];
        let connection = TcpStream::connect(self.server.address).await.unwrap();
        exchange(connection, "GET /check/api", &headers, "").await.outcome()
    }

    /// Audits a namespace with the keys and the receipt that an auditor has kept.
    pub async fn audit(&self, namespace: &str) -> CommandOutput {
        let key = fs::read_to_string(self.server.file("evidence.pub")).unwrap();
        let mut arguments = vec!["audit", "--namespace", namespace, "--key", key.trim()];
        arguments.extend(["--passkeys", "passkeys.json"]);
        if namespace == "default" {
            arguments.extend(["--seen", "receipt.json"]);
        }
        run_in(&self.server.file("."), &arguments).await
    }
}

/// Runs `approval-authority` in the directory of an installation.
pub async fn run_in(dir: &Path, arguments: &[&str]) -> CommandOutput {
    let mut command = bare_server(arguments);
    command.current_dir(dir).env("PG_BIN", installation().bin());
    run(command).await
}

#[track_caller]
pub fn assert_success(output: &CommandOutput) {
    assert_eq!(output.code, Some(0), "{output:?}");
}
