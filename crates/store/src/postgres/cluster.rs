//! Starts, watches and stops a PostgreSQL server.

use std::{
    fs::{self, File, TryLockError},
    io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Error, Result, anyhow, bail};
use tokio_postgres::NoTls;
use tokio_util::sync::CancellationToken;

use super::{directory::Directory, disk::is_disk_full, installation::Installation};
use crate::postgres::{PRIVATE_OWNER, socket_url};

/// The startup timeout, including recovery after a kill.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How long each stage of a shutdown may take: fast, immediate, and SIGKILL. The later ones lose no
/// commit, and only make the next start replay the WAL.
const STOP_STAGE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How many lines from the end of the server's log an error shows.
const LOG_TAIL_LINES: usize = 20;

/// Creates the data directory under another name and renames it, so that an interrupted run leaves
/// no incomplete one. The argument is the superuser.
const INIT_SCRIPT: &str = r#"
rm -rf "$dir/data.new"
"$bin/initdb" -D "$dir/data.new" -U "$1" --auth-local=trust --auth-host=reject \
    --encoding=UTF8 --locale=C --no-instructions && mv "$dir/data.new" "$dir/data"
"#;

const STOP_SCRIPT: &str = r#"exec "$bin/pg_ctl" -D "$dir/data" stop -m fast --no-wait"#;

/// Runs the server until stdin closes, which happens when our process exits for any reason. Closes
/// stdout when the server has exited. At the end it removes the directory, unless the first
/// argument is `keep`. The second is `STOP_STAGE_TIMEOUT` in seconds.
///
/// The other arguments go to the server, so that the settings that keep it off the network cannot
/// be lost. The signal is repeated because a server that has just been started ignores it. `kill 0`
/// also terminates the subshell that sends it, so the script needs its own process group.
const SUPERVISOR_SCRIPT: &str = r#"
exec 3<&0 2>/dev/null
afterwards=$1 stage_seconds=$2
shift 2
mkdir -p "$dir/socket" && chmod 700 "$dir/socket"
"$bin/postgres" -D "$dir/data" -c listen_addresses= -c unix_socket_permissions=0700 \
    -c unix_socket_directories="$dir/socket" "$@" </dev/null >"$dir/postgres.log" 2>&1 3<&- &
server=$!
{
    exec >/dev/null 9<&-
    read -r _ <&3
    for signal in INT QUIT KILL; do
        left=$stage_seconds
        while [ $((left -= 1)) -ge 0 ] && kill -$signal $server; do sleep 1; done
    done
} &
wait $server
trap '' TERM; kill 0
exec >/dev/null
[ "$afterwards" = keep ] && exit
read -r _
rm -rf "$dir"
"#;

/// What happens to a server's directory when the server stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The data directory is kept for the next start.
    Data,
    /// The data directory is removed.
    Nothing,
}

/// A running server. It stops when this is dropped or when this process exits, even by SIGKILL.
#[derive(Debug)]
pub struct Cluster {
    dir: PathBuf,
    supervisor: Child,
    exited: CancellationToken,
}

impl Cluster {
    /// Starts the server of a directory, and creates its data first if there is none. Settings have
    /// the form `name=value`.
    ///
    /// # Errors
    ///
    /// If the directory is unusable, or the server does not accept connections within a minute.
    pub async fn start(
        installation: &Installation,
        dir: &Path,
        settings: &[&str],
        keep: Keep,
    ) -> Result<Self> {
        let directory = Directory::open(dir)?;
        stop_leftover(installation, &directory).await?;
        if !dir.join("data/PG_VERSION").exists() {
            initialise(installation, &directory)?;
            // Otherwise a power failure could lose the directories, and every commit in them.
            dir.ancestors().take(2).try_for_each(|dir| File::open(dir)?.sync_all())?;
        }
        let mut command = directory.script(installation, SUPERVISOR_SCRIPT)?;
        command.arg(match keep {
            Keep::Data => "keep",
            Keep::Nothing => "remove",
        });
        command.arg(STOP_STAGE_TIMEOUT.as_secs().to_string());
        command.args(settings.iter().flat_map(|setting| ["-c", setting]));
        // In its own process group, so that Ctrl-C reaches only us. We stop the server after our
        // own shutdown.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut supervisor = command.spawn().context("cannot start the PostgreSQL server")?;
        let mut output = supervisor.stdout.take().context("the supervisor has no stdout")?;
        let exited = CancellationToken::new();
        let cancel_on_exit = exited.clone().drop_guard();
        std::thread::spawn(move || {
            let _cancel_on_exit = cancel_on_exit;
            io::copy(&mut output, &mut io::sink())
        });
        let cluster = Self { dir: dir.to_owned(), supervisor, exited };
        cluster.wait_until_ready().await?;
        Ok(cluster)
    }

    /// The URL of a database, for its owner.
    pub fn url(&self, database: &str) -> String {
        self.url_as(PRIVATE_OWNER, database)
    }

    /// The URL of a database, for a login from [`add_login`](Self::add_login).
    pub fn url_as(&self, login: &str, database: &str) -> String {
        socket_url(&self.dir, login, database)
    }

