//! `token new`: creates a token and prints it once.

use std::io::{self, IsTerminal};

use anyhow::{Result, anyhow, bail};
use approval_engine::auth::tokens;

pub(super) fn new(subject: &str, groups: &[String]) -> Result<()> {
    for name in [subject].into_iter().chain(groups.iter().map(String::as_str)) {
        if name.is_empty() {
            bail!("a name must not be empty");
        }
        if let Some(bare) = name.strip_prefix("tokens:") {
            bail!("{name:?}: omit \"tokens:\", as in {bare:?}");
        }
    }
    let token = tokens::new_token();
    let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
    let entry = tokens::entry(subject, &token, &groups).map_err(|why| anyhow!(why))?;
    if !io::stdout().is_terminal() {
        // `>> tokens.toml` and `| tee -a tokens.toml` must not write the token into the file of
        // hashes.
        eprintln!("{token}");
        print_line!("\n{}", entry.trim_end());
        return Ok(());
    }
    print_line!("{token}\n");
    print_line!(
        "# The token is not shown again. Add this entry, which contains no secret, to \
         tokens.toml:\n"
    );
    print_line!("{}", entry.trim_end());
    Ok(())
}
