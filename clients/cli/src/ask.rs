//! Interactive prompts.

use std::io::{self, BufRead, IsTerminal, Write};

use nix::sys::termios::{FlushArg, LocalFlags, SetArg, tcflush, tcgetattr, tcsetattr};

use super::{
    exit::{CommandFailure, Exit},
    output::wrap::wrapped,
};

/// Whether there is a terminal to prompt on.
pub(super) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prompts, and returns the trimmed answer. Input typed before the prompt is discarded.
pub(super) fn ask(question: &str) -> io::Result<String> {
    tcflush(io::stdin(), FlushArg::TCIFLUSH).map_err(io::Error::from)?;
    let mut terminal = io::stderr().lock();
    write!(terminal, "{}", wrapped(question, io::stderr()))?;
    terminal.flush()?;
    let mut answer = String::new();
    if io::stdin().lock().read_line(&mut answer)? == 0 {
        writeln!(terminal)?;
    }
    Ok(answer.trim().to_owned())
}

/// Like [`ask`], but the terminal does not show the answer. Without one, reads a line from stdin.
pub(super) fn ask_secret(question: &str) -> io::Result<String> {
    if !io::stdin().is_terminal() {
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        return Ok(line.trim().to_owned());
    }
    let usual = tcgetattr(io::stdin())?;
    let mut silent = usual.clone();
    silent.local_flags.remove(LocalFlags::ECHO);
    silent.local_flags.insert(LocalFlags::ECHONL);
    tcsetattr(io::stdin(), SetArg::TCSANOW, &silent)?;
    let answer = ask(question);
    tcsetattr(io::stdin(), SetArg::TCSANOW, &usual)?;
    answer
}

pub(super) struct Reason(Option<String>);

impl Reason {
    /// Takes the reason from the command line. Without one, there must be a terminal to prompt on.
    pub(super) fn new(given: Option<String>) -> Result<Self, CommandFailure> {
        if given.is_none() && !is_interactive() {
            let why = "a reason is required, and there is no terminal to prompt in: add --reason";
            return Err(CommandFailure::new(Exit::Usage, why));
        }
        Ok(Self(given))
    }

    /// Returns the reason, prompting for it if the command line has none.
    pub(super) fn or_ask(&self, question: &str) -> Result<String, CommandFailure> {
        match &self.0 {
            Some(reason) => Ok(reason.clone()),
            None => match ask(question)?.as_str() {
                "" => {
                    let why = "nothing was changed, because you gave no reason";
                    Err(CommandFailure::new(Exit::Failure, why))
                }
                reason => Ok(reason.to_owned()),
            },
        }
    }
}