    /// Creates a login if there is none, and makes it a member of a role.
    pub async fn add_login(&self, login: &str, role: &str) -> Result<()> {
        check_identifier(login)?;
        check_identifier(role)?;
        let exists_query = "SELECT 1 FROM pg_catalog.pg_roles AS r WHERE r.rolname = $1";
        let create = format!("CREATE ROLE {login} LOGIN IN ROLE {role}");
        self.create_unless(exists_query, login, &create).await.map(drop)
    }

    /// The server's process id. `None` while it is not running.
    pub fn pid(&self) -> Option<i32> {
        let file = fs::read_to_string(self.dir.join("data/postmaster.pid")).ok()?;
        file.lines().next()?.parse().ok()
    }

    /// Creates a database if there is none. Returns whether it did.
    pub async fn create_database(&self, database: &str) -> Result<bool> {
        check_identifier(database)?;
        let exists_query = "SELECT 1 FROM pg_catalog.pg_database AS d WHERE d.datname = $1";
        self.create_unless(exists_query, database, &format!("CREATE DATABASE {database}")).await
    }

    async fn create_unless(&self, exists_query: &str, name: &str, create: &str) -> Result<bool> {
        let (client, driver) = tokio_postgres::connect(&self.url("postgres"), NoTls).await?;
        let driver = tokio::spawn(driver);
        let is_missing = client.query_opt(exists_query, &[&name]).await?.is_none();
        if is_missing {
            client.batch_execute(create).await?;
        }
        drop(client);
        driver.await??;
        Ok(is_missing)
    }

    /// Waits until the server has exited by itself. The error includes the end of its log.
    pub(super) async fn exited(&self) -> Error {
        self.exited.cancelled().await;
        self.failure(&format!("the PostgreSQL server in {} has exited", self.dir.display()))
    }

    /// Stops the server and waits for it to exit, for at most 30 s.
    pub fn stop(self) {
        drop(self);
    }

    /// Leaves the server running until the returned pipe is closed. A process that inherits the
    /// pipe keeps the server alive after this one has exited.
    pub fn detach(mut self) -> Option<ChildStdin> {
        let pipe = self.supervisor.stdin.take();
        std::mem::forget(self);
        pipe
    }

    async fn wait_until_ready(&self) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while let Err(error) = tokio_postgres::connect(&self.url("postgres"), NoTls).await {
            if Instant::now() > deadline || self.exited.is_cancelled() {
                return Err(self.failure(&format!("the PostgreSQL server did not start: {error}")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// An error with the end of the server's log. On a full disk, that log may lack the cause.
    fn failure(&self, what: &str) -> Error {
        let log = self.log_tail();
        if File::open(&self.dir).is_ok_and(|dir| is_disk_full(&dir)) {
            let dir = self.dir.display();
            return anyhow!("the disk that holds {dir} is full, so free some space; {what}\n{log}");
        }
        anyhow!("{what}\n{log}")
    }

    fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.dir.join("postgres.log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        drop(self.supervisor.stdin.take());
        let start = Instant::now();
        while matches!(self.supervisor.try_wait(), Ok(None)) {
            // Even SIGKILL does not end a process that waits for a dead disk.
            if start.elapsed() > STOP_STAGE_TIMEOUT * 3 {
                return tracing::error!("the PostgreSQL server has not stopped");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        if start.elapsed() > STOP_STAGE_TIMEOUT {
            tracing::warn!("PostgreSQL needed an immediate shutdown; no commit is lost");
        }
    }
}

fn initialise(installation: &Installation, directory: &Directory) -> Result<()> {
    let output = directory.script(installation, INIT_SCRIPT)?.arg(PRIVATE_OWNER).output();
    let output = output.context("cannot run initdb")?;
    if !output.status.success() {
        bail!("initdb failed: {}", String::from_utf8_lossy(&output.stdout).trim_end());
    }
    Ok(())
}

/// Stops an earlier server on the same data, which may still run after we were killed, and locks
/// the directory.
///
/// All processes of a server inherit the lock, so it is free exactly when the last one has exited.
/// `postmaster.pid` is not reliable, because after a reboot its PID may belong to any process.
async fn stop_leftover(installation: &Installation, directory: &Directory) -> Result<()> {
    if try_lock(&directory.handle)? {
        return Ok(());
    }
    // This fails if the server is already gone. Only the lock matters.
    directory.script(installation, STOP_SCRIPT)?.output().context("cannot run pg_ctl")?;
    let deadline = Instant::now() + START_TIMEOUT;
    while !try_lock(&directory.handle)? {
        if Instant::now() > deadline {
            bail!("an earlier PostgreSQL server is still running on the same data");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Takes an exclusive lock. `false`: another process holds it.
pub(super) fn try_lock(file: &File) -> io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// `CREATE` takes no parameters, so a name becomes part of the statement.
fn check_identifier(name: &str) -> Result<()> {
    if !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        bail!("the name {name:?} may contain only letters, digits and underscores");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_cannot_contain_sql() {
        assert!(check_identifier("approvals_2").is_ok());
        assert!(check_identifier("a SUPERUSER").is_err());
        assert!(check_identifier("a;b").is_err());
    }
}
