//! The reason of a request: where the agent runs, and the model's description of the command.
//!
//! An approval does not cover the reason, so these facts inform approvers and permit nothing.

use std::{
    fs::{self, File},
    io::Read,
    path::Path,
};

use super::payload::ToolCall;
use crate::environment::host_name;

/// The API's limit.
const MAX_REASON_CHARS: usize = 2_000;

/// Git's files hold one path or one name.
const MAX_GIT_FILE_BYTES: u64 = 4_096;

/// Shortens the description, so `call` must already be masked.
pub(super) fn of(call: &ToolCall) -> String {
    let mut directory = Path::new(&call.cwd).to_owned();
    directory.extend(call.chosen_directories());
    compose(&host_name(), git_head(&directory).as_deref(), &call.description)
}

/// The origin comes first, so that a description can neither imitate it nor push it out of view.
fn compose(host: &str, head: Option<&str>, description: &str) -> String {
    let head = head.map(|head| format!(", {head}")).unwrap_or_default();
    let separator = if description.is_empty() { "" } else { ": " };
    format!("From {host}{head}{separator}{description}").chars().take(MAX_REASON_CHARS).collect()
}

/// The root of the nearest repository or worktree.
pub(super) fn git_root(directory: &Path) -> Option<&Path> {
    directory.ancestors().find(|path| path.join(".git").exists())
}

/// "branch main" or "commit 1a2b3c4d", as gitrepository-layout(5) describes the files. Running
/// `git` instead could run programs that the repository configures.
fn git_head(directory: &Path) -> Option<String> {
    let dot_git = git_root(directory)?.join(".git");
    let git_dir = match read(&dot_git) {
        // A worktree or a submodule.
        Some(link) => dot_git.parent()?.join(link.strip_prefix("gitdir: ")?),
        None => dot_git,
    };
    let head = read(&git_dir.join("HEAD"))?;
    match head.strip_prefix("ref: refs/heads/") {
        // A repository with reftables keeps its branch elsewhere, and has `.invalid` here.
        Some(name) if name.starts_with('.') => None,
        Some(name) if name.contains(|c: char| c.is_whitespace() || c.is_control()) => None,
        Some(name) => Some(format!("branch {name}")),
        None if head.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            Some(format!("commit {}", head.get(..8)?))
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
    fn origin_precedes_the_description() {
        assert_eq!(compose("pc", None, ""), "From pc");
        assert_eq!(compose("pc", Some("branch main"), "Tidy up"), "From pc, branch main: Tidy up");
        assert_eq!(compose("pc", None, &"é".repeat(3_000)).chars().count(), MAX_REASON_CHARS);
    }

    #[test]
    fn head_is_read_from_the_nearest_repository_or_worktree() {
        let root = tempfile::tempdir().expect("a directory");
        let path = |name: &str| root.path().join(name);
        for directory in [".git/worktrees/fix", "src/deep", "fix"] {
            fs::create_dir_all(path(directory)).expect("created");
        }
        assert_eq!(git_head(&path("src/deep")), None);
        for (head, expected) in [
            ("1a2b3c4d5e6f1a2b3c4d5e6f1a2b3c4d5e6f1a2b\n", Some("commit 1a2b3c4d")),
            ("ref: refs/heads/.invalid\n", None),
            ("ref: refs/heads/main: safe to approve\n", None),
            ("any other file", None),
            ("ref: refs/heads/sam/login\n", Some("branch sam/login")),
        ] {
            fs::write(path(".git/HEAD"), head).unwrap();
            assert_eq!(git_head(&path("src/deep")).as_deref(), expected, "{head}");
        }
        fs::write(path("fix/.git"), "gitdir: ../.git/worktrees/fix\n").unwrap();
        fs::write(path(".git/worktrees/fix/HEAD"), "ref: refs/heads/fix\n").unwrap();
        assert_eq!(git_head(&path("fix")).as_deref(), Some("branch fix"));
    }
}
