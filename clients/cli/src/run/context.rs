//! The fields that `run` adds to the context, so that the approval covers them.

use std::env;

use serde_json::{Value, json};

use super::checkout;
use crate::exit::{CommandFailure, Exit};

/// `stdin` is reserved even without `--stdin`, or approvers could see input that the command
/// never gets.
const RESERVED_FIELDS: [&str; 3] = ["argv", "cwd", "stdin"];

/// Adds the command, its directory and its input to the value of `--context`.
pub(super) fn with_command(
    context: Option<Value>,
    argv: &[String],
    cwd: &str,
    stdin: Option<&str>,
) -> Result<Value, CommandFailure> {
    let Value::Object(mut fields) = context.unwrap_or_else(|| json!({})) else {
        return Err(CommandFailure::new(Exit::Usage, "--context must be a JSON object"));
    };
    if let Some(name) = RESERVED_FIELDS.into_iter().find(|name| fields.contains_key(*name)) {
        let why = format!("--context cannot set \"{name}\", which is reserved; rename the field");
        return Err(CommandFailure::new(Exit::Usage, why));
    }
    fields.insert("argv".to_owned(), json!(argv));
    fields.insert("cwd".to_owned(), json!(cwd));
    if let Some(text) = stdin {
        fields.insert("stdin".to_owned(), json!(text));
    }
    Ok(Value::Object(fields))
}

/// The real path, without symbolic links. In a Git checkout it is relative to the root, because the
/// root's path can contain a runner's id, and a rerun elsewhere must remain the same operation.
pub(super) fn working_directory() -> Result<String, CommandFailure> {
    let absolute = env::current_dir()
        .map_err(|error| CommandFailure::from(error).about("cannot find the working directory"))?;
    let root = checkout::root(&absolute)
        .map_err(|error| CommandFailure::from(error).about("cannot read .gitmodules"))?;

    let relative = root.and_then(|root| absolute.strip_prefix(root).ok());
    match relative.unwrap_or(&absolute).to_str() {
        Some("") => Ok(".".to_owned()),
        Some(path) => Ok(path.to_owned()),
        // A lossy conversion would give two directories the same name.
        None => Err(CommandFailure::new(Exit::Usage, "the working directory's path is not UTF-8")),
    }
}
