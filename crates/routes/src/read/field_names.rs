//! The names in a request that are safe to store and show.

use approval_core::traffic::FieldNames;

use super::request::{HttpRequest, Transport};

const MAX_NAME_BYTES: usize = 64;

/// A name with more digits than this may be a token.
const MAX_NAME_DIGITS: usize = 3;

/// A longer query field name without a value may be a token, as in `?SECRET`.
const MAX_BARE_NAME_BYTES: usize = 12;

/// Maximum number of header names, and of query field names, in one [`FieldNames`].
const MAX_NAMES: usize = 24;

/// The names of some headers, without those that may be secrets.
pub fn header_names(headers: &[String]) -> FieldNames {
    FieldNames { headers: names(headers.iter().map(String::as_str)), query: Vec::new() }
}

/// The names of a request's headers and query fields, without those that may be secrets.
pub fn field_names(request: &HttpRequest<'_>) -> FieldNames {
    if request.transport == Transport::McpStdio {
        return FieldNames::default();
    }
    // Not split at `;`, which can be part of a value.
    let query = form_urlencoded::parse(request.query().unwrap_or_default().as_bytes());
    let query: Vec<(String, String)> = query.into_owned().collect();
    let query = query.iter().filter(|(name, value)| {
        // Base64 padding, as in `?SECRET==`, is not a value.
        let has_value = value.contains(|c: char| c != '=');
        has_value || name.len() <= MAX_BARE_NAME_BYTES
    });
    FieldNames {
        headers: names(request.headers.iter().map(|(name, _)| *name)),
        query: names(query.map(|(name, _)| name.as_str())),
    }
}

fn names<'a>(all: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<&str> = all.filter(|name| is_name(name)).collect();
    names.sort_unstable();
    names.dedup();
    names.into_iter().take(MAX_NAMES).map(str::to_owned).collect()
}

/// Whether a string looks like a name rather than a token, and so may be stored and shown.
pub fn is_name(text: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.[]".contains(&byte))
        && text.bytes().filter(u8::is_ascii_digit).count() <= MAX_NAME_DIGITS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_name_that_may_be_a_token_is_dropped() {
        let headers = ["x-team", "x-4f9a77c1"].map(str::to_owned);
        assert_eq!(header_names(&headers).headers, ["x-team"]);
    }
}
