//! The CLI commands, run as the real binaries against a real server.

use std::{
    fs::File,
    io::{Read, Write},
    net::SocketAddr,
    process::Stdio,
    time::Duration,
};

use approval_client::proto::{Approval, RequireApprovalRequest};
use nix::{
    pty::{Winsize, openpty},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    process::{Child, Command},
    sync::mpsc,
};

use crate::{
    clients::rust::Token,
    harness::{TestServer, request},
    program::approvalctl,
    server::program,
};

mod comparing;
mod config_option;
mod deciding;
pub mod dev;
mod exits;
pub mod export;
mod helping;
pub mod hook;
mod hook_branch;
mod hook_install;
mod hook_session;
mod identifying;
mod printing;
mod reaching;
mod reasons;
mod running;
mod signing_in;
pub mod stats;
mod status;
mod waiting;
mod watching;
mod workspaces;

/// A CLI user, interactive or scripted.
pub struct Person {
    server: SocketAddr,
    token: Token,
}

#[derive(Debug)]
pub struct CommandOutput {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl Person {
    /// One of the harness's subjects.
    pub fn of(subject: &str, server: SocketAddr) -> Self {
        Self { server, token: Token::of(subject) }
    }

    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = bare(arguments);
        command.arg("--server").arg(self.server.to_string());
        command.arg("--token-file").arg(self.token.path());
        command
    }

    /// Without a terminal.
    pub async fn runs(&self, arguments: &[&str]) -> CommandOutput {
        run(self.command(arguments)).await
    }

    /// On a terminal of its own.
    pub fn types(&self, arguments: &[&str]) -> Terminal {
        Terminal::start(self.command(arguments))
    }

    /// On a terminal with so many rows of 80 columns.
    pub fn types_within(&self, rows: u16, arguments: &[&str]) -> Terminal {
        let size = Winsize { ws_row: rows, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        Terminal::of_size(Some(&size), self.command(arguments))
    }
}

/// `approvalctl`, without the environment variables of this test run.
pub fn bare(arguments: &[&str]) -> Command {
    isolated(approvalctl(), arguments)
}

/// `approval-authority`, without the environment variables of this test run.
pub fn bare_server(arguments: &[&str]) -> Command {
    isolated(program(), arguments)
}

fn isolated(mut command: Command, arguments: &[&str]) -> Command {
    for name in ["NO_COLOR", "CLICOLOR", "CLICOLOR_FORCE", "CI", "DISPLAY", "WAYLAND_DISPLAY"] {
        command.env_remove(name);
    }
    for name in ["SERVER", "NAMESPACE", "TOKEN", "TOKEN_FILE", "CA"] {
        command.env_remove(format!("APPROVAL_AUTHORITY_{name}"));
    }
    // The developer may be logged in, and has a time zone.
    command.env("XDG_STATE_HOME", "/nowhere").env("TZ", "UTC").env("TERM", "xterm-256color");
    command.args(arguments);
    command
}

pub async fn run(command: Command) -> CommandOutput {
    run_with(command, Stdio::null()).await
}

async fn run_with(mut command: Command, input: impl Into<Stdio>) -> CommandOutput {
    let done = command.stdin(input).output().await.expect("the program");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    CommandOutput { code: done.status.code(), out: text(done.stdout), err: text(done.stderr) }
}

/// A pseudo-terminal with a command on it.
pub struct Terminal {
    child: Child,
    keyboard: File,
    shown: mpsc::UnboundedReceiver<Vec<u8>>,
    /// The output so far.
    pub screen: String,
}

impl Terminal {
    pub fn start(command: Command) -> Self {
        Self::of_size(None, command)
    }

    fn of_size(size: Option<&Winsize>, mut command: Command) -> Self {
        let terminal = openpty(size, None).expect("a terminal");
        let end = || Stdio::from(terminal.slave.try_clone().expect("a copy"));
        let child = command.stdin(end()).stdout(end()).stderr(end()).spawn().expect("the program");
        // The child must hold the only remaining handles to its end of the terminal.
        drop((command, terminal.slave));
        let keyboard = File::from(terminal.master);
        let mut screen = keyboard.try_clone().expect("a copy");
        let (sender, shown) = mpsc::unbounded_channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = screen.read(&mut buffer) {
                if sender.send(buffer[..count].to_vec()).is_err() {
                    return;
                }
            }
        });
        Self { child, keyboard, shown, screen: String::new() }
    }

    /// Waits for this text to appear after the previous match.
    pub async fn shows(&mut self, words: &str) {
        let from = self.screen.len();
        let mut bytes = Vec::new();
        while !self.screen[from..].contains(words) {
            let chunk = tokio::time::timeout(Duration::from_secs(30), self.shown.recv()).await;
            let chunk = chunk.ok().flatten();
            bytes.extend(chunk.unwrap_or_else(|| panic!("no {words:?} in {}", self.screen)));
            self.screen.truncate(from);
            self.screen.push_str(&String::from_utf8_lossy(&bytes));
        }
    }

    /// Signals only the program, not its process group.
    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().unwrap().cast_signed()), signal).unwrap();
    }

    pub fn types(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).expect("typed");
    }

    /// Waits for the exit. Returns the exit code and all output.
    pub async fn ends(mut self) -> (Option<i32>, String) {
        while let Some(chunk) = self.shown.recv().await {
            self.screen.push_str(&String::from_utf8_lossy(&chunk));
        }
        (self.child.wait().await.expect("ended").code(), self.screen)
    }
}

/// Requests the deletion of a workspace. Returns the pending approval.
pub async fn pending(server: &TestServer, workspace: &str) -> Approval {
    asked(server, request(workspace, "delete_workspace")).await
}

pub async fn asked(server: &TestServer, request: RequireApprovalRequest) -> Approval {
    let answer = server.caller("backend").await.ask(request).await.expect("an answer");
    answer.approval.expect("an approval")
}

/// The end of an id.
pub fn short(approval: &Approval) -> &str {
    &approval.id[28..]
}
