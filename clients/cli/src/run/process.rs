//! Finds and runs the command, and forwards signals to it.
//!
//! A signal should arrive once, because OpenTofu aborts without cleaning up on a second interrupt.
//! Terminals and many CI runners signal a whole process group, so a command in our group would get
//! both the original and our copy. It therefore gets its own group, unless there is a terminal,
//! which only the foreground group can read. In that case, we don't forward the keyboard's signals.
//! In CI, we ignore the terminal, because runners such as Buildkite still signal the whole group.

use std::{
    collections::BTreeSet,
    fs::File,
    future::poll_fn,
    io,
    path::{Path, PathBuf},
    process::{self, ExitStatus},
    task::Poll,
    time::Duration,
};

use approval_api::escape::quoted;
use approval_client::proto::OperationResult;
use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::{AccessFlags, Pid, access, getpgrp, tcgetpgrp},
};
use signal_hook::low_level::emulate_default_handler;
use tokio::{
    process::{Child, Command},
    signal::unix::{self, SignalKind},
    task::yield_now,
    time::timeout,
};

use super::input::{Input, UNSEEN_INPUT_ADVICE};
use crate::{
    environment::{CREDENTIAL_VARIABLES, is_ci, is_ignored, search_path},
    exit::{CommandFailure, Exit},
};

const FORWARDED_SIGNALS: [Signal; 6] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
];

/// The signals that ask a command to stop before it has finished.
const CANCELLING_SIGNALS: [Signal; 4] =
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];

const LATE_INPUT: &str = "the command did not run: data arrived on standard input during the wait";

/// How the command ended. The messages go to the authority, and never contain its output.
pub(super) enum Ending {
    NotStarted(String),
    /// The command did not start, because data had arrived on standard input.
    LateInput,
    Succeeded,
    /// The command failed with this exit code.
    Failed(i32),
    Unknown(String),
}

impl Ending {
    fn of(status: ExitStatus, received: &BTreeSet<Signal>) -> Self {
        let Some(code) = status.code() else {
            return Self::Unknown(format!("the command was ended by {status}"));
        };
        // A command can catch the signal and exit half finished: OpenTofu with 1, and a script's
        // cleanup trap even with 0.
        match received.iter().find(|signal| code != 0 || CANCELLING_SIGNALS.contains(signal)) {
            Some(signal) => Self::Unknown(format!(
                "the command exited with code {code} after {signal}, so its result is unknown"
            )),
            None if code == 0 => Self::Succeeded,
            // A shell exits with 128 plus the number of the signal that ended its child.
            None if Signal::try_from(code - 128).is_ok() => Self::Unknown(format!(
                "the command exited with code {code}, as after a signal, so its result is unknown"
            )),
            None => Self::Failed(code),
        }
    }

    pub(super) fn interrupted(signal: Signal) -> Self {
        Self::NotStarted(format!("the command did not run: received {signal}"))
    }

    /// The result to report, with its evidence.
    pub(super) fn to_result(&self) -> (OperationResult, String) {
        match self {
            Self::NotStarted(why) => (OperationResult::Failed, why.clone()),
            Self::LateInput => (OperationResult::Failed, LATE_INPUT.to_owned()),
            Self::Succeeded => (OperationResult::Succeeded, "exit code 0".to_owned()),
            Self::Failed(code) => (OperationResult::Failed, format!("exit code {code}")),
            Self::Unknown(why) => (OperationResult::Unknown, why.clone()),
        }
    }

    /// The command's own code is never passed on, because it could imitate "held" or "try again".
    pub(super) fn into_exit(self) -> Result<(), CommandFailure> {
        match self {
            Self::NotStarted(why) => Err(CommandFailure::new(Exit::Failure, why)),
            Self::LateInput => {
                Err(CommandFailure::new(Exit::Failure, LATE_INPUT).with_advice(UNSEEN_INPUT_ADVICE))
            }
            Self::Succeeded => Ok(()),
            Self::Failed(code) => {
                let why = format!("the command failed with exit code {code}");
                Err(CommandFailure::new(Exit::CommandFailed, why))
            }
            Self::Unknown(why) => Err(CommandFailure::new(Exit::ResultUnknown, why)),
        }
    }
}

pub(super) struct Signals {
    listeners: Vec<(Signal, unix::Signal)>,
    received: BTreeSet<Signal>,
}

impl Signals {
    /// Starts to catch the forwarded signals, so that they no longer end this process.
    pub(super) fn listen() -> io::Result<Self> {
        let mut listeners = Vec::new();
        // A handler would undo `nohup`, also for the command.
        for signal in FORWARDED_SIGNALS.into_iter().filter(|signal| !is_ignored(*signal)) {
            listeners.push((signal, unix::signal(SignalKind::from_raw(signal as i32))?));
        }
        Ok(Self { listeners, received: BTreeSet::new() })
    }

