//! The directory of a server, and the user who runs PostgreSQL's binaries in it.

use std::{
    fs::{self, File, OpenOptions},
    os::unix::{
        fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};
use nix::{
    libc::O_NOFOLLOW,
    unistd::{Uid, User, geteuid},
};

use super::installation::Installation;
use crate::postgres::libpq_variables;

/// The longest path of a socket: `sun_path` in `sockaddr_un`, without the final zero.
const MAX_SOCKET_PATH_BYTES: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

/// The longest path of a server's directory.
const MAX_DIR_PATH_BYTES: usize = MAX_SOCKET_PATH_BYTES - "/socket/.s.PGSQL.5432".len();

/// Under root, PostgreSQL runs as this user if it exists. Every process of the server's user can
/// connect as the superuser.
const DEDICATED_USER: &str = "approval-authority";

/// Unrelated services run as this user, so it never gets a new database.
const SHARED_USER: &str = "nobody";

/// Starts every script. The open directory arrives as stderr, because `Command` passes on only the
/// three standard descriptors.
const SCRIPT_PRELUDE: &str = r#"
exec 9<&2 2>&1
umask 077
bin=$1 dir=$2
shift 2
"#;

/// The directory addressed through its file descriptor. This path needs no access to the
/// directories above it, such as root's home.
const DESCRIPTOR_PATH: &str = "/proc/self/fd/9";

/// The directory of a server. Only the server's user can enter it.
///
/// If that user is not ours, only its processes write to the files in the directory, because as
/// root we would follow any symbolic link there.
pub(super) struct Directory {
    /// Every script inherits it, and so does every process of PostgreSQL.
    pub(super) handle: File,
    /// The path that the server's user can follow.
    reachable_path: PathBuf,
    /// `None`: our own user.
    owner: Option<User>,
}

impl Directory {
    /// Opens the directory, and creates it if it is missing.
    pub(super) fn open(path: &Path) -> Result<Self> {
        check_path(path)?;
        let owner = owner(path)?;
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .with_context(|| format!("cannot create {}", path.display()))?;
        // With a symbolic link, the owner of the installation could make root change the owner of
        // any directory.
        let flags = if owner.is_some() { O_NOFOLLOW } else { 0 };
        let handle = OpenOptions::new().read(true).custom_flags(flags).open(path);
        let handle = handle.with_context(|| {
            format!("cannot open {}; for root, it must not be a symbolic link", path.display())
        })?;
        check_content(path)?;
        handle
            .set_permissions(fs::Permissions::from_mode(0o700))
            .with_context(|| format!("{} belongs to another user", path.display()))?;
        let mut reachable_path = path.to_owned();
        if let Some(user) = &owner {
            fchown(&handle, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?;
            if !path.ancestors().skip(1).all(|ancestor| can_enter(user, ancestor)) {
                reachable_path = PathBuf::from(DESCRIPTOR_PATH);
            }
        }
        Ok(Self { handle, reachable_path, owner })
    }

    /// A shell script that runs as the server's user. It has the directory of the binaries in
    /// `$bin` and this one in `$dir`. Its errors go to stdout.
    pub(super) fn script(&self, installation: &Installation, script: &str) -> Result<Command> {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{SCRIPT_PRELUDE}{script}"), "sh"]);
        command.arg(installation.bin()).arg(&self.reachable_path).stderr(self.handle.try_clone()?);
        // The user may not be able to enter our working directory.
        command.current_dir("/");
        // With PGPORT, the server would use a different socket. With NOTIFY_SOCKET, it would tell
        // systemd that the service is ready.
        for name in libpq_variables().chain(["NOTIFY_SOCKET".into()]) {
            command.env_remove(name);
        }
        if let Some(user) = &self.owner {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        Ok(command)
    }
}

/// Refuses a path that PostgreSQL or its clients could not use for the socket.
///
/// # Errors
///
/// If the path is relative or too long, or has quotes, backslashes or commas.
pub fn check_path(path: &Path) -> Result<()> {
    let is_usable = path.to_str().is_some_and(|text| {
        text.len() <= MAX_DIR_PATH_BYTES && !text.contains(['\'', '"', '\\', ',', '\n'])
    });
    if !path.is_absolute() || !is_usable {
        bail!(
            "{} cannot hold PostgreSQL's socket: it must be an absolute path of at most \
             {MAX_DIR_PATH_BYTES} bytes, without quotes, backslashes or commas",
            path.display()
        );
    }
    Ok(())
}

/// Refuses a directory that contains unrelated files, because it would be made private and
/// transferred to the server's user.
fn check_content(path: &Path) -> Result<()> {
    let is_empty = fs::read_dir(path)?.flatten().all(|entry| entry.file_name() == "lost+found");
    let own_files = ["setup.lock", "data.new", "data/PG_VERSION"];
    if !is_empty && !own_files.iter().any(|file| path.join(file).exists()) {
        bail!("{} contains other files; PostgreSQL needs its own directory", path.display());
    }
    Ok(())
}

/// The user for the server, which refuses to run as root. `None` unless we are root.
fn owner(path: &Path) -> Result<Option<User>> {
    if !geteuid().is_root() {
        return Ok(None);
    }

    let mut candidates = Vec::new();
    for dir in path.ancestors().take(2).filter_map(|dir| fs::metadata(dir).ok()) {
        candidates.extend(User::from_uid(Uid::from_raw(dir.uid()))?);
    }
    for name in [DEDICATED_USER, "postgres"] {
        candidates.extend(User::from_name(name)?);
    }
    choose_owner(candidates, path).map(Some)
}

/// The first suitable user. Existing data keeps its owner, who is the first candidate.
fn choose_owner(candidates: Vec<User>, path: &Path) -> Result<User> {
    let has_data = path.join("data/PG_VERSION").exists();
    for user in candidates.into_iter().filter(|user| !user.uid.is_root()) {
        if user.name != SHARED_USER {
            return Ok(user);
        }
        if has_data {
            tracing::warn!(
                "PostgreSQL runs as {SHARED_USER}, so every process of that user can approve; \
                 create the user {DEDICATED_USER}, and give it the database with `chown -R`"
            );
            return Ok(user);
        }
    }
    bail!(
        "PostgreSQL does not run as root, and needs its own user, because every process of that \
         user can approve. Create one with: useradd --system --no-create-home {DEDICATED_USER}"
    )
}

fn can_enter(user: &User, dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|dir| dir.mode() & 0o001 != 0 || dir.uid() == user.uid.as_raw())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(names: &[&str]) -> Vec<User> {
        let root = User::from_uid(Uid::from_raw(0)).unwrap().unwrap();
        let user = |name: &&str| match *name {
            "root" => root.clone(),
            name => User { name: name.to_owned(), uid: Uid::from_raw(1000), ..root.clone() },
        };
        names.iter().map(user).collect()
    }

    #[test]
    fn new_database_never_belongs_to_nobody() {
        let dir = tempfile::tempdir().unwrap();

        for names in [&["root"][..], &["nobody", "root"]] {
            let error = choose_owner(users(names), dir.path()).unwrap_err().to_string();
            assert!(error.ends_with("useradd --system --no-create-home approval-authority"));
        }
        let owner = choose_owner(users(&["nobody", "postgres"]), dir.path()).unwrap();
        assert_eq!(owner.name, "postgres");
    }

    #[test]
    fn existing_database_keeps_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("data")).unwrap();
        fs::write(dir.path().join("data/PG_VERSION"), "15\n").unwrap();

        let owner = choose_owner(users(&["nobody", "postgres"]), dir.path()).unwrap();

        assert_eq!(owner.name, "nobody");
    }
}
