//! `run`.

use std::{
    ffi::OsStr,
    fs::{self, Permissions},
    net::SocketAddr,
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    time::Duration,
};

use approval_client::proto::{
    Approval, ApprovalState, DecideRequest, Decision, ListApprovalsRequest, OperationResult,
    context::context,
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use test_support::{
    fake::{Fake, LOST, approved_response},
    fixture::Fixture,
    program::{self, Person, Terminal, Token, bare, isolated, run},
    relay::Relay,
    server::policy_text,
};
use tokio::process::Command;

mod abandoned;
mod ci_terminal;
mod directory;
mod github;
mod input;

const GATED: &[&str] = &["w1", "delete_workspace"];
const WAITING: &[&str] = &["--wait", "30m", "w1", "delete_workspace"];
const UNGATED: &[&str] = &["w1", "list_secrets"];

/// The end of a script that waits for signals. It doesn't outlive a failed test.
const IDLE: &str = "ulimit -c 0; echo ready; while kill -0 $PPID; do sleep 0.05; done";

/// A launcher for a script on a terminal, which has another step after the job.
const SCRIPT: &[&str] = &["setsid", "--ctty", "bash", "-c", r#""$@"; echo next step"#, "script"];

fn job(server: SocketAddr, options: &[&str], argv: &[&str]) -> Command {
    job_under(&["setsid"], server, options, argv)
}

fn job_under(launcher: &[&str], server: SocketAddr, options: &[&str], argv: &[&str]) -> Command {
    launch(launcher, server, &[&["run"], options, &["--"], argv].concat())
}

/// The launcher separates the job from the developer's terminal. The process id stays the same.
fn launch(launcher: &[&str], server: SocketAddr, arguments: &[&str]) -> Command {
    let mut command = isolated(Command::new("env"), &["--default-signal"]);
    command.args(launcher).arg(program::ctl()).args(arguments);
    command.env("APPROVAL_AUTHORITY_SERVER", server.to_string());
    command.env("APPROVAL_AUTHORITY_TOKEN", "backend-token-for-tests").kill_on_drop(true);
    command.current_dir("/");
    command
}

fn sent_context(approval: &Approval) -> Value {
    context(approval.context.as_ref().unwrap()).unwrap().as_str().parse().unwrap()
}

/// Asserts a job's exit code, and that its command runs only with code 0. Returns its stderr.
async fn assert_exit(server: SocketAddr, options: &[&str], code: i32) -> String {
    let ran = run(job(server, options, &["echo", "ran"])).await;
    let out = if code == 0 { "ran\n" } else { "" };
    assert_eq!(ran.code, Some(code), "{options:?}: {ran:?}");
    assert_eq!(ran.out.as_str(), out, "{options:?}: {ran:?}");
    ran.err
}

#[tokio::test]
async fn approval_runs_the_exact_arguments_once() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let more = ["--context", r#"{"build":7}"#, "--reason", "unused", "--on-behalf-of", "sam"];
    let options = [GATED, &more[..]].concat();
    let argv = ["printf", "[%s]", "$HOME; *", "", "--help", "--", "TARGET=prod"];
    let check = async |argv: &[&str], code: i32, out: &str| {
        let ran = run(job(server.address, &options, argv)).await;
        assert_eq!(ran.code, Some(code), "{ran:?}");
        assert_eq!(ran.out.as_str(), out, "{ran:?}");
    };

    check(&argv, 3, "").await;
    let request = alice.newest().await;
    assert_eq!(sent_context(&request), json!({ "argv": argv, "build": 7, "cwd": "/" }));
    assert_eq!(request.reason.as_str(), "unused");
    assert_eq!(request.on_behalf_of.as_str(), "sam");

    alice.approve(&request.id).await;
    check(&argv[..3], 3, "").await;
    check(&argv, 0, "[$HOME; *][][--help][--][TARGET=prod]").await;
    assert_eq!(alice.get(&request.id).await.unwrap().result(), OperationResult::Succeeded);

    check(&argv, 3, "").await;
    alice.deny(&alice.newest().await.id).await;
    check(&argv, 5, "").await;
}

#[tokio::test]
async fn exit_code_and_result_say_how_the_command_ended() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let broken = dir.path().join("broken");
    fs::write(&broken, "#!/no/such/interpreter\n").unwrap();
    fs::set_permissions(&broken, Permissions::from_mode(0o755)).unwrap();
    for (argv, expected, result, message) in [
        (vec!["true"], 0, OperationResult::Succeeded, "exit code 0"),
        (vec!["sh", "-c", "exit 3"], 8, OperationResult::Failed, "exit code 3"),
        (vec!["sh", "-c", "kill -KILL $$"], 9, OperationResult::Unknown, "SIGKILL"),
        (vec!["sh", "-c", "exit 137"], 9, OperationResult::Unknown, "as after a signal"),
        (vec![broken.to_str().unwrap()], 1, OperationResult::Failed, "did not run"),
    ] {
        let mut job = Terminal::start(job(server.address, WAITING, &argv));
        job.shows("waiting: ").await;
        alice.approve(&alice.newest().await.id).await;
        let (code, screen) = job.ends().await;
        assert_eq!(code, Some(expected), "{screen}");
        assert_eq!(alice.newest().await.result(), result, "{screen}");
        assert_eq!(screen.contains(message), expected != 0, "{screen}");

        let approval = alice.get(&alice.newest().await.id).await.unwrap();
        let detail = approval.follow_up.unwrap().note;
        assert!(detail.contains(message), "{detail}");
    }
}

#[tokio::test]
async fn request_and_result_stay_in_the_namespace() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let in_acme = [GATED, &["--namespace", "acme"][..]].concat();

    let newest_in_acme = async || {
        let request = ListApprovalsRequest { namespace: "acme".to_owned(), ..Default::default() };
        alice.list(request).await.unwrap().approvals.remove(0)
    };

    assert_exit(server.address, &in_acme, 3).await;

    let decision = DecideRequest {
        namespace: "acme".to_owned(),
        approval_id: newest_in_acme().await.id,
        decision: Decision::Approve.into(),
        ..Default::default()
    };
    alice.approvals.clone().decide(decision).await.unwrap();

    assert_exit(server.address, GATED, 3).await;
    assert_exit(server.address, &in_acme, 0).await;
    assert_eq!(newest_in_acme().await.result(), OperationResult::Succeeded);
}

