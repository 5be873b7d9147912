//! Cursors: positions in a namespace's log that clients store.

use approval_api::names::Namespace;
use approval_core::error::Error;
use approval_store::{
    Store,
    log::{Log, Position},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest, Sha256};
use uuid::Uuid;

const FORMAT_VERSION: u8 = 1;

/// The length of the checksum. It distinguishes a corrupted cursor from one of another history.
const CHECKSUM_BYTES: usize = 4;

/// A position that a subscriber has reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub namespace: Namespace,
    /// The history of the log.
    pub epoch: Uuid,
    /// The last revision that the subscriber has received.
    pub revision: i64,
    /// The tag of that event; 0 before the first.
    pub tag: i64,
}

impl Cursor {
    /// The cursor at the end of a log.
    pub fn at_end(namespace: &Namespace, log: &Log) -> Self {
        let Position { revision, tag } = log.end();
        Self { namespace: namespace.clone(), epoch: log.epoch, revision, tag }
    }

    /// base64url (RFC 4648, section 5) of the version, epoch, revision, tag, namespace and
    /// checksum.
    pub fn encode(&self) -> String {
        let mut bytes = vec![FORMAT_VERSION];
        bytes.extend(self.epoch.as_bytes());
        bytes.extend(self.revision.to_be_bytes());
        bytes.extend(self.tag.to_be_bytes());
        bytes.extend(self.namespace.as_str().as_bytes());
        bytes.extend(checksum(&bytes));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Parses a cursor of this namespace. Any other string is [`Error::CursorInvalid`].
    ///
    /// # Errors
    ///
    /// If the cursor is malformed, or belongs to another namespace.
    pub fn decode(text: &str, namespace: &Namespace) -> Result<Self, Error> {
        let cursor = URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| parse(&bytes));
        cursor.filter(|cursor| cursor.namespace == *namespace).ok_or(Error::CursorInvalid)
    }

    /// Finds the cursor's position in the current log.
    ///
    /// # Errors
    ///
    /// [`Error::CursorExpired`] if retention has deleted the next event. [`Error::HistoryChanged`]
    /// if the log has a new history, has lost its end, or has another event at this revision.
    pub async fn check(self, store: &Store) -> Result<Self, Error> {
        let log = store
            .validate_position(&self.namespace, self.revision, |log, stored_tag| {
                self.check_against(log, stored_tag)
            })
            .await?;
        Ok(Self { epoch: log.epoch, ..self })
    }

    /// The position, without validation.
    pub fn position(&self) -> Position {
        Position { revision: self.revision, tag: self.tag }
    }

    fn check_against(&self, log: &Log, stored_tag: Option<i64>) -> Result<(), Error> {
        if self.epoch == Log::NONE.epoch && self.revision == 0 {
            // The cursor is older than the log, so it is before the first event.
            return if log.floor == 0 { Ok(()) } else { Err(Error::CursorExpired) };
        }
        if self.epoch != log.epoch || self.revision > log.head || self.revision < 0 {
            return Err(Error::HistoryChanged);
        }
        if self.revision < log.floor {
            return Err(Error::CursorExpired);
        }
        let expected = if self.revision == log.floor { Some(log.floor_tag) } else { stored_tag };
        if expected != Some(self.tag) {
            return Err(Error::HistoryChanged);
        }
        Ok(())
    }
}

fn parse(bytes: &[u8]) -> Option<Cursor> {
    let (content, sum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
    if checksum(content) != *sum {
        return None;
    }
    let (&[FORMAT_VERSION], rest) = content.split_first_chunk::<1>()? else {
        return None;
    };
    let (epoch, rest) = rest.split_first_chunk::<16>()?;
    let (revision, rest) = rest.split_first_chunk::<8>()?;
    let (tag, namespace) = rest.split_first_chunk::<8>()?;
    Some(Cursor {
        namespace: Namespace::parse(std::str::from_utf8(namespace).ok()?).ok()?,
        epoch: Uuid::from_bytes(*epoch),
        revision: i64::from_be_bytes(*revision),
        tag: i64::from_be_bytes(*tag),
    })
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let digest = Sha256::digest(bytes);
    [digest[0], digest[1], digest[2], digest[3]]
}

#[cfg(test)]
mod fuzz_tests;
#[cfg(test)]
mod tests {
    use super::*;

    fn cursor() -> Cursor {
        Cursor {
            namespace: Namespace::parse("acme").unwrap(),
            epoch: Uuid::from_u128(7),
            revision: 10,
            tag: -5,
        }
    }

    fn log() -> Log {
        Log {
            epoch: Uuid::from_u128(7),
            floor: 4,
            floor_tag: 44,
            floor_time: None,
            erasures: 0,
            head: 12,
            head_tag: 1,
        }
    }

    #[test]
    fn cursor_round_trips() {
        assert_eq!(Cursor::decode(&cursor().encode(), &cursor().namespace), Ok(cursor()));
    }

    #[test]
    fn corrupted_or_truncated_cursor_is_invalid() {
        let text = cursor().encode();
        let bytes = URL_SAFE_NO_PAD.decode(&text).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let text = URL_SAFE_NO_PAD.encode(flipped);
            assert_eq!(Cursor::decode(&text, &cursor().namespace), Err(Error::CursorInvalid));
        }
        for length in 0..text.len() {
            let cut = &text[..length];
            assert_eq!(Cursor::decode(cut, &cursor().namespace), Err(Error::CursorInvalid));
        }
    }

    #[test]
    fn cursor_is_invalid_in_another_namespace() {
        let other = Namespace::parse("globex").unwrap();
        assert_eq!(Cursor::decode(&cursor().encode(), &other), Err(Error::CursorInvalid));
    }

    #[test]
    fn expired_cursor_is_distinguished_from_changed_history() {
        let at = |revision, tag| Cursor { revision, tag, ..cursor() };
        assert_eq!(at(10, -5).check_against(&log(), Some(-5)), Ok(()));
        assert_eq!(at(10, -5).check_against(&log(), Some(6)), Err(Error::HistoryChanged));
        assert_eq!(at(13, -5).check_against(&log(), None), Err(Error::HistoryChanged));
        assert_eq!(at(3, -5).check_against(&log(), None), Err(Error::CursorExpired));
        assert_eq!(at(4, 44).check_against(&log(), None), Ok(()));
        assert_eq!(at(4, 45).check_against(&log(), None), Err(Error::HistoryChanged));
        let other = Cursor { epoch: Uuid::from_u128(8), ..cursor() };
        assert_eq!(other.check_against(&log(), Some(-5)), Err(Error::HistoryChanged));
    }
}
