//! The command's standard input, which must hold nothing that approvers have not seen.
//!
//! CI systems give a step a closed pipe, a pipe that never closes, a terminal or the rest of a
//! script. Always reading would hang, and refusing every pipe would break most jobs. Silently
//! dropping the input would record false successes, because `psql` and most other programs exit
//! with 0 on empty input. So without `--stdin`, we inspect the input and consume none of it.

use std::{
    fs::File,
    io::{self, IsTerminal, Read, Seek},
    os::{
        fd::AsFd,
        unix::fs::{FileExt, FileTypeExt},
    },
    process::Stdio,
    time::Duration,
};

use approval_api::{digest::CONTEXT_BYTES, escape::quoted};
use nix::{
    fcntl::{FcntlArg, OFlag, fcntl},
    poll::{PollFd, PollFlags, PollTimeout, poll},
};
use rustix::io::ioctl_fionread;
use tokio::time::sleep;

use crate::{
    environment::is_ci,
    exit::{CommandFailure, Exit},
};

pub(super) const UNSEEN_INPUT_ADVICE: &str = "add </dev/null if it is not for the command, such as \
    the rest of a script or a loop. Otherwise pass --stdin, which reads all of it into the \
    request. It is then stored and shown, so pipe a secret inside the command: \
    bash -eo pipefail -c 'printenv PW | ...'";

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) enum Input {
    /// With `--stdin`: the text for the context, and a copy for the command. The copy is an unnamed
    /// file, because a pipe would deliver half a statement if this process were killed.
    Captured { text: String, copy: File },
    /// Our own standard input, which the command gets only if it is a terminal.
    Unread(File),
}

impl Input {
    /// Reads all of standard input. Fails on invalid UTF-8, or as soon as the input exceeds the
    /// context size limit.
    pub(super) fn capture() -> Result<Self, CommandFailure> {
        let mut bytes = Vec::new();
        standard_input()
            .and_then(|input| input.take(CONTEXT_BYTES as u64 + 1).read_to_end(&mut bytes))
            .map_err(|error| usage_error(&format!("cannot be read: {error}")))?;
        if bytes.len() > CONTEXT_BYTES {
            let advice = "split it, or let the command read a file and put its hash in --context";
            return Err(usage_error("is larger than 64 KiB").with_advice(advice));
        }
        let text = String::from_utf8(bytes)
            .map_err(|_| usage_error("is not UTF-8, so approvers cannot read it"))?;
        let copy = unnamed_file(&text).map_err(|error| {
            CommandFailure::from(error).about("cannot copy standard input to TMPDIR")
        })?;
        Ok(Self::Captured { text, copy })
    }

    /// Fails if bytes are waiting on standard input, unless it is a terminal.
    pub(super) fn expect_none() -> Result<Self, CommandFailure> {
        let input = standard_input()?;
        match State::of(&input)? {
            State::Terminal | State::Ended | State::Silent | State::Unreadable => {
                Ok(Self::Unread(input))
            }
            State::Waiting => {
                let failure = usage_error("has data that approvers would not see");
                Err(failure.with_advice(UNSEEN_INPUT_ADVICE))
            }
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Captured { text, .. } => Some(text),
            Self::Unread(_) => None,
        }
    }

    /// Whether bytes are waiting that the command did not get.
    pub(super) fn has_unread_data(&self) -> bool {
        match self {
            Self::Captured { .. } => false,
            Self::Unread(input) => matches!(State::of(input), Ok(State::Waiting)),
        }
    }

    /// Waits while the input is open and silent. Returns whether it then ended without any data.
    pub(super) async fn ends_empty(&self) -> bool {
        let Self::Unread(input) = self else { return true };
        loop {
            match State::of(input) {
                Ok(State::Silent) => sleep(POLL_INTERVAL).await,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(State::Ended) => return true,
                Ok(State::Waiting | State::Terminal | State::Unreadable) | Err(_) => return false,
            }
        }
    }

    /// The stream for a command that starts now. If it is a pipe, close it when
    /// [`Self::ends_empty`] returns, so that a reader waits as long as it would without `run`.
    pub(super) fn to_stdio(&self) -> io::Result<Stdio> {
        match self {
            Self::Captured { copy, .. } => Ok(copy.try_clone()?.into()),
            Self::Unread(input) => match State::of(input)? {
                State::Terminal => Ok(Stdio::inherit()),
                State::Ended => Ok(Stdio::null()),
                // As under `nohup`, a read fails and doesn't look like empty input.
                State::Unreadable => Ok(File::options().write(true).open("/dev/null")?.into()),
                State::Silent | State::Waiting => Ok(Stdio::piped()),
            },
        }
    }
}

/// A shell turns `<(...)` into a path such as `/dev/fd/63`, which is the same whatever the content.
pub(super) fn refuse_process_substitution(argv: &[String]) -> Result<(), CommandFailure> {
    let Some(argument) = argv.iter().find(|argument| ends_with_descriptor(argument)) else {
        return Ok(());
    };
    let why =
        format!("nothing was requested: approvers cannot see the data in {}", quoted(argument));
    let advice = "pass it with --stdin, or move <(...) into the command: bash -c '...'";
    Err(CommandFailure::new(Exit::Usage, why).with_advice(advice))
}

/// Whether an argument ends with the path of a file descriptor other than the standard three.
fn ends_with_descriptor(argument: &str) -> bool {
    let Some((directory, name)) = argument.rsplit_once('/') else { return false };
    (directory.ends_with("/dev/fd") || directory.ends_with("/proc/self/fd"))
        && name.parse::<u32>().is_ok_and(|descriptor| descriptor > 2)
}

enum State {
    Terminal,
    /// A read would return bytes.
    Waiting,
    Ended,
    /// An open pipe or socket without data.
    Silent,
    /// A read would fail, or block on a device.
    Unreadable,
}

impl State {
    fn of(mut input: &File) -> io::Result<Self> {
        if input.is_terminal() {
            return Ok(Self::Terminal);
        }
        if OFlag::from_bits_retain(fcntl(input, FcntlArg::F_GETFL)?).contains(OFlag::O_WRONLY) {
            return Ok(Self::Unreadable);
        }

        let file_type = input.metadata()?.file_type();
        let is_stream = file_type.is_fifo() || file_type.is_socket();
        // Poll before counting, or bytes that arrive in between would look like the end.
        if poll(&mut [PollFd::new(input.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO)? == 0 {
            return Ok(if is_stream { Self::Silent } else { Self::Unreadable });
        }
        if is_stream {
            return Ok(if ioctl_fionread(input)? == 0 { Self::Ended } else { Self::Waiting });
        }

        // Devices and the files in /proc have no size. `read_at` leaves the position unchanged.
        Ok(match input.stream_position().and_then(|position| input.read_at(&mut [0], position)) {
            Ok(0) => Self::Ended,
            Ok(_) => Self::Waiting,
            Err(_) => Self::Unreadable,
        })
    }
}

/// Unlike `io::stdin`, this has no buffer, and doesn't treat an unreadable stream as an empty one.
fn standard_input() -> io::Result<File> {
    // In CI, the command runs in the background, where reading the terminal would stop it.
    if is_ci() && io::stdin().is_terminal() {
        return File::open("/dev/null");
    }
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

fn unnamed_file(text: &str) -> io::Result<File> {
    let file = tempfile::tempfile()?;
    file.write_all_at(text.as_bytes(), 0)?;
    Ok(file)
}

fn usage_error(problem: &str) -> CommandFailure {
    CommandFailure::new(Exit::Usage, format!("nothing was requested: standard input {problem}"))
}