#[tokio::test]
async fn command_runs_without_approval_until_the_budget_is_used() {
    let action = r#"
        [[actions.restart.cases]]
        when = "workspace == 'w1'"
        allow = true
        budget = { name = "restarts", max_calls = 1, window = "24h" }"#;
    let policy = format!("{}{action}\n", policy_text());
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    let stderr = assert_exit(server.address, &["w1", "restart"], 0).await;
    assert_eq!(stderr, "allowed: no approval is required\n");
    assert_exit(server.address, &["w1", "restart"], 3).await;
}

#[tokio::test]
async fn stop_ends_the_wait_and_blocks_even_ungated_commands() {
    let Fixture { server, .. } = Fixture::new().await;
    let mut waiting = Terminal::start(job(server.address, WAITING, &["true"]));
    waiting.shows("waiting: ").await;
    let stopped = Person::of("alice", server.address).runs(&["stop", "--reason", "a drill"]).await;
    assert_eq!(stopped.code, Some(0), "{stopped:?}");
    let (code, screen) = waiting.ends().await;
    // The job may notice either the stop or the cancellation of its request first.
    assert!(matches!(code, Some(5 | 6)), "{code:?}: {screen}");
    for options in [WAITING, UNGATED] {
        let stderr = assert_exit(server.address, options, 5).await;
        assert!(stderr.contains("a drill"), "{stderr}");
    }
}

