//! The migrations of this release. `build.rs` lists the files in `migrations/`.

use std::fmt;

use sha2::{Digest, Sha256};

/// The checksum that commit 8bee3c0d recorded for its V1. V2 removes the differences.
const EARLIER_V1_CHECKSUM: &str = "16166674398974104774";

/// One version of the schema, which is applied in one transaction. Displayed as `V1__schema`.
#[derive(Clone, Debug)]
pub struct Migration {
    pub(super) version: i32,
    /// The name without the version, such as `schema`.
    pub(super) subject: String,
    pub(super) parts: Vec<Part>,
}

/// One file of a migration.
#[derive(Clone, Debug)]
pub(super) struct Part {
    /// The path below `migrations/`, for errors.
    pub(super) path: String,
    pub(super) sql: String,
}

/// The migrations of this release, oldest first.
pub fn own_migrations() -> Vec<Migration> {
    include!(concat!(env!("OUT_DIR"), "/migrations.rs"))
}

impl Migration {
    /// A migration that is one file, such as `V2__tickets.sql`.
    pub fn new(version: i32, subject: &str, sql: &str) -> Self {
        let part = Part { path: format!("V{version}__{subject}.sql"), sql: sql.to_owned() };
        Self { version, subject: subject.to_owned(), parts: vec![part] }
    }

    /// A migration that is a directory. `files` has each file's name and SQL, in order.
    fn in_parts(version: i32, subject: &str, files: &[(&str, &str)]) -> Self {
        let parts = files
            .iter()
            .map(|(name, sql)| Part {
                path: format!("V{version}__{subject}/{name}"),
                sql: (*sql).to_owned(),
            })
            .collect();
        Self { version, subject: subject.to_owned(), parts }
    }

    /// Whether a database that has recorded this checksum can continue with the later migrations.
    pub(super) fn accepts(&self, checksum: &str) -> bool {
        checksum == self.checksum() || self.version == 1 && checksum == EARLIER_V1_CHECKSUM
    }

    /// The SHA-256 of all its SQL, in hex. `cat V1__schema/* | sha256sum` prints the same.
    pub(super) fn checksum(&self) -> String {
        let mut hash = Sha256::new();
        for part in &self.parts {
            hash.update(&part.sql);
        }
        hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl fmt::Display for Migration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "V{}__{}", self.version, self.subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_covers_all_parts_in_order() {
        let migration = Migration::in_parts(1, "schema", &[("01_a.sql", "a"), ("02_b.sql", "bc")]);

        // The digest of "abc", from FIPS 180-2.
        let expected = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(migration.checksum(), expected);
    }
}
