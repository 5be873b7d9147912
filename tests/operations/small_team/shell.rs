//! A shell into which a test pastes commands, as a reader does. Background jobs keep running.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use test_support::poll::Wait;
use tokio::{
    io::AsyncWriteExt,
    process::{Child, Command},
};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The shell and its jobs are killed when this is dropped.
pub struct Shell {
    child: Child,
    group: Pid,
    screen: PathBuf,
}

impl Shell {
    /// Starts in a home directory, with only the given variables. Exits at the first failure.
    pub fn start(home: &Path, variables: &[(&str, &str)]) -> Self {
        let screen = home.join("screen");
        let file = File::options().append(true).create(true).open(&screen).unwrap();
        let mut bash = Command::new("bash");
        bash.arg("-e").env_clear().envs(variables.iter().copied()).env("HOME", home);
        bash.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file);
        let child = bash.current_dir(home).process_group(0).spawn().unwrap();
        let group = Pid::from_raw(child.id().unwrap().cast_signed());
        Self { child, group, screen }
    }

    /// Runs commands, and returns what the shell and its jobs have printed meanwhile.
    pub async fn run(&mut self, commands: &str) -> String {
        let start = self.screen().len();
        let prompt = format!("[prompt {start}]");
        let input = format!("{{\n{commands}\n}} </dev/null\necho '{prompt}'\n");
        self.child.stdin.as_mut().unwrap().write_all(input.as_bytes()).await.unwrap();
        let deadline = Instant::now() + TIMEOUT;
        let wait = Wait::until("the shell prompts again");
        loop {
            let screen = self.screen();
            if let Some((printed, _)) = screen[start..].split_once(&prompt) {
                return printed.to_owned();
            }
            let is_running = self.child.try_wait().unwrap().is_none();
            assert!(is_running && Instant::now() < deadline, "{commands}\n{}", self.screen());
            wait.pause().await;
        }
    }

    fn screen(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.screen).unwrap()).into_owned()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = killpg(self.group, Signal::SIGKILL);
    }
}
