//! Reads the file that `shell_rules` names.

use std::{error::Error, sync::Arc};

use approval_api::{digest::sha256_hex, text_file};
use approval_shell::RuleSet;
use toml::Spanned;

use super::ReadFile;
use crate::parse::document::FileErrors;

/// The rules, and the SHA-256 of their file.
pub(super) fn load(
    path: &Spanned<String>,
    read: ReadFile<'_>,
    errors: &mut FileErrors<'_>,
) -> Option<(Arc<RuleSet>, String)> {
    match read_rules(path.get_ref(), read) {
        Ok(loaded) => Some(loaded),
        Err(why) => {
            errors.add(&path.span(), format!("cannot use the file in shell_rules: {why}"));
            None
        }
    }
}

fn read_rules(path: &str, read: ReadFile<'_>) -> Result<(Arc<RuleSet>, String), Box<dyn Error>> {
    let text = text_file::decode(&read(path)?)?.into_owned();
    let rules = RuleSet::parse(&text)?;
    rules.check_examples()?;
    Ok((Arc::new(rules), sha256_hex(text)))
}
