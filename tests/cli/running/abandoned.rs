//! A job that is cancelled without a signal neither runs nor takes a rerun's approval.

use std::{
    net::{Shutdown, SocketAddr},
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::Stdio,
    time::Duration,
};

use approval_client::proto::ApprovalState;
use test_support::{
    fake::{Fake, approved_response},
    fixture::Fixture,
    program::{CommandOutput, run},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    time::timeout,
};

use super::launch;

const RUN: &[&str] = &["run", "--wait=5m", "w1", "delete_workspace", "--", "echo", "ran"];
const REQUIRE: &[&str] = &["require", "--wait=5m", "w1", "delete_workspace"];

/// A launcher that stays the job's parent.
const RUNNER: &[&str] = &["setsid", "sh", "-c", r#""$@"; exit"#, "runner"];

fn spawn(mut command: Command, stderr: impl Into<Stdio>) -> Child {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(stderr).spawn().unwrap()
}

async fn start_waiting(launcher: &[&str], server: SocketAddr, arguments: &[&str]) -> Child {
    let mut child = spawn(launch(launcher, server, arguments), Stdio::piped());
    let mut line = String::new();
    BufReader::new(child.stderr.as_mut().unwrap()).read_line(&mut line).await.unwrap();
    assert!(line.starts_with("waiting: "), "{line}");
    child
}

/// Waits for a child. Also waits for a job whose launcher was killed, because the job still holds
/// stdout.
async fn finish(child: Child) -> CommandOutput {
    let ended = timeout(Duration::from_secs(50), child.wait_with_output()).await;
    let output = ended.expect("the job ends").unwrap();
    CommandOutput {
        code: output.status.code(),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

#[tokio::test]
async fn job_of_a_killed_runner_leaves_the_approval_to_a_rerun() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    for arguments in [RUN, REQUIRE] {
        let mut runner = start_waiting(RUNNER, server.address, arguments).await;
        runner.kill().await.unwrap();
        alice.approve(&alice.newest().await.id).await;

        let ran = finish(runner).await;
        assert!(ran.out.is_empty() && ran.err.contains("parent process has exited"), "{ran:?}");
        assert_eq!(alice.newest().await.state(), ApprovalState::Approved);
        assert_eq!(run(launch(RUNNER, server.address, arguments)).await.code, Some(0));
    }
}

#[tokio::test]
async fn closed_stderr_ends_the_wait() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    for arguments in [RUN, REQUIRE] {
        let mut runner = start_waiting(RUNNER, server.address, arguments).await;
        runner.stderr = None;

        let ran = finish(runner).await;
        assert_eq!(ran.code, Some(1));
        assert_eq!(ran.out.as_str(), "");
        assert_eq!(alice.newest().await.state(), ApprovalState::Pending);
    }
}

#[tokio::test]
async fn job_under_nohup_outlives_its_runner() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let launcher = [RUNNER, &["nohup"]].concat();
    for (arguments, expected) in [(RUN, "ran\n"), (REQUIRE, "allowed: ")] {
        let mut runner = start_waiting(&launcher, server.address, arguments).await;
        runner.stderr = None;
        runner.kill().await.unwrap();
        alice.approve(&alice.newest().await.id).await;

        let ran = finish(runner).await;
        assert!(ran.out.starts_with(expected), "{ran:?}");
    }
}

#[tokio::test]
async fn cancellation_during_or_before_the_first_call_prevents_the_start() {
    for arguments in [RUN, REQUIRE] {
        let (log, stderr) = UnixStream::pair().unwrap();
        let fake = Fake::new(move |asked| {
            log.shutdown(Shutdown::Both).unwrap();
            Ok(approved_response(asked))
        })
        .await;

        for cancelled in ["during the call", "before the call"] {
            let stderr = OwnedFd::from(stderr.try_clone().unwrap());
            let ran = finish(spawn(launch(RUNNER, fake.address, arguments), stderr)).await;
            assert_eq!(ran.code, Some(1), "{arguments:?} {cancelled}");
            assert_eq!(ran.out.as_str(), "", "{arguments:?} {cancelled}");
            assert_eq!(fake.keys().len(), 1, "{arguments:?} {cancelled}");
        }
    }
}
