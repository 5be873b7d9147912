//! Runs `approvalctl` against a benchmark's server.

use std::{fs::File, io, process::Stdio};

use nix::pty::openpty;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    task::spawn_blocking,
};

use crate::bench::{Bench, approvalctl};

/// Further options can follow.
pub fn command(bench: &Bench, subject: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(approvalctl(&bench.program));
    command.args(arguments).kill_on_drop(true);
    command.env("APPROVAL_AUTHORITY_SERVER", &bench.servers[0].address);
    command.env("APPROVAL_AUTHORITY_TOKEN", format!("{subject}-token-for-benches"));
    command
}

/// Starts `approvalctl proxy` in front of a backend, and returns the proxy's URL too.
pub async fn start_proxy(bench: &Bench, backend_url: &str) -> (Child, String) {
    let arguments = ["proxy", "--backend", "api", "--user", "agent", "--listen", "127.0.0.1:0"];
    let mut command = command(bench, "backend", &arguments);
    command.args(["--to", backend_url]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();

    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let line = lines.next_line().await.unwrap().unwrap();
    (child, format!("http://{}", line.strip_prefix("listening on ").unwrap()))
}

/// The output of an approver's command, which must succeed.
pub async fn run(bench: &Bench, arguments: &[&str]) -> String {
    let output = command(bench, "alice", arguments).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The same in a terminal of unknown height, so that it never waits for a key.
pub async fn run_in_terminal(bench: &Bench, arguments: &[&str]) {
    let terminal = openpty(None, None).unwrap();
    let mut command = command(bench, "alice", arguments);
    let mut child = command.stdout(terminal.slave).stderr(Stdio::null()).spawn().unwrap();
    // Reading ends with an error once no handle to the child's end is left.
    drop(command);

    let mut screen = File::from(terminal.master);
    let _ = spawn_blocking(move || io::copy(&mut screen, &mut io::sink())).await.unwrap();
    assert!(child.wait().await.unwrap().success());
}
