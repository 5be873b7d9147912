//! Standard output. A command that cannot write it still finishes its work, and fails afterwards.

use std::{
    fmt::Arguments,
    io::{self, ErrorKind, Write},
    sync::OnceLock,
};

use anyhow::{Result, bail};

static FIRST_FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Prints to stdout. It is not a failure if the pipe is closed, as in `audit | true`.
pub(super) fn print(text: Arguments<'_>) {
    let mut stdout = io::stdout().lock();
    if let Err(error) = stdout.write_fmt(text).and_then(|()| stdout.flush())
        && error.kind() != ErrorKind::BrokenPipe
    {
        FIRST_FAILURE.get_or_init(|| error);
    }
}

/// Fails if any output was lost.
pub(super) fn check() -> Result<()> {
    match FIRST_FAILURE.get() {
        Some(error) => bail!("the command has finished, but its output was not written: {error}"),
        None => Ok(()),
    }
}
