//! A CI runner gives the job a terminal, and signals its whole process group.

use nix::sys::signal::Signal;
use test_support::{fixture::Fixture, program::Terminal};

use super::{IDLE, UNGATED, job_under};

fn start(fixture: &Fixture, ci: &str, script: &str) -> Terminal {
    let argv = ["sh", "-c", script];
    let mut command = job_under(&["setsid", "--ctty"], fixture.server.address, UNGATED, &argv);
    command.env("CI", ci);
    Terminal::start(command)
}

#[tokio::test]
async fn signal_to_the_jobs_group_arrives_once() {
    let fixture = Fixture::new().await;
    // The command plays the runner. It stops `run` meanwhile, so that two signals cannot merge.
    let script = format!(
        "trap 'echo directly' TERM
        kill -STOP $PPID
        kill -TERM -$PPID
        trap 'echo forwarded; exit' TERM
        kill -CONT $PPID
        {IDLE}"
    );

    let (code, screen) = start(&fixture, "true", &script).ends().await;
    assert_eq!(code, Some(9), "{screen}");
    assert!(screen.contains("forwarded") && !screen.contains("directly"), "{screen}");
}

#[tokio::test]
async fn terminal_becomes_dev_null_unless_ci_is_empty() {
    let fixture = Fixture::new().await;
    for (ci, expected) in [("true", "/dev/null"), ("", "/dev/pts/")] {
        let (code, screen) = start(&fixture, ci, "readlink /proc/self/fd/0").ends().await;
        assert!(code == Some(0) && screen.contains(expected), "{code:?}: {screen}");
    }
}

#[tokio::test]
async fn command_that_is_stopped_at_a_prompt_can_be_cancelled() {
    let fixture = Fixture::new().await;
    let script = "trap '' TTIN
        (while grep -q '^State:.[^T]' /proc/$$/status; do sleep 0.05; done; echo stopped) &
        trap - TTIN
        read answer </dev/tty";
    let mut job = start(&fixture, "true", script);
    job.shows("stopped").await;

    job.signal(Signal::SIGTERM);
    job.shows("(SIGTERM)").await;
    assert_eq!(job.ends().await.0, Some(9));
}
