//! A private PostgreSQL for `dev` and the tests: an installed server with its own data directory,
//! reachable only by a unix socket.

use std::{
    fs,
    os::unix::{
        fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, bail};
use nix::unistd::{Uid, User, geteuid};
use tokio_postgres::NoTls;

use crate::config;

/// Longest path of a server's directory. The path of its socket must fit into the 108 bytes of
/// `sockaddr_un`.
const MAX_DIR_PATH_BYTES: usize = 78;

/// Longest time to start, including recovery after a kill.
const START_TIMEOUT: Duration = Duration::from_secs(60);

const SUPERUSER: &str = "authority";

/// Creates the data directory under another name and renames it, so that an interrupted run leaves
/// no incomplete one. Arguments: the directory of PostgreSQL's binaries, the server's directory,
/// the superuser.
const INIT_SCRIPT: &str = r#"
umask 077
rm -rf "$2/data.new"
"$1/initdb" -D "$2/data.new" -U "$3" --auth-local=trust --auth-host=reject \
    --encoding=UTF8 --locale=C --no-instructions && mv "$2/data.new" "$2/data"
"#;

/// Runs the server until its standard input ends, which happens when our process ends for any
/// reason. Then it stops the server, and removes its directory if the third argument says so. The
/// other arguments are the server's: on the command line the settings that keep it off the network
/// cannot be lost.
const SUPERVISOR_SCRIPT: &str = r#"
umask 077
programs=$1 folder=$2 afterwards=$3
shift 3
mkdir -p "$folder/socket" && chmod 700 "$folder/socket"
"$programs/postgres" -D "$folder/data" -c listen_addresses= -c unix_socket_permissions=0700 \
    -c unix_socket_directories="$folder/socket" "$@" </dev/null >"$folder/postgres.log" 2>&1 &
read -r _
kill -INT $! 2>/dev/null
wait $!
[ "$afterwards" = keep ] || rm -rf "$folder"
"#;

/// The binaries of an installed PostgreSQL.
#[derive(Clone, Debug)]
pub struct Installation {
    bin: PathBuf,
}

impl Installation {
    /// Finds PostgreSQL: in `PG_BIN`, from `pg_config`, in the usual directories, or on the PATH.
    pub fn find(pg_bin: Option<PathBuf>, path: &[PathBuf]) -> Result<Self> {
        if let Some(bin) = pg_bin {
            if !has_binaries(&bin) {
                bail!("PG_BIN is {}, and there is no initdb and postgres there", bin.display());
            }
            return Ok(Self { bin });
        }
        let mut candidates: Vec<PathBuf> = pg_config().into_iter().collect();
        for usual in ["/usr/lib/postgresql", "/usr/local/lib/postgresql", "/opt/homebrew/opt"] {
            let mut versions: Vec<PathBuf> = fs::read_dir(usual)
                .map(|entries| entries.flatten().map(|e| e.path().join("bin")).collect())
                .unwrap_or_default();
            versions.sort();
            candidates.extend(versions.into_iter().rev());
        }
        candidates.extend(["/usr/local/pgsql/bin", "/usr/pgsql/bin"].map(PathBuf::from));
        candidates.extend(path.iter().cloned());
        match candidates.into_iter().find(|bin| has_binaries(bin)) {
            Some(bin) => Ok(Self { bin }),
            None => bail!(
                "no PostgreSQL server was found; install one (apt-get install postgresql) or set PG_BIN \
                 to the folder that holds initdb and postgres"
            ),
        }
    }

    /// The directory of the binaries.
    pub fn bin(&self) -> &Path {
        &self.bin
    }
}

fn has_binaries(bin: &Path) -> bool {
    ["initdb", "postgres", "pg_ctl"].iter().all(|program| bin.join(program).exists())
}

fn pg_config() -> Option<PathBuf> {
    let output = Command::new("pg_config").arg("--bindir").output().ok()?;
    let bin = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| PathBuf::from(bin.trim()))
}

/// What happens to a server's directory when the server stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// It is kept for the next start.
    Data,
    /// It is removed.
    Nothing,
}

