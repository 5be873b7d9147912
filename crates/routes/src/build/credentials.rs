//! Recognises credentials in headers and queries, so that they are neither stored nor shown.

use std::ops::Range;

use approval_shell::secret_names::{Place, is_secret};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Map, Value};

use crate::read::form_fields::pairs;

/// Headers in which sign-in proxies pass the user's token to the backend. Like `Authorization`,
/// they change whenever the token is renewed, so an approval does not cover them. A trailing `*`
/// matches any suffix.
pub(crate) const SIGN_IN_HEADERS: &[&str] = &[
    // Cloudflare Access
    "cf-access-jwt-assertion",
    "cf-access-token",
    // Teleport
    "teleport-jwt-assertion",
    // AWS Application Load Balancer
    "x-amzn-oidc-accesstoken",
    "x-amzn-oidc-data",
    // oauth2-proxy
    "x-auth-request-access-token",
    "x-forwarded-access-token",
    // authentik
    "x-authentik-jwt",
    // Google Identity-Aware Proxy
    "x-goog-iap-jwt-assertion",
    // Azure App Service
    "x-ms-token-*",
    // Pomerium
    "x-pomerium-jwt-assertion",
];

/// The credential field that a `name=value` pair of a query sets, in lower case. Names that are
/// also secret in a body follow the rules of [`Secrets`](super::secrets::Secrets) instead.
pub(crate) fn credential_name(pair: &str) -> Option<String> {
    let found = pairs(pair).into_iter().find(|(name, _)| {
        let is_plain = name.chars().all(|c| c.is_ascii_alphabetic() || "-_".contains(c));
        is_plain && is_secret(Place::Query, name) && !is_secret(Place::Body, name)
    });
    found.map(|(name, _)| name.to_ascii_lowercase())
}

/// The byte ranges of the JWTs in a value, which may be percent-encoded.
pub(crate) fn find_jwts(value: &str) -> Vec<Range<usize>> {
    let (bytes, offsets) = percent_decode(value);
    let mut jwts = Vec::new();
    let mut start = 0;
    while start < bytes.len() {
        let rest = &bytes[start..];
        let (header, tail) = rest.split_at(rest.iter().take_while(|b| is_base64url(b)).count());
        if !header.is_empty() && starts_with_payload(tail) && is_jwt_header(header) {
            let length = rest.iter().take_while(|b| is_base64url(b) || b".=".contains(b)).count();
            jwts.push(offsets[start]..offsets[start + length]);
            start += length;
        } else {
            start += header.len() + 1;
        }
    }
    jwts
}

fn is_base64url(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_".contains(byte)
}

fn starts_with_payload(after_header: &[u8]) -> bool {
    // RFC 7515 forbids padding, but AWS load balancers add it.
    after_header.iter().find(|byte| **byte != b'=') == Some(&b'.')
}

/// Every signed or encrypted JWT names its algorithm (RFC 7515, section 4.1.1).
fn is_jwt_header(encoded: &[u8]) -> bool {
    let Ok(json) = URL_SAFE_NO_PAD.decode(encoded) else { return false };
    serde_json::from_slice::<Map<String, Value>>(&json).is_ok_and(|json| json.contains_key("alg"))
}

/// The decoded bytes, and the offset of each in `text`. A last offset marks the end.
fn percent_decode(text: &str) -> (Vec<u8>, Vec<usize>) {
    let mut bytes = Vec::new();
    let mut offsets = Vec::new();
    let mut offset = 0;
    while let Some(&byte) = text.as_bytes().get(offset) {
        let digits = if byte == b'%' { text.get(offset + 1..offset + 3) } else { None };
        let escaped = digits.and_then(|digits| hex::decode(digits).ok()?.pop());
        bytes.push(escaped.unwrap_or(byte));
        offsets.push(offset);
        offset += if escaped.is_some() { 3 } else { 1 };
    }
    offsets.push(text.len());
    (bytes, offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jwts(value: &str) -> Vec<&str> {
        find_jwts(value).into_iter().map(|range| &value[range]).collect()
    }

    #[test]
    fn jwts_are_found_anywhere_in_a_value() {
        let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
        for jwt in [
            format!("{header}.e30.c2ln"),
            format!("{header}=.e30=.c2lnbg=="),
            format!("{header}%2Ee30%2ec2ln"),
            format!("{header}..aXY.Y2lwaGVy.dGFn"),
            URL_SAFE_NO_PAD.encode(r#" { "typ": "JWT", "alg": "none" }"#) + ".e30.",
        ] {
            for (before, after) in [("", ""), ("Bearer ", ""), ("a=Bearer%20", "%2Fb"), ("é", "%é")]
            {
                assert_eq!(jwts(&format!("{before}{jwt}{after}")), [&jwt]);
            }
            assert_eq!(jwts(&format!("{jwt},production,{jwt}")), [&jwt, &jwt]);
        }
    }

    #[test]
    fn other_dotted_values_are_not_jwts() {
        let cursor = URL_SAFE_NO_PAD.encode(r#"{"page":2}"#) + ".a.b";
        for value in ["", "..", "%", "1.2.3", "api.example.com", "eyJ.a.b", &cursor] {
            assert!(jwts(value).is_empty(), "{value}");
        }
    }
}