#[tokio::test]
async fn usage_errors_are_found_before_anybody_is_asked() {
    let fake = Fake::new(|asked| Ok(approved_response(asked))).await;
    let with_option = |option| job(fake.address, &[option, "w1", "delete_workspace"], &["echo"]);
    let with_program = |program| job(fake.address, GATED, &[program]);
    let mut not_utf8 = with_program("echo");
    not_utf8.arg(OsStr::from_bytes(b"\xff"));

    for (command, message) in [
        (with_program("no-such-program"), "missing or not executable"),
        (with_program("/etc/passwd"), "missing or not executable"),
        (with_program("/etc"), "missing or not executable"),
        (job(fake.address, GATED, &[]), "COMMAND"),
        (not_utf8, "UTF-8"),
        (with_option(r#"--context={"argv":null}"#), "cannot set"),
        (with_option(r#"--context={"cwd":"."}"#), "cannot set"),
        (with_option(r#"--context={"stdin":""}"#), "cannot set"),
        (with_option("--context=[]"), "object"),
        (with_option("--context=-"), "JSON"),
        (with_option("--idempotency-key=k"), "unexpected argument"),
        (with_option("--output=json"), "unexpected argument"),
        (with_option("--help"), "nothing was requested"),
    ] {
        let ran = run(command).await;
        assert_eq!(ran.code, Some(2), "{message}: {ran:?}");
        assert_eq!(ran.out.as_str(), "", "{message}: {ran:?}");
        assert!(ran.err.contains(message), "{message}: {ran:?}");
    }

    assert!(fake.keys().is_empty());
}

#[tokio::test]
async fn command_gets_the_streams_and_the_environment_but_not_the_token() {
    let Fixture { server, .. } = Fixture::new().await;
    let token = Token::of("backend");
    let script =
        "echo out; echo $0 $KEPT $APPROVAL_AUTHORITY_TOKEN $APPROVAL_AUTHORITY_TOKEN_FILE >&2";
    let mut command = job(server.address, UNGATED, &["sh", "-c", script]);
    command.env("KEPT", "kept").env("APPROVAL_AUTHORITY_TOKEN_FILE", token.path());
    let ran = run(command).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(ran.out.as_str(), "out\n", "{ran:?}");
    assert_eq!(ran.err, "allowed: no approval is required\nsh kept\n");
}

#[tokio::test]
#[ignore = "slow"]
async fn lost_answer_says_that_the_approval_may_be_used() {
    let fake = Fake::new(|_| Err(tonic::Status::unavailable(LOST))).await;
    let stderr = assert_exit(fake.address, GATED, 7).await;
    assert!(stderr.contains("did not run") && stderr.contains("may be used"), "{stderr}");
    assert!(!stderr.contains("--server"), "{stderr}");
}

#[tokio::test]
async fn permission_that_is_lost_in_a_failover_says_that_nothing_was_executed() {
    let Fixture { database, server, alice, .. } = Fixture::new().await;
    assert_exit(server.address, GATED, 3).await;
    let id = alice.approve(&alice.newest().await.id).await.id;
    let relay = Relay::new(server.address, Duration::ZERO).await;
    relay.pause(true);

    let (stderr, ()) = tokio::join!(assert_exit(relay.address, WAITING, 6), async {
        alice.until_state(&id, ApprovalState::Consumed).await;
        database.change_timeline().await;
        relay.cut();
        relay.pause(false);
    });

    assert!(stderr.contains("nothing was executed"), "{stderr}");
    assert!(!stderr.contains("has finished") && !stderr.contains("key"), "{stderr}");
}

#[tokio::test]
async fn failed_report_does_not_change_the_exit_code() {
    // The fake doesn't implement `ReportResult`.
    let fake = Fake::new(|asked| Ok(approved_response(asked))).await;
    for (program, code) in [("true", 0), ("false", 8)] {
        let ran = run(job(fake.address, GATED, &[program])).await;
        assert!(ran.code == Some(code) && ran.err.contains("cannot report"), "{ran:?}");
    }
}

#[tokio::test]
async fn signal_during_the_wait_leaves_the_request_open() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let mut job = Terminal::start(job(server.address, WAITING, &["true"]));
    job.shows("waiting: ").await;
    job.signal(Signal::SIGTERM);
    let (code, screen) = job.ends().await;
    assert!(code == Some(1) && screen.contains("did not run"), "{code:?}: {screen}");
    assert_eq!(alice.newest().await.state(), ApprovalState::Pending);
}

#[tokio::test]
async fn signals_are_forwarded_to_a_separate_process_group() {
    let Fixture { server, .. } = Fixture::new().await;
    let script = format!(
        r#"kill -0 -$$ || exit
        for name in HUP INT QUIT USR1 USR2; do trap "echo got SIG$name" $name; done; {IDLE}"#
    );
    let mut job = Terminal::start(job(server.address, UNGATED, &["sh", "-c", &script]));
    job.shows("ready").await;

    for signal in
        [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGUSR1, Signal::SIGUSR2]
    {
        job.signal(signal);
        job.shows(&format!("got {signal}")).await;
    }

    job.signal(Signal::SIGTERM);
    let (code, screen) = job.ends().await;
    assert!(code.is_none() && screen.contains("(SIGTERM)"), "{code:?}: {screen}");
}

#[tokio::test]
async fn command_reads_the_terminal_and_gets_ctrl_c_once() {
    let Fixture { server, .. } = Fixture::new().await;
    let script =
        format!("read line || exit; trap 'echo interrupted' INT; trap 'exit 0' TERM; {IDLE}");
    let command = job_under(&["setsid", "--ctty"], server.address, UNGATED, &["sh", "-c", &script]);
    let mut job = Terminal::start(command);
    job.types("yes\n");
    job.shows("ready").await;

    // Delays any copy of the signal, which could otherwise merge with the original.
    job.signal(Signal::SIGSTOP);
    job.types("\x03");
    job.shows("interrupted").await;
    job.signal(Signal::SIGCONT);

    job.signal(Signal::SIGTERM);
    let (code, screen) = job.ends().await;
    assert_eq!(code, None, "{screen}");
    assert_eq!(screen.matches("interrupted").count(), 1, "{screen}");
}

#[tokio::test]
async fn ctrl_c_ends_the_calling_script_however_the_command_exits() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    for trap in ["-", "exit 1", "exit 0"] {
        let argv = ["sh", "-c", &format!("trap '{trap}' INT; {IDLE}")];
        let mut job = Terminal::start(job_under(SCRIPT, server.address, WAITING, &argv));
        job.shows("waiting: ").await;
        alice.approve(&alice.newest().await.id).await;
        job.shows("ready\r\n").await;
        job.types("\x03");
        let (_, screen) = job.ends().await;
        assert!(!screen.contains("next step"), "{trap}: {screen}");
        assert_eq!(alice.newest().await.result(), OperationResult::Unknown, "{trap}: {screen}");
    }
}

#[tokio::test]
async fn cancelled_command_has_an_unknown_result_even_after_exit_code_0() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let script = format!("trap 'exit 0' HUP QUIT TERM USR1 USR2; {IDLE}");

    for (signal, expected, result) in [
        (Signal::SIGHUP, 9, OperationResult::Unknown),
        (Signal::SIGQUIT, 9, OperationResult::Unknown),
        (Signal::SIGTERM, 9, OperationResult::Unknown),
        (Signal::SIGUSR1, 0, OperationResult::Succeeded),
        (Signal::SIGUSR2, 0, OperationResult::Succeeded),
    ] {
        let mut job = Terminal::start(job(server.address, WAITING, &["sh", "-c", &script]));
        job.shows("waiting: ").await;
        alice.approve(&alice.newest().await.id).await;
        job.shows("ready\r\n").await;

        job.signal(signal);
        let (code, screen) = job.ends().await;
        assert_eq!(code, Some(expected), "{screen}");
        assert_eq!(alice.newest().await.result(), result, "{screen}");
    }
}

#[tokio::test]
async fn ctrl_c_during_the_wait_ends_the_calling_script() {
    let Fixture { server, .. } = Fixture::new().await;
    let mut job = Terminal::start(job_under(SCRIPT, server.address, WAITING, &["true"]));
    job.shows("waiting: ").await;
    job.types("\x03");
    let (_, screen) = job.ends().await;
    assert!(screen.contains("did not run") && !screen.contains("next step"), "{screen}");
}

#[tokio::test]
async fn nohup_also_protects_the_command() {
    let Fixture { server, .. } = Fixture::new().await;
    let argv = ["sh", "-c", "kill -HUP $PPID $$"];
    let ran = run(job_under(&["setsid", "nohup"], server.address, UNGATED, &argv)).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[tokio::test]
async fn help_states_the_limits_of_the_approval() {
    let help = run(bare(&["run", "--help"])).await.out;
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    for warning in [
        "pass secrets in the environment",
        "neither the environment nor any files",
        "stored and shown",
        "psql -v ON_ERROR_STOP=1",
    ] {
        assert!(help.contains(warning), "{help}");
    }
}