/// A running server. It stops when this is dropped or when this process ends, even by SIGKILL.
#[derive(Debug)]
pub struct Cluster {
    dir: PathBuf,
    supervisor: Child,
}

impl Cluster {
    /// Starts the server of a directory, and creates its data first if there is none. Settings have
    /// the form `name=value`.
    ///
    /// The directory belongs to the server's user. If that is another user than ours, only
    /// processes of that user change the directory: as root we would follow any symbolic link in
    /// it.
    pub async fn start(
        installation: &Installation,
        dir: &Path,
        settings: &[&str],
        keep: Keep,
    ) -> Result<Self> {
        let owner = owner()?;
        prepare(dir, owner.as_ref())?;
        let data = dir.join("data");
        if data.join("PG_VERSION").exists() {
            stop_leftover(installation, &data, owner.as_ref())?;
        } else {
            initialise(installation, dir, owner.as_ref())?;
        }
        let mut command = Command::new("sh");
        command.args(["-c", SUPERVISOR_SCRIPT, "sh"]).arg(&installation.bin).arg(dir);
        command.arg(match keep {
            Keep::Data => "keep",
            Keep::Nothing => "remove",
        });
        command.args(settings.iter().flat_map(|setting| ["-c", setting]));
        // In its own process group, so that Ctrl-C reaches only us. We stop the server after our
        // own shutdown.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        run_as(&mut command, owner.as_ref());
        let supervisor = command.spawn().context("cannot start the PostgreSQL server")?;
        let mut cluster = Self { dir: dir.to_owned(), supervisor };
        cluster.wait_until_ready().await?;
        Ok(cluster)
    }

    /// The URL of a database, for its owner.
    pub fn url(&self, database: &str) -> String {
        self.url_as(SUPERUSER, database)
    }

    /// The URL of a database, for a login from [`add_login`](Self::add_login).
    pub fn url_as(&self, login: &str, database: &str) -> String {
        let socket = self.dir.join("socket");
        format!("host='{}' user={login} dbname={database}", socket.display())
    }

    /// Creates a login if there is none, and makes it a member of a role.
    pub async fn add_login(&self, login: &str, role: &str) -> Result<()> {
        let exists_query = "SELECT 1 FROM pg_catalog.pg_roles AS r WHERE r.rolname = $1";
        let create = format!("CREATE ROLE {login} LOGIN IN ROLE {role}");
        self.create_unless(exists_query, login, &create).await
    }

    /// The server's process id. `None` while it is not running.
    pub fn pid(&self) -> Option<i32> {
        let file = fs::read_to_string(self.dir.join("data/postmaster.pid")).ok()?;
        file.lines().next()?.parse().ok()
    }

    /// Creates a database if there is none.
    pub async fn create_database(&self, database: &str) -> Result<()> {
        let exists_query = "SELECT 1 FROM pg_catalog.pg_database AS d WHERE d.datname = $1";
        self.create_unless(exists_query, database, &format!("CREATE DATABASE {database}")).await
    }

    /// Drops a database and ends its sessions.
    pub async fn drop_database(&self, database: &str) -> Result<()> {
        let (client, driver) = tokio_postgres::connect(&self.url("postgres"), NoTls).await?;
        let driver = tokio::spawn(driver);
        client.batch_execute(&format!("DROP DATABASE {database} WITH (FORCE)")).await?;
        drop(client);
        Ok(driver.await??)
    }

    async fn create_unless(&self, exists_query: &str, name: &str, create: &str) -> Result<()> {
        let (client, driver) = tokio_postgres::connect(&self.url("postgres"), NoTls).await?;
        let driver = tokio::spawn(driver);
        if client.query_opt(exists_query, &[&name]).await?.is_none() {
            client.batch_execute(create).await?;
        }
        drop(client);
        Ok(driver.await??)
    }

    /// Stops the server and waits for its end.
    pub fn stop(mut self) {
        self.end();
    }

    fn end(&mut self) {
        drop(self.supervisor.stdin.take());
        if let Err(error) = self.supervisor.wait() {
            tracing::warn!(%error, "the PostgreSQL server may not have stopped");
        }
    }

