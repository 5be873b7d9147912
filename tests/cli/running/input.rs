//! The command reads no input that approvers have not seen, except from a terminal.

use std::{
    fs::File,
    io::{self, Seek, SeekFrom, Write},
    os::{
        fd::OwnedFd,
        unix::{fs::FileExt, net::UnixStream},
    },
    process::Stdio,
};

use approval_client::proto::OperationResult;
use test_support::{
    edit::{Edit, inline},
    fake::{Fake, approved_response},
    fixture::Fixture,
    poll::eventually,
    program::run_with,
    server::policy_text,
};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::{GATED, UNGATED, WAITING, job, job_under, sent_context};

const WITH_STDIN: &[&str] = &["--stdin", "w1", "delete_workspace"];

fn file(content: impl AsRef<[u8]>) -> File {
    let file = tempfile::tempfile().unwrap();
    file.write_all_at(content.as_ref(), 0).unwrap();
    file
}

/// The reader and the writer. The stream ends when the writer is dropped.
fn pipe(content: &str) -> (File, OwnedFd) {
    let (reader, mut writer) = io::pipe().unwrap();
    writer.write_all(content.as_bytes()).unwrap();
    (OwnedFd::from(reader).into(), writer.into())
}

/// Like [`pipe`]. Node.js gives its child processes sockets.
fn socket(content: &str) -> (File, OwnedFd) {
    let (reader, mut writer) = UnixStream::pair().unwrap();
    writer.write_all(content.as_bytes()).unwrap();
    (OwnedFd::from(reader).into(), writer.into())
}

fn closed((reader, _writer): (File, OwnedFd)) -> File {
    reader
}

/// Standard input as `nohup` leaves it.
fn unreadable() -> File {
    File::options().write(true).open("/dev/null").unwrap()
}

#[tokio::test]
async fn waiting_bytes_are_refused_and_stay_unread() {
    let fake = Fake::new(|asked| Ok(approved_response(asked))).await;
    let query = "SELECT 1";
    let (open_pipe, writer) = pipe(query);
    let inputs = [open_pipe, closed(pipe(query)), closed(socket(query)), file(query)];

    for input in inputs.iter().chain([&File::open("/dev/zero").unwrap()]) {
        let ran = run_with(job(fake.address, GATED, &["echo"]), input.try_clone().unwrap()).await;
        assert_eq!(ran.code, Some(2), "{input:?}: {ran:?}");
        assert_eq!(ran.out.as_str(), "", "{input:?}: {ran:?}");
        for advice in ["--stdin", "</dev/null", "stored and shown", "printenv"] {
            assert!(ran.err.contains(advice), "{ran:?}");
        }
        assert!(ran.err.find("</dev/null") < ran.err.find("--stdin"), "{ran:?}");
    }

    assert!(fake.keys().is_empty());
    drop(writer);
    for input in inputs {
        assert_eq!(io::read_to_string(input).unwrap(), query);
    }
}

