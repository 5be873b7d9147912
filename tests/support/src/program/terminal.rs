//! A pseudo-terminal.

use std::{
    fs::File,
    io::{Read, Write},
    process::Stdio,
    time::Duration,
};

use nix::{
    pty::{Winsize, openpty},
    sys::signal::Signal,
};
use tokio::{
    process::{Child, Command},
    sync::mpsc,
};

use crate::processes::send_signal;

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

    pub(super) fn of_size(size: Option<&Winsize>, mut command: Command) -> Self {
        let terminal = openpty(size, None).unwrap();
        let end = || Stdio::from(terminal.slave.try_clone().unwrap());
        let child = command.stdin(end()).stdout(end()).stderr(end()).spawn().unwrap();
        // The child must hold the only remaining handles to its end of the terminal.
        drop((command, terminal.slave));
        let keyboard = File::from(terminal.master);
        let mut screen = keyboard.try_clone().unwrap();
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
        send_signal(&self.child, signal);
    }

    pub fn types(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits for the exit. Returns the exit code and all output.
    pub async fn ends(mut self) -> (Option<i32>, String) {
        while let Some(chunk) = self.shown.recv().await {
            self.screen.push_str(&String::from_utf8_lossy(&chunk));
        }
        (self.child.wait().await.unwrap().code(), self.screen)
    }
}
