//! The counts that an audit reports.

use std::{fmt, ops::AddAssign};

/// How many events an audit could check, and why it could not check the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Stored events that match the tree.
    pub verified: u64,
    /// Events after the signed checkpoint. They are younger than a minute.
    pub unsigned: u64,
    /// Older events that no signed checkpoint covers, which means that no server is signing.
    pub late: u64,
    /// Events that retention has deleted.
    pub deleted: u64,
    /// Events that were written without `[evidence]`.
    pub without_leaf: u64,
    /// Events whose private part was erased.
    pub erased: u64,
    /// Approvals whose first events are deleted.
    pub partial: u64,
    /// Verdicts with a valid signature of the approver's passkey.
    pub signed_verdicts: u64,
    /// Verdicts that have no signature and need none.
    pub unsigned_verdicts: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        let Self {
            verified,
            unsigned,
            late,
            deleted,
            without_leaf,
            erased,
            partial,
            signed_verdicts,
            unsigned_verdicts,
        } = self;
        *verified += other.verified;
        *unsigned += other.unsigned;
        *late += other.late;
        *deleted += other.deleted;
        *without_leaf += other.without_leaf;
        *erased += other.erased;
        *partial += other.partial;
        *signed_verdicts += other.signed_verdicts;
        *unsigned_verdicts += other.unsigned_verdicts;
    }
}

impl Counts {
    /// Whether everything could be checked. Events after the checkpoint are checked by the next
    /// audit.
    pub fn is_complete(&self) -> bool {
        self.late + self.deleted + self.without_leaf + self.erased + self.partial == 0
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} events verified", self.verified)?;
        for (count, what) in [
            (self.unsigned, "newer than the checkpoint"),
            (self.late, "older than a minute, and no checkpoint covers them"),
            (self.deleted, "deleted by retention"),
            (self.without_leaf, "written without [evidence]"),
            (self.erased, "without names, reasons, context and signatures, which were erased"),
        ] {
            if count > 0 {
                write!(f, "; {count} {what}")?;
            }
        }
        for (what, count) in [
            ("approvals with deleted events", self.partial),
            ("verdicts signed with a passkey", self.signed_verdicts),
            ("verdicts without a signature", self.unsigned_verdicts),
        ] {
            if count > 0 {
                write!(f, "; {what}: {count}")?;
            }
        }
        Ok(())
    }
}