#[tokio::test]
async fn process_substitution_is_refused() {
    let fake = Fake::new(|asked| Ok(approved_response(asked))).await;
    // The last is the form that Zsh passes.
    for argument in ["<(echo unseen)", "--file=<(echo unseen)", "/proc/self/fd/11"] {
        let script = format!(r#""$@" {argument}"#);
        let launcher = ["setsid", "bash", "-c", &script, "script"];
        let command = job_under(&launcher, fake.address, GATED, &["cat"]);
        let ran = run_with(command, Stdio::null()).await;
        assert_eq!(ran.code, Some(2), "{ran:?}");
        assert_eq!(ran.out.as_str(), "", "{ran:?}");
        assert!(ran.err.contains("--stdin"), "{ran:?}");
    }
    assert!(fake.keys().is_empty());
}

#[tokio::test]
async fn loop_keeps_its_remaining_lines() {
    let Fixture { server, .. } = Fixture::new().await;
    for (redirection, expected) in [("", "a 2\nb 2\nc 0\n"), ("</dev/null", "a 0\nb 0\nc 0\n")] {
        let script = format!(r#"while read name; do "$@" {redirection}; echo $name $?; done"#);
        let launcher = ["setsid", "bash", "-c", &script, "script"];
        for input in [closed(pipe("a\nb\nc\n")), file("a\nb\nc\n")] {
            let ran =
                run_with(job_under(&launcher, server.address, UNGATED, &["cat"]), input).await;
            assert_eq!(ran.out, expected, "{ran:?}");
        }
    }
}

#[tokio::test]
async fn ended_input_becomes_dev_null() {
    let Fixture { server, .. } = Fixture::new().await;
    let mut read_file = file("already read");
    read_file.seek(SeekFrom::End(0)).unwrap();
    // A file can grow, and opening /dev/stdin would read it from its start.
    let argv = ["sh", "-c", "cat && readlink /proc/self/fd/0"];
    for input in [closed(pipe("")), closed(socket("")), read_file] {
        let ran = run_with(job(server.address, UNGATED, &argv), input).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert_eq!(ran.out.as_str(), "/dev/null\n", "{ran:?}");
    }
}

#[tokio::test]
async fn silent_input_delays_only_a_command_that_reads_it() {
    let Fixture { server, .. } = Fixture::new().await;
    for (input, _writer) in [pipe(""), socket("")] {
        let command = job(server.address, UNGATED, &["true"]);
        assert_eq!(run_with(command, input.try_clone().unwrap()).await.code, Some(0));

        let ran = run_with(job(server.address, UNGATED, &["timeout", "0.3", "cat"]), input).await;
        assert!(ran.err.ends_with("exit code 124\n"), "{ran:?}");
    }
}

#[tokio::test]
async fn reader_of_a_slow_producer_succeeds_only_if_it_missed_nothing() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let argv = ["sh", "-c", "echo started; exec timeout 50 sh"];
    for ((reader, writer), sends_data, code, result) in [
        (pipe(""), true, 9, OperationResult::Unknown),
        (socket(""), true, 9, OperationResult::Unknown),
        (pipe(""), false, 0, OperationResult::Succeeded),
        (socket(""), false, 0, OperationResult::Succeeded),
    ] {
        let mut command = job(server.address, GATED, &argv);
        command.stdin(reader).stdout(Stdio::piped()).stderr(Stdio::null());
        assert_eq!(command.status().await.unwrap().code(), Some(3));
        alice.approve(&alice.newest().await.id).await;
        let mut child = command.spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some("started"));

        let mut producer = File::from(writer);
        if sends_data {
            producer.write_all(b"echo unseen\n").unwrap();
        } else {
            drop(producer);
        }

        assert_eq!(lines.next_line().await.unwrap(), None);
        assert_eq!(child.wait().await.unwrap().code(), Some(code));
        assert_eq!(alice.newest().await.result(), result);
    }
}

#[tokio::test]
async fn data_that_another_reader_takes_still_makes_the_result_unknown() {
    let Fixture { server, .. } = Fixture::new().await;
    let (reader, _writer) = pipe("");
    let script = "echo late >/proc/$PPID/fd/0; timeout 50 cat; read line </proc/$PPID/fd/0";
    let ran = run_with(job(server.address, UNGATED, &["sh", "-c", script]), reader).await;
    assert_eq!(ran.code, Some(9), "{ran:?}");
    assert_eq!(ran.out.as_str(), "", "{ran:?}");
}

#[tokio::test]
async fn unreadable_input_fails_only_a_command_that_reads_it() {
    let Fixture { server, .. } = Fixture::new().await;
    let (_reader, writer) = pipe("");
    for input in [unreadable(), File::from(writer)] {
        for (program, code) in [("true", 0), ("cat", 8)] {
            let command = job(server.address, UNGATED, &["timeout", "30", program]);
            let ran = run_with(command, input.try_clone().unwrap()).await;
            assert_eq!(ran.code, Some(code), "{input:?}: {ran:?}");
            assert_eq!(ran.err.ends_with("exit code 1\n"), code == 8, "{input:?}: {ran:?}");
        }
    }
}

