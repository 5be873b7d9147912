//! `token new`: creates a token and prints it once.

use std::{
    io::{self, IsTerminal, Write},
    path::Path,
};

use anyhow::{Context, Result, anyhow, bail};
use approval_command::files::write_private;
use approval_engine::auth::tokens;

use super::edit::{append_to_stdout, stdout_appends_to_utf16};

pub(super) fn new(subject: &str, groups: &[String], token_file: Option<&Path>) -> Result<()> {
    for name in [subject].into_iter().chain(groups.iter().map(String::as_str)) {
        if name.is_empty() {
            bail!("a name must not be empty");
        }
        if let Some(bare) = name.strip_prefix("tokens:") {
            bail!("{name:?}: omit \"tokens:\", as in {bare:?}");
        }
    }

    if stdout_appends_to_utf16()? {
        bail!("cannot append the entry to a file in UTF-16; save the file as UTF-8 first");
    }

    let token = tokens::new_token();
    let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
    let entry = tokens::entry(subject, &token, &groups).map_err(|why| anyhow!(why))?;

    match token_file {
        Some(file) if file.exists() => {
            bail!("{} already exists; refusing to overwrite a token", file.display())
        }
        Some(file) => {
            write_private(file, &token)
                .with_context(|| format!("cannot write {}", file.display()))?;
        }
        None if io::stdout().is_terminal() => print_line!(
            "{token}\n\n# The token is not shown again. Add this entry, which contains no secret, \
             to tokens.toml:"
        ),
        // `>> tokens.toml` and `| tee -a tokens.toml` must not write the token into the file of
        // hashes.
        None => writeln!(io::stderr(), "{token}")?,
    }
    append_to_stdout(&format!("\n{}", entry.trim_end()))
}
