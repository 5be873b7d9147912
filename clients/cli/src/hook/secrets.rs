//! Masks the secrets of a call before it leaves this machine.

use std::{
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use approval_shell::{Masked, escape_placeholders};
use aws_lc_rs::{hmac, rand};
use uuid::Uuid;

use super::payload::ToolCall;
use crate::exit::{CommandFailure, Exit};

/// The file with the key for placeholders. Without a key, whoever reads a placeholder could test
/// guesses of the secret.
const KEY_FILE: &str = "masking-key";
const KEY_BYTES: usize = 32;

/// The call as approvers see it. Only its command, its description and its input change.
///
/// The key in `state_dir` is read, or created, only if there is a secret. If that fails, so does
/// the call: without a stored key, a repeated call would never find its approval.
pub(super) fn mask(call: &ToolCall, state_dir: Option<&Path>) -> Result<ToolCall, CommandFailure> {
    let mut key = None;
    let mut keyed_hash = |secret: &[u8]| {
        let mut hash = [0; 32];
        if let Ok(key) = key.get_or_insert_with(|| load_key(state_dir)) {
            hash.copy_from_slice(hmac::sign(key, secret).as_ref());
        }
        hash
    };

    let mut masked = call.clone();
    approval_shell::mask_arguments(&mut masked.input, &mut keyed_hash);
    if let Some(command) = &call.command {
        // In PowerShell, what bash takes for a literal could be code.
        let bash = if call.is_powershell() { "" } else { command };
        let Masked { line, description } =
            approval_shell::mask(bash, &call.description, keyed_hash);
        masked.description = description;
        masked.command =
            Some(if call.is_powershell() { escape_placeholders(command) } else { line });
    }

    key.transpose()?;
    Ok(masked)
}

/// Whether masking may have changed a text, so that it is not what the model wrote.
pub(super) fn has_placeholder(text: &str) -> bool {
    escape_placeholders(text) != text
}

fn load_key(state_dir: Option<&Path>) -> Result<hmac::Key, CommandFailure> {
    let directory = state_dir.ok_or_else(|| cannot_mask("HOME is not set".to_owned()))?;
    let file = directory.join(KEY_FILE);
    let read = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create_key(directory, &file).and_then(|()| fs::read(&file))
        }
        read => read,
    };
    match read {
        Ok(key) if key.len() == KEY_BYTES => Ok(hmac::Key::new(hmac::HMAC_SHA256, &key)),
        Ok(_) => {
            Err(cannot_mask(format!("{} is damaged; delete it to get a new key", file.display())))
        }
        Err(error) => Err(cannot_mask(format!("{}: {error}", file.display()))),
    }
}

fn cannot_mask(why: String) -> CommandFailure {
    CommandFailure::new(Exit::Failure, format!("cannot mask the command's secrets: {why}"))
}

/// Hooks run concurrently. A link appears complete and replaces nothing, so all get the same key.
fn create_key(directory: &Path, file: &Path) -> io::Result<()> {
    let mut key = [0; KEY_BYTES];
    rand::fill(&mut key).map_err(|_| io::Error::other("the system has no random numbers"))?;
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let temporary = file.with_extension(Uuid::new_v4().to_string());
    let mut new = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = new.write_all(&key).and_then(|()| new.sync_all());
    let linked = written.and_then(|()| fs::hard_link(&temporary, file));
    let _ = fs::remove_file(&temporary);
    match linked {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        linked => linked,
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::PermissionsExt, thread};

    use serde_json::json;

    use super::*;

    const SECRET: &str = "DB_PASSWORD=hunter22 terraform apply";

    fn sent(command: &str, state_dir: Option<&Path>) -> Result<String, CommandFailure> {
        let call = ToolCall::example("Bash", json!({ "command": command }));
        mask(&call, state_dir).map(|masked| masked.command.unwrap())
    }

    #[test]
    fn concurrent_hooks_share_one_private_key() {
        let home = tempfile::tempdir().unwrap();
        let one = home.path().join("one");
        let other = home.path().join("other");
        let lines = thread::scope(|scope| {
            let hooks = [(); 8].map(|()| scope.spawn(|| sent(SECRET, Some(&one)).unwrap()));
            hooks.map(|hook| hook.join().unwrap())
        });
        assert!(lines.iter().all(|line| *line == lines[0]) && has_placeholder(&lines[0]));
        assert_ne!(sent(SECRET, Some(&other)).unwrap(), lines[0]);
        assert_eq!(fs::read_dir(&one).unwrap().count(), 1);
        let mode = fs::metadata(one.join(KEY_FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn only_a_secret_needs_the_key() {
        let state = tempfile::tempdir().unwrap();
        fs::write(state.path().join(KEY_FILE), "").unwrap();
        for (state_dir, problem) in [(None, "HOME"), (Some(state.path()), "damaged")] {
            assert_eq!(sent("terraform apply", state_dir).unwrap(), "terraform apply");
            let failure = sent(SECRET, state_dir).unwrap_err();
            assert!(failure.message().contains(problem), "{failure:?}");
        }
    }

    #[test]
    fn input_of_another_tool_is_masked_and_cannot_be_imitated() {
        let state = tempfile::tempdir().unwrap();
        let sent = |input| {
            let masked = mask(&ToolCall::example("mcp__db__connect", input), Some(state.path()));
            serde_json::Value::Object(masked.unwrap().input)
        };

        let masked = sent(json!({ "password": "hunter2", "to": ["postgres://sam:hunter2@db"] }));

        let expected = r#"{"password":"…","to":["postgres://sam:…@db"]}"#;
        assert_eq!(approval_shell::shorten_placeholders(&masked.to_string()), expected);
        let imitated = sent(masked.clone());
        assert_ne!(imitated["password"], masked["password"]);
        assert_ne!(imitated["to"], masked["to"]);
    }

    #[test]
    fn powershell_stays_visible_but_its_description_is_masked() {
        let state = tempfile::tempdir().unwrap();
        let input = json!({ "command": SECRET, "description": "Use API_TOKEN=hunter22" });
        let masked = mask(&ToolCall::example("PowerShell", input), Some(state.path()));
        let masked = masked.unwrap();
        assert_eq!(masked.command.as_deref(), Some(SECRET));
        assert!(has_placeholder(&masked.description) && !masked.description.contains("hunter22"));
    }
}
