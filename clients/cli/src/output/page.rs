//! Prints long output one screen at a time, so that nothing scrolls away unread.

use std::{
    io::{self, IsTerminal, Write},
    os::fd::AsFd,
};

use terminal_size::{Height, terminal_size_of};

use super::wrap::wrapped;

/// Moves the cursor up and clears the line, to remove the prompt.
const ERASE_PROMPT: &str = "\u{1b}[1A\u{1b}[2K";

/// Prints wrapped text. In a terminal, it pauses after each screen.
pub(crate) fn print(text: &str, stream: impl AsFd, mut out: impl Write) -> io::Result<()> {
    let text = wrapped(text, &stream);
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let rows = match terminal_size_of(&stream) {
        // One row is for the prompt.
        Some((_, Height(rows))) if io::stdin().is_terminal() => usize::from(rows).max(2) - 1,
        _ => usize::MAX,
    };

    let mut left = lines.len();
    for screen in lines.chunks(rows) {
        out.write_all(screen.concat().as_bytes())?;
        left -= screen.len();
        if left == 0 {
            break;
        }

        write!(out, "-- {left} more lines: Enter shows them, q skips them -- ")?;
        out.flush()?;
        let mut answer = String::new();
        let is_end = io::stdin().read_line(&mut answer)? == 0;
        // Enter has moved the cursor down. The end of the input does not.
        write!(out, "{}{ERASE_PROMPT}", if is_end { "\n" } else { "" })?;
        if is_end || answer.trim().eq_ignore_ascii_case("q") {
            writeln!(out, "-- {left} lines skipped --")?;
            break;
        }
    }
    out.flush()
}
