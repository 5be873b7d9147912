//! The record of removed credentials and erased data, in `database.removals_file`.
//!
//! A backup still has them, so a restore applies this record. It has one JSON object on each line,
//! and no secrets. Backups leave it out, because an old copy would look complete.

use std::{
    fs::{self, File, OpenOptions},
    io::{ErrorKind, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::Path,
};

use anyhow::{Context, Result};
use approval_api::{
    digest::sha256_hex,
    names::{Namespace, Principal},
    text_file,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use toml_edit::Table;
use uuid::Uuid;

use super::edit::{convert_to_utf8, toml_text::string};
use crate::config::Config;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(super) enum Removal {
    /// Removes nothing, but shows that the record already existed at this time.
    Start,
    Passkey {
        id: Uuid,
    },
    Token {
        digest: String,
    },
    Topic {
        digest: String,
    },
    /// The topic of a lost phone. Its owner stays, and needs another one.
    LostTopic {
        digest: String,
    },
    /// A principal of an identity provider or a certificate authority.
    Login {
        principal: Principal,
    },
    Erasure {
        namespace: Namespace,
        id: Uuid,
    },
    /// The permanent stop and the erasure of a whole namespace.
    Namespace {
        namespace: Namespace,
    },
}

impl Removal {
    /// The removal of an entry of the tokens file.
    pub(super) fn of_token(entry: &Table) -> Self {
        Self::Token { digest: sha256_hex(string(entry, "sha256")) }
    }

    pub(super) fn of_lost_topic(entry: &Table) -> Self {
        Self::LostTopic { digest: sha256_hex(string(entry, "topic")) }
    }

    /// The removal of an entry of a topics file.
    pub(super) fn of_topic(entry: &Table) -> Self {
        Self::Topic { digest: sha256_hex(string(entry, "topic")) }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RemovalRecord {
    pub(super) time: Timestamp,
    #[serde(flatten)]
    pub(super) removal: Removal,
}

/// Appends to the record. After a failure it prints the lines instead, because nothing may keep
/// anybody from removing a stolen credential.
pub(super) fn record(config: &Config, removals: Vec<Removal>) {
    let file = &config.database.removals_file;
    let lines = to_lines(removals);
    if !lines.is_empty()
        && let Err(error) = append(file, &lines)
    {
        eprint!(
            "warning: cannot write {}: {error:#}. Append these lines to database.removals_file, or \
             a restore will undo the change:\n{lines}",
            file.display()
        );
    }
}

/// Appends to the record, for a change that must not happen unless a restore would repeat it.
pub(super) fn try_record(config: &Config, removal: Removal) -> Result<()> {
    let file = &config.database.removals_file;
    append(file, &to_lines(vec![removal]))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Whether the record already has a removal. `false` if it cannot be read, because a duplicate
/// only costs a restore some time.
pub(super) fn is_recorded(config: &Config, removal: &Removal) -> bool {
    let records = read(&config.database.removals_file).unwrap_or_default();
    records.iter().any(|record| record.removal == *removal)
}

fn to_lines(removals: Vec<Removal>) -> String {
    let records =
        removals.into_iter().map(|removal| RemovalRecord { time: Timestamp::now(), removal });
    records.map(|record| format!("{}\n", serde_json::json!(record))).collect()
}

fn append(path: &Path, lines: &str) -> Result<()> {
    let path = std::path::absolute(path)?;
    let dir = File::open(path.parent().unwrap_or(&path))?;
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(&path)?;
    file.lock()?;
    // Another command may have converted the file while this one waited for the lock.
    if file.metadata()?.ino() != fs::metadata(&path)?.ino() {
        return append(&path, lines);
    }
    let old = fs::read(&path)?;
    if text_file::is_utf16(&old) {
        convert_to_utf8(&path).context("it is UTF-16, and must first be saved as UTF-8")?;
        return append(&path, lines);
    }

    let mut text = String::new();
    match old.last() {
        // After `sudo`, the directory's owner must still be able to append. Only root can do this.
        None => drop(fchown(&file, Some(dir.metadata()?.uid()), None)),
        Some(b'\n') => {}
        // A crash has left half a line.
        Some(_) => text.push('\n'),
    }
    text += lines;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    Ok(dir.sync_all()?)
}

/// The records, oldest first. A missing file has none.
pub(super) fn read(file: &Path) -> Result<Vec<RemovalRecord>> {
    let text = match text_file::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("cannot read {}", file.display()))?,
    };
    let lines = text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty());
    let records = lines.map(|(line, number)| {
        serde_json::from_str(line)
            .with_context(|| format!("line {number} of {} is invalid", file.display()))
    });
    records.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_line_is_reported_and_does_not_swallow_the_next_record() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("removals.jsonl");
        fs::write(&file, "{\"ti").unwrap();
        append(&file, &to_lines(vec![Removal::Passkey { id: Uuid::max() }])).unwrap();
        assert!(read(&file).unwrap_err().to_string().starts_with("line 1 of"));

        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.split_once('\n').unwrap().1).unwrap();
        assert_eq!(read(&file).unwrap()[0].removal, Removal::Passkey { id: Uuid::max() });
    }

    #[test]
    fn record_in_utf16_keeps_its_old_and_new_removals() {
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("removals.jsonl");
            let old = format!("\u{feff}{}", to_lines(vec![Removal::Start])).replace('\n', "\r\n");
            fs::write(&file, old.encode_utf16().flat_map(encode).collect::<Vec<u8>>()).unwrap();
            let mode = fs::metadata(&file).unwrap().mode();

            append(&file, &to_lines(vec![Removal::Passkey { id: Uuid::max() }])).unwrap();

            let records = read(&file).unwrap();
            let removals: Vec<Removal> = records.into_iter().map(|one| one.removal).collect();
            assert_eq!(removals, [Removal::Start, Removal::Passkey { id: Uuid::max() }]);
            assert_eq!(fs::metadata(&file).unwrap().mode(), mode);
        }
    }

    #[test]
    fn record_in_malformed_utf16_is_not_changed() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("removals.jsonl");
        let torn = b"\xff\xfe{\0t";
        fs::write(&file, torn).unwrap();

        let error = append(&file, &to_lines(vec![Removal::Start])).unwrap_err();

        assert!(error.to_string().contains("it is UTF-16"), "{error}");
        assert_eq!(fs::read(&file).unwrap(), torn);
    }
}
