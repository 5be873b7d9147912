//! The address of the page that says what became of a form's decisions. It holds each request's id
//! and why its decision was refused, so that any server can build that page again.
//!
//! Ids are in base64, because proxies accept 8 KB for an address and a form has up to 250.

use approval_api::names::Namespace;
use approval_core::{approval::State, error::Error};
use approval_service::proto::links::link;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use uuid::Uuid;

pub(crate) const PATH: &str = "/decided";

const ENCODED_ID_CHARS: usize = 22;

const SEPARATOR: &str = ".";

/// The letters that follow an id. Servers of two versions read each other's, so never reuse one.
const REFUSALS: [(&str, Error); 21] = [
    ("a", Error::NotPending(State::Approved)),
    ("b", Error::NotPending(State::Denied)),
    ("c", Error::NotPending(State::Consumed)),
    ("d", Error::NotPending(State::Expired)),
    ("e", Error::NotPending(State::Withdrawn)),
    ("f", Error::NotPending(State::Revoked)),
    ("g", Error::NotPending(State::Cancelled)),
    ("h", Error::NotAnApprover),
    ("i", Error::SelfApproval),
    ("j", Error::SamePerson),
    ("k", Error::RequestedForCaller),
    ("l", Error::LiftedByCaller),
    ("m", Error::NoComparableName),
    ("n", Error::LoginRequired),
    ("o", Error::GroupRequired),
    ("p", Error::TermsOutdated),
    ("q", Error::Stale),
    ("r", Error::ApprovalNotFound),
    ("s", Error::OutcomeUnknown),
    ("t", Error::StoreUnavailable),
    ("u", Error::TimedOut),
];

const OTHER_REFUSAL: &str = "z";

/// What the address says about a decision. Anybody can make an address, so it proves nothing.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Claim {
    Recorded,
    /// `None` if the error has no letter.
    Refused(Option<Error>),
}

/// `results` has one entry for each id.
pub(super) fn build(namespace: &Namespace, ids: &[Uuid], results: &[Result<(), Error>]) -> String {
    let mut entries = Vec::new();
    for (id, result) in ids.iter().zip(results) {
        let letter = result.as_ref().err().map_or("", letter_of);
        entries.push(URL_SAFE_NO_PAD.encode(id.as_bytes()) + letter);
    }
    link(PATH, namespace, &[("approval", &entries.join(SEPARATOR))])
}

fn letter_of(error: &Error) -> &'static str {
    let known = REFUSALS.into_iter().find(|(_, known)| known == error);
    known.map_or(OTHER_REFUSAL, |(letter, _)| letter)
}

/// Parses the values of the field `approval`, which can also be plain ids. `None` if one is
/// malformed.
pub(super) fn parse(values: &[String]) -> Option<Vec<(Uuid, Claim)>> {
    values.iter().flat_map(|value| value.split(SEPARATOR)).map(parse_entry).collect()
}

fn parse_entry(entry: &str) -> Option<(Uuid, Claim)> {
    if let Ok(id) = Uuid::try_parse(entry) {
        return Some((id, Claim::Recorded));
    }

    let (id, letter) = entry.split_at_checked(ENCODED_ID_CHARS)?;
    let id = Uuid::from_slice(&URL_SAFE_NO_PAD.decode(id).ok()?).ok()?;
    if letter.is_empty() {
        return Some((id, Claim::Recorded));
    }
    let known = REFUSALS.into_iter().find(|(known, _)| *known == letter);
    Some((id, Claim::Refused(known.map(|(_, error)| error))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::list::queue::MAX_GROUP_LINES;

    fn link_for(results: &[Result<(), Error>]) -> String {
        let ids = vec![Uuid::max(); results.len()];
        build(&Namespace::default_namespace(), &ids, results)
    }

    #[test]
    fn link_keeps_each_result() {
        let mut results = vec![Ok(()), Err(Error::Internal("a secret".to_owned()))];
        let mut claims = vec![Claim::Recorded, Claim::Refused(None)];
        for (_, error) in REFUSALS {
            results.push(Err(error.clone()));
            claims.push(Claim::Refused(Some(error)));
        }

        let value = link_for(&results).replace("/decided?approval=", "");
        let expected: Vec<_> = claims.into_iter().map(|claim| (Uuid::max(), claim)).collect();
        assert_eq!(parse(&[value]), Some(expected));
    }

    #[test]
    fn link_of_a_full_group_passes_proxies() {
        assert!(link_for(&vec![Err(Error::Stale); MAX_GROUP_LINES]).len() < 7_000);
    }

    #[test]
    fn malformed_entry_is_refused() {
        for value in ["", "short", "ééééééééééééééééééééé", "!!!!!!!!!!!!!!!!!!!!!!"]
        {
            assert_eq!(parse(&[value.to_owned()]), None, "{value}");
        }
    }
}