    async fn wait_until_ready(&mut self) -> Result<()> {
        let started = SystemTime::now();
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            match tokio_postgres::connect(&self.url("postgres"), NoTls).await {
                Ok(_) => return Ok(()),
                Err(error) if Instant::now() > deadline || self.has_failed(started) => {
                    let log = fs::read_to_string(self.log()).unwrap_or_default();
                    bail!("the PostgreSQL server did not start: {error}\n{}", log.trim_end());
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Whether the server has failed to start and logged why. Earlier logs do not count.
    fn has_failed(&self, started: SystemTime) -> bool {
        let written = fs::metadata(self.log()).and_then(|metadata| metadata.modified());
        if !written.is_ok_and(|written| written > started) {
            return false;
        }
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        log.contains("FATAL:") && !log.contains("starting up") && self.pid().is_none()
    }

    fn log(&self) -> PathBuf {
        self.dir.join("postgres.log")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.end();
    }
}

/// The user for the server, which refuses to run as root.
fn owner() -> Result<Option<User>> {
    if !geteuid().is_root() {
        return Ok(None);
    }
    for name in ["postgres", "nobody"] {
        if let Some(user) = User::from_name(name)? {
            return Ok(Some(user));
        }
    }
    bail!("PostgreSQL does not run as root, and there is no user postgres or nobody")
}

fn run_as(command: &mut Command, owner: Option<&User>) {
    // The user may not be able to enter our working directory.
    command.current_dir("/");
    // The variables of libpq: with PGPORT, the server would have another socket.
    for name in config::libpq_variables() {
        command.env_remove(name);
    }
    if let Some(user) = owner {
        command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
    }
}

/// Creates the directory, readable only by the server's user.
fn prepare(dir: &Path, owner: Option<&User>) -> Result<()> {
    if !dir.is_absolute() || dir.as_os_str().len() > MAX_DIR_PATH_BYTES {
        bail!(
            "{} must be an absolute path of at most {MAX_DIR_PATH_BYTES} bytes, for the socket in it",
            dir.display()
        );
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .with_context(|| format!("cannot make {}", dir.display()))?;
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700))?;
    if let Some(user) = owner {
        chown(dir, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
    }
    let own = owner.map_or(geteuid(), |user| user.uid);
    for ancestor in dir.ancestors().skip(1) {
        let metadata = fs::metadata(ancestor)?;
        let enters = metadata.mode() & 0o001 != 0 || Uid::from_raw(metadata.uid()) == own;
        if owner.is_some() && !enters {
            bail!(
                "the PostgreSQL server's user cannot enter {}; choose another folder",
                ancestor.display()
            );
        }
    }
    Ok(())
}

fn initialise(installation: &Installation, dir: &Path, owner: Option<&User>) -> Result<()> {
    let mut command = Command::new("sh");
    command.args(["-c", INIT_SCRIPT, "sh"]).arg(&installation.bin).arg(dir).arg(SUPERUSER);
    run_as(&mut command, owner);
    let output = command.output().context("cannot run initdb")?;
    if !output.status.success() {
        bail!("initdb failed: {}", String::from_utf8_lossy(&output.stderr).trim_end());
    }
    Ok(())
}

/// Waits for the end of an earlier server on the same data, which may still be shutting down after
/// we were killed.
fn stop_leftover(installation: &Installation, data: &Path, owner: Option<&User>) -> Result<()> {
    let pg_ctl = |arguments: &[&str]| {
        let mut command = Command::new(installation.bin.join("pg_ctl"));
        command.arg("-D").arg(data).args(arguments);
        run_as(&mut command, owner);
        command.output().context("cannot run pg_ctl")
    };
    if pg_ctl(&["status"])?.status.success() {
        let stopped = pg_ctl(&["stop", "-m", "fast", "-w"])?;
        if !stopped.status.success() && pg_ctl(&["status"])?.status.success() {
            bail!("a server is still running on {}", data.display());
        }
    }
    Ok(())
}
