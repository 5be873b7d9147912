//! Output on stdout: text for people, or protobuf JSON.

use std::io::{self, Write};

use anstyle::{AnsiColor, Style};
use approval_client::proto::{Approval, ApprovalState};
use approval_display::json;
use clap::ValueEnum;
use prost::{Message, Name};

use self::wrap::wrapped;

pub(super) mod context;
pub mod describe;
pub(super) mod groups;
pub(super) mod listing;
pub(super) mod page;
pub(super) mod rejected;
pub(super) mod table;
pub(super) mod times;
pub(super) mod wrap;

/// Labels and times. Styles appear only in a terminal and without NO_COLOR, since anstream removes
/// them elsewhere.
pub(super) const LABEL: Style = Style::new().dimmed();

/// Titles of operations.
pub(super) const TITLE: Style = Style::new().bold();

/// The output format.
#[derive(Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Output {
    /// Human-readable text.
    #[default]
    Text,
    /// The API's messages as protobuf JSON.
    Json,
}

impl Output {
    /// Prints a message as JSON or as text.
    pub(super) fn print<M: Message + Name>(
        self,
        message: &M,
        text: impl FnOnce() -> String,
    ) -> io::Result<()> {
        match self {
            Self::Text => paged(&text()),
            Self::Json => plain(&(json::pretty(message)? + "\n")),
        }
    }
}

/// Prints text for people.
pub fn paged(text: &str) -> io::Result<()> {
    page::print(text, io::stdout(), anstream::stdout().lock())
}

/// Prints machine-readable text.
pub(super) fn plain(text: &str) -> io::Result<()> {
    let mut stdout = anstream::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

/// Prints a line to stderr.
pub(super) fn print_stderr(line: &str) {
    // Ignore errors, because stderr may be closed.
    let _ = writeln!(io::stderr(), "{}", wrapped(line, io::stderr()));
}

/// Highlights open states, and the states in which somebody has stopped an operation.
pub(super) fn colour(approval: &Approval) -> Style {
    if approval.change_requested {
        AnsiColor::Yellow.on_default()
    } else {
        state_colour(approval.state())
    }
}

pub(super) fn state_colour(state: ApprovalState) -> Style {
    let colour = match state {
        ApprovalState::Pending => AnsiColor::Yellow,
        ApprovalState::Approved => AnsiColor::Green,
        ApprovalState::Denied | ApprovalState::Revoked => AnsiColor::Red,
        ApprovalState::Consumed => AnsiColor::Cyan,
        ApprovalState::Unspecified
        | ApprovalState::Expired
        | ApprovalState::Withdrawn
        | ApprovalState::Cancelled => {
            return Style::new().dimmed();
        }
    };
    colour.on_default()
}