    pub(super) async fn recv(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, listener) in &mut self.listeners {
                if listener.poll_recv(context).is_ready() {
                    self.received.insert(*signal);
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Ends this process by `SIGINT` if it has received one. After an ordinary exit, Bash assumes
    /// that we have handled Ctrl-C, and continues its script.
    pub(super) async fn end_if_interrupted(&mut self) {
        // A container's first process cannot end itself by a signal, and would abort instead.
        if self.received().await.contains(&Signal::SIGINT) && process::id() != 1 {
            // It fails only for an unknown signal.
            let _ = emulate_default_handler(Signal::SIGINT as i32);
        }
    }

    /// All signals so far, including those that [`Self::recv`] has not returned yet.
    async fn received(&mut self) -> &BTreeSet<Signal> {
        // The runtime notices signals only while this task is suspended.
        yield_now().await;
        while timeout(Duration::ZERO, self.recv()).await.is_ok() {}
        &self.received
    }
}

/// Builds the command without starting it. Fails if its program is missing or not executable.
pub(super) fn prepare(argv: &[String]) -> Result<Command, CommandFailure> {
    let [program, arguments @ ..] = argv else {
        return Err(CommandFailure::new(Exit::Usage, "COMMAND is missing"));
    };
    let Some(path) = find(program) else {
        let why =
            format!("{} is missing or not executable; nothing was requested", quoted(program));
        return Err(CommandFailure::new(Exit::Usage, why));
    };
    let mut command = Command::new(path);
    command.arg0(program).args(arguments);
    for variable in CREDENTIAL_VARIABLES {
        command.env_remove(variable);
    }
    Ok(command)
}

fn find(program: &str) -> Option<PathBuf> {
    if program.contains('/') {
        return is_executable(Path::new(program)).then(|| PathBuf::from(program));
    }
    // An unset `PATH` must not select a file in the working directory.
    let directories = search_path().into_iter().filter(|path| !path.as_os_str().is_empty());
    directories.map(|directory| directory.join(program)).find(|path| is_executable(path))
}

fn is_executable(path: &Path) -> bool {
    path.is_file() && access(path, AccessFlags::X_OK).is_ok()
}

/// Runs the command until it exits, unless a signal or unseen input has already arrived.
pub(super) async fn run(mut command: Command, input: Input, signals: &mut Signals) -> Ending {
    let terminal = if is_ci() { None } else { File::open("/dev/tty").ok() };
    if terminal.is_none() {
        command.process_group(0);
    }

    if let Some(&signal) = signals.received().await.first() {
        return Ending::interrupted(signal);
    }
    if input.has_unread_data() {
        return Ending::LateInput;
    }
    let mut child = match input.to_stdio().and_then(|stdin| command.stdin(stdin).spawn()) {
        Ok(child) => child,
        Err(error) => return Ending::NotStarted(format!("the command did not run: {error}")),
    };

    let mut empty_pipe = child.stdin.take();
    // Another reader could take the data before the command exits.
    let mut missed_input = false;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status,
            signal = signals.recv() => forward(signal, &child, terminal.as_ref()),
            is_empty = input.ends_empty(), if empty_pipe.is_some() => {
                missed_input = !is_empty;
                empty_pipe = None;
            }
        }
    };

    match status {
        Ok(status) => match Ending::of(status, signals.received().await) {
            Ending::Succeeded if missed_input || input.has_unread_data() => {
                let why = "data arrived on standard input, and the command did not get it";
                Ending::Unknown(why.to_owned())
            }
            ending => ending,
        },
        Err(error) => Ending::Unknown(format!("cannot wait for the command: {error}")),
    }
}

fn forward(signal: Signal, child: &Child, terminal: Option<&File>) {
    let Some(id) = child.id() else { return };
    let id = Pid::from_raw(id.cast_signed());
    let is_keyboard_signal = matches!(signal, Signal::SIGINT | Signal::SIGQUIT);
    // The command may have exited just now.
    let _ = match terminal {
        Some(terminal) if is_keyboard_signal && tcgetpgrp(terminal) == Ok(getpgrp()) => Ok(()),
        Some(_) => kill(id, signal),
        // A background group is stopped when it reads `/dev/tty`, and must continue to exit.
        None if CANCELLING_SIGNALS.contains(&signal) => {
            killpg(id, signal).and_then(|()| killpg(id, Signal::SIGCONT))
        }
        None => killpg(id, signal),
    };
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::raise;

    use super::*;

    #[tokio::test]
    async fn signal_just_after_the_permission_prevents_the_start() {
        // Only this signal, so that Ctrl-C still ends the other tests.
        let listener = unix::signal(SignalKind::user_defined1()).unwrap();
        let mut signals =
            Signals { listeners: vec![(Signal::SIGUSR1, listener)], received: BTreeSet::new() };
        raise(Signal::SIGUSR1).unwrap();
        let input = Input::Unread(File::open("/dev/null").unwrap());
        let ending = run(Command::new("true"), input, &mut signals).await;
        assert!(matches!(ending, Ending::NotStarted(why) if why.contains("SIGUSR1")));
    }
}
