//! Reads the state of a Git repository from its files.

use std::{
    fs::{self, File},
    io::Read,
    path::Path,
};

use sha2::{Digest, Sha256};

use super::payload::ToolCall;
use crate::{
    environment::git_root,
    exit::{CommandFailure, Exit},
};

/// Git's files hold one path, one name, or a short list of tables.
const MAX_GIT_FILE_BYTES: u64 = 4_096;

/// The branch that is now checked out where a shell command starts. `None` outside a repository,
/// and for a line without the word `git`, whose approval should survive a checkout.
///
/// Fails if the branch cannot be read, because the approval would then work on any branch.
pub(super) fn starting_branch(call: &ToolCall) -> Result<Option<String>, CommandFailure> {
    let mut words =
        call.command.as_deref().unwrap_or_default().split(|c: char| !c.is_ascii_alphanumeric());
    if !words.any(|word| word.eq_ignore_ascii_case("git")) {
        return Ok(None);
    }
    let mut directory = Path::new(&call.cwd).to_owned();
    directory.extend(call.chosen_directories());
    // Git searches from the real directory, and a symbolic link can lead into another repository.
    let directory = directory.canonicalize().unwrap_or(directory);
    let Some(root) = git_root(&directory) else { return Ok(None) };
    let why = "cannot read the Git branch, because the nearest .git is no valid repository";
    head(root).map(Some).ok_or_else(|| CommandFailure::new(Exit::StateChanged, why))
}

/// "main" or "detached at 1a2b3c4d", as gitrepository-layout(5) describes the files. Running `git`
/// instead could run programs that the repository configures.
fn head(root: &Path) -> Option<String> {
    let dot_git = root.join(".git");
    let git_dir = match read(&dot_git) {
        // A worktree or a submodule.
        Some(link) => root.join(link.strip_prefix("gitdir: ")?),
        None => dot_git,
    };

    // Git skips an incomplete directory, and uses the repository above it.
    let common = git_dir.join(read(&git_dir.join("commondir")).unwrap_or_default());
    if !common.join("objects").is_dir() || !common.join("refs").is_dir() {
        return None;
    }

    let head = read(&git_dir.join("HEAD"))?;
    match head.strip_prefix("ref: refs/heads/") {
        // The branch is in a binary reftable, but every checkout changes the list of tables.
        Some(".invalid") => {
            let digest = Sha256::digest(read(&git_dir.join("reftable/tables.list"))?);
            Some(format!(
                "unknown branch (state {:016x})",
                u64::from_be_bytes(*digest.first_chunk()?)
            ))
        }
        Some(name) if name.contains(|c: char| c == ' ' || c.is_ascii_control()) => None,
        Some(name) => Some(name.to_owned()),
        None if head.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            Some(format!("detached at {}", head.get(..8)?))
        }
        None => None,
    }
}

/// Reads only a regular file, because a pipe would block the hook until the agent's timeout.
fn read(file: &Path) -> Option<String> {
    fs::metadata(file).ok().filter(fs::Metadata::is_file)?;
    let mut text = String::new();
    File::open(file).ok()?.take(MAX_GIT_FILE_BYTES).read_to_string(&mut text).ok()?;
    Some(text.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_is_read_from_a_repository_or_worktree() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for directory in [".git/objects", ".git/refs", ".git/worktrees/fix", "fix"] {
            fs::create_dir_all(path(directory)).unwrap();
        }
        assert_eq!(head(root.path()), None);
        for (content, expected) in [
            ("1a2b3c4d5e6f1a2b3c4d5e6f1a2b3c4d5e6f1a2b\n", Some("detached at 1a2b3c4d")),
            ("ref: refs/heads/.invalid\n", None),
            ("ref: refs/heads/main: safe to approve\n", None),
            ("any other file", None),
            ("ref: refs/heads/sam/login\n", Some("sam/login")),
        ] {
            fs::write(path(".git/HEAD"), content).unwrap();
            assert_eq!(head(root.path()).as_deref(), expected, "{content}");
        }
        fs::write(path("fix/.git"), "gitdir: ../.git/worktrees/fix\n").unwrap();
        fs::write(path(".git/worktrees/fix/HEAD"), "ref: refs/heads/fix\n").unwrap();
        assert_eq!(head(&path("fix")), None, "it has no objects");
        fs::write(path(".git/worktrees/fix/commondir"), "../..\n").unwrap();
        assert_eq!(head(&path("fix")).as_deref(), Some("fix"));

        fs::create_dir(path(".git/reftable")).unwrap();
        fs::write(path(".git/HEAD"), "ref: refs/heads/.invalid\n").unwrap();
        let [before, after] = ["1.ref\n", "1.ref\n2.ref\n"].map(|tables| {
            fs::write(path(".git/reftable/tables.list"), tables).unwrap();
            head(root.path()).unwrap()
        });
        assert_ne!(before, after);
    }
}
