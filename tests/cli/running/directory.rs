//! An approval covers the directory in which the command runs.

use std::{
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::Path,
};

use tempfile::TempDir;
use test_support::{fixture::Fixture, poll::eventually, program::run};
use tokio::process::Command;

use super::{GATED, WAITING, job, sent_context};

async fn git(directory: &Path, arguments: &[&str]) {
    let mut git = Command::new("git");
    git.env("GIT_CONFIG_GLOBAL", "/dev/null").current_dir(directory);
    git.args(["-c", "user.name=Sam", "-c", "user.email=sam@example.com"]).args(arguments);
    let ran = run(git).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

/// A repository in `runner-1`, and its worktree in `runner-2`.
async fn checkouts() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    git(dir.path(), &["init", "runner-1"]).await;
    git(dir.path(), &["-C", "runner-1", "commit", "--allow-empty", "-m", "Start"]).await;
    git(dir.path(), &["-C", "runner-1", "worktree", "add", "../runner-2"]).await;
    for path in ["runner-1/envs/staging", "runner-1/envs/production", "runner-2/envs/staging"] {
        fs::create_dir_all(dir.path().join(path)).unwrap();
    }
    dir
}

async fn exit_code_in(fixture: &Fixture, directory: &Path) -> Option<i32> {
    let mut command = job(fixture.server.address, GATED, &["true"]);
    command.current_dir(directory).env("PWD", directory);
    run(command).await.code
}

#[tokio::test]
#[ignore = "needs Git"]
async fn approval_covers_one_directory_in_any_checkout() {
    let fixture = Fixture::new().await;
    let dir = checkouts().await;
    assert_eq!(exit_code_in(&fixture, &dir.path().join("runner-1/envs/staging")).await, Some(3));
    fixture.alice.approve(&fixture.alice.newest().await.id).await;
    assert_eq!(exit_code_in(&fixture, &dir.path().join("runner-1/envs/production")).await, Some(3));
    assert_eq!(exit_code_in(&fixture, &dir.path().join("runner-2/envs/staging")).await, Some(0));
}

#[tokio::test]
#[ignore = "needs Git"]
async fn submodules_keep_their_paths_but_clones_and_worktrees_are_roots() {
    let fixture = Fixture::new().await;
    let dir = checkouts().await;
    let root = dir.path().join("runner-1");
    let url = root.to_str().unwrap();
    for (repository, path) in
        [(".", "infra/staging"), (".", "infra/production"), ("infra/staging", "zone #1")]
    {
        let add = ["-c", "protocol.file.allow=always", "submodule", "add", url, path];
        git(&root.join(repository), &add).await;
    }
    git(&root, &["clone", url, "infra/clone"]).await;
    git(&root, &["worktree", "add", "infra/worktree"]).await;

    for (directory, expected) in [
        ("infra/staging", "infra/staging"),
        ("infra/production", "infra/production"),
        ("infra/staging/zone #1", "infra/staging/zone #1"),
        ("infra/clone", "."),
        ("infra/worktree", "."),
    ] {
        assert_eq!(exit_code_in(&fixture, &root.join(directory)).await, Some(3));
        assert_eq!(sent_context(&fixture.alice.newest().await)["cwd"], expected);
    }
}

#[tokio::test]
#[ignore = "needs Git"]
async fn approvers_see_the_real_path() {
    let fixture = Fixture::new().await;
    let dir = checkouts().await;
    let outside = dir.path().canonicalize().unwrap();
    symlink("production", outside.join("runner-1/envs/test")).unwrap();
    symlink(&outside, outside.join("runner-1/outside")).unwrap();
    for (directory, expected) in [
        ("runner-1", "."),
        ("runner-1/envs/test", "envs/production"),
        ("runner-1/outside", outside.to_str().unwrap()),
    ] {
        assert_eq!(exit_code_in(&fixture, &outside.join(directory)).await, Some(3));
        assert_eq!(sent_context(&fixture.alice.newest().await)["cwd"], expected);
    }

    let not_utf8 = outside.join(OsStr::from_bytes(b"\xff"));
    fs::create_dir(&not_utf8).unwrap();
    assert_eq!(exit_code_in(&fixture, &not_utf8).await, Some(2));
}

#[tokio::test]
async fn renaming_the_directory_during_the_wait_prevents_the_start() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let staging = dir.path().join("staging");
    fs::create_dir(&staging).unwrap();
    let mut command = job(server.address, WAITING, &["echo", "ran"]);
    command.current_dir(&staging);
    let job = tokio::spawn(run(command));
    eventually("the request", async || !alice.listed().await.is_empty()).await;
    fs::rename(staging, dir.path().join("production")).unwrap();
    alice.approve(&alice.newest().await.id).await;

    let ran = job.await.unwrap();
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert_eq!(ran.out.as_str(), "", "{ran:?}");
    assert!(ran.err.contains("directory was moved"), "{ran:?}");
}