#[tokio::test]
async fn bytes_that_arrive_after_the_start_make_the_result_unknown() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let (reader, _writer) = pipe("");
    // The command plays the slow producer, by writing to the pipe of `run`.
    let argv = ["sh", "-c", "echo late >/proc/$PPID/fd/0"];
    let job = tokio::spawn(run_with(job(server.address, WAITING, &argv), reader));
    eventually("the request", async || !alice.listed().await.is_empty()).await;
    alice.approve(&alice.newest().await.id).await;
    assert_ne!(job.await.unwrap().code, Some(0));
    assert_eq!(alice.newest().await.result(), OperationResult::Unknown);
}

#[tokio::test]
async fn bytes_that_arrive_during_the_wait_prevent_the_start() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let (reader, writer) = pipe("");
    let job = tokio::spawn(run_with(job(server.address, WAITING, &["sh"]), reader));
    eventually("the request", async || !alice.listed().await.is_empty()).await;
    File::from(writer).write_all(b"echo unseen\n").unwrap();
    alice.approve(&alice.newest().await.id).await;

    let ran = job.await.unwrap();
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert_eq!(ran.out.as_str(), "", "{ran:?}");
    assert!(ran.err.contains("did not run") && ran.err.contains("--stdin"), "{ran:?}");
    assert_eq!(alice.newest().await.result(), OperationResult::Failed);
}

#[tokio::test]
async fn approval_covers_the_exact_input() {
    let policy = policy_text().add_key("actions.migrate", inline("{ highlight = ['DROP'] }"));
    let Fixture { server, alice, .. } = Fixture::with_policy(&policy).await;
    let migrate = || job(server.address, &["--stdin", "w1", "migrate"], &["cat"]);
    let migration = "\u{feff}-- Zoë\0\r\nDROP TABLE old;\n\n";
    assert_eq!(run_with(migrate(), closed(pipe(migration))).await.code, Some(3));
    let request = alice.newest().await;
    assert_eq!(sent_context(&request)["stdin"], migration);
    assert_eq!(request.highlights().len(), 1);

    alice.approve(&request.id).await;
    assert_eq!(run_with(migrate(), file(migration.trim_end())).await.code, Some(3));
    assert_eq!(run_with(migrate(), Stdio::null()).await.code, Some(3));
    let ran = run_with(migrate(), file(migration)).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(ran.out.as_str(), migration, "{ran:?}");
}

#[tokio::test]
async fn command_gets_the_approved_bytes_of_a_file_that_has_changed() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let approved = "SELECT 1;\n".repeat(5_000);
    let input = file(&approved);
    let command = job(server.address, &[&["--stdin"], WAITING].concat(), &["cat", "/dev/stdin"]);
    let job = tokio::spawn(run_with(command, input.try_clone().unwrap()));
    eventually("the request", async || !alice.listed().await.is_empty()).await;
    input.write_all_at(b"SELECT 2", 0).unwrap();
    alice.approve(&alice.newest().await.id).await;
    assert_eq!(job.await.unwrap().out, approved);
}

#[tokio::test]
async fn input_that_approvers_cannot_read_is_refused() {
    let fake = Fake::new(|asked| Ok(approved_response(asked))).await;
    for (input, message) in [
        (file(b"\xff"), "not UTF-8"),
        (File::open("/dev/zero").unwrap(), "64 KiB"),
        // It is too large only as JSON.
        (file("\n".repeat(40_000)), "64 KiB"),
        (unreadable(), "cannot be read"),
    ] {
        let ran = run_with(job(fake.address, WITH_STDIN, &["echo"]), input).await;
        assert!(ran.code == Some(2) && ran.err.contains(message), "{message}: {ran:?}");
    }
    assert!(fake.keys().is_empty());
}
