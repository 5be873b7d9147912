//! The `context_extensions` of a check: what the proxy itself states about a request.
//!
//! Clients cannot set them through headers, so they are trusted as far as the proxy's credential
//! is. `docs/reference/proxy.md` describes the keys.

use std::collections::HashMap;

use approval_api::names::OnBehalfOf;
use approval_core::{approval::gate::Consumes, error::Error};
use uuid::Uuid;

const BACKEND: &str = "backend";
const USER: &str = "user";
const USER_HEADER: &str = "user_header";
const REQUEST_ID: &str = "request_id";
const APPROVAL_ID: &str = "approval_id";
const CONSUME: &str = "consume";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extensions {
    /// The backend whose routes and tools apply.
    pub backend: Option<String>,
    /// The sender of the request. It replaces `proxy.on_behalf_of`.
    pub user: Option<OnBehalfOf>,
    /// The lower-case name of the header that passes `user` to the backend. Like the header in
    /// `proxy.on_behalf_of`, it is never hidden from approvers, and routes need not declare it.
    pub user_header: Option<String>,
    /// The same in all checks of one request, so that a check can be retried after a lost response.
    pub request_id: Option<String>,
    /// `approval_id` and `consume`. A check that consumes nothing lets no gated request pass.
    pub consumes: Consumes,
}

impl Extensions {
    /// Parses the context extensions that a proxy sends with a check, and reports all problems.
    ///
    /// # Errors
    ///
    /// Also fails on an unknown key, because a misspelled `backend` or `consume` must not fall back
    /// to a default.
    pub fn parse(map: &HashMap<String, String>) -> Result<Self, Error> {
        let mut parsed = Self::default();
        let problems = map.iter().filter_map(|(key, value)| {
            parsed.set(key, value).err().map(|why| format!("{key:?} {why}"))
        });
        let mut problems: Vec<String> = problems.collect();
        if map.contains_key(USER_HEADER) && !map.contains_key(USER) {
            problems.push(format!("{USER:?} is required with {USER_HEADER:?}"));
        }
        if problems.is_empty() {
            return Ok(parsed);
        }
        problems.sort();
        Err(Error::invalid("attributes.context_extensions", problems.join("; ")))
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match (key, value) {
            (BACKEND, name) => self.backend = Some(name.to_owned()),
            (_, "") => return Err("must not be empty".to_owned()),
            (USER, name) => {
                self.user = Some(OnBehalfOf::parse(name).map_err(|error| error.to_string())?)
            }
            (USER_HEADER, name) => self.user_header = Some(name.to_ascii_lowercase()),
            (REQUEST_ID, id) => self.request_id = Some(id.to_owned()),
            (APPROVAL_ID, id) => {
                let id = Uuid::try_parse(id).map_err(|_| "must be a UUID")?;
                self.consumes = Consumes::new(Some(id), self.consumes.may_consume());
            }
            (CONSUME, flag) => {
                let may_consume = flag.parse().map_err(|_| "must be true or false")?;
                self.consumes = Consumes::new(self.consumes.named(), may_consume);
            }
            _ => return Err("is not a known key".to_owned()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(entries: &[(&str, &str)]) -> Result<Extensions, Error> {
        Extensions::parse(&entries.iter().map(|&(key, value)| (key.into(), value.into())).collect())
    }

    #[test]
    fn every_key_is_read() {
        let id = Uuid::from_u128(7);

        let parsed = parse(&[
            ("backend", "files"),
            ("user", "sam"),
            ("user_header", "X-User"),
            ("request_id", "r1"),
            ("approval_id", &id.to_string()),
            ("consume", "false"),
        ]);

        let expected = Extensions {
            backend: Some("files".to_owned()),
            user: OnBehalfOf::parse("sam").ok(),
            user_header: Some("x-user".to_owned()),
            request_id: Some("r1".to_owned()),
            consumes: Consumes::PollOnly(id),
        };
        assert_eq!(parsed, Ok(expected));

        assert_eq!(parse(&[]).unwrap().consumes, Consumes::Any);
    }

    #[test]
    fn error_names_every_invalid_or_unknown_key() {
        let invalid = [
            ("request_id", ""),
            ("user", "a\nb"),
            ("approval_id", "7"),
            ("consume", "no"),
            ("transport", "mcp-stdio"),
        ];
        let error = parse(&invalid).unwrap_err().to_string();
        for (key, _) in invalid {
            assert!(error.contains(&format!("{key:?} ")), "{key}: {error}");
        }
    }
}
