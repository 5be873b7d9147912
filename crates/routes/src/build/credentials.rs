//! Recognises credentials in headers and queries, so that they are neither stored nor shown.

use approval_secrets::names::{Place, is_secret};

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
/// also secret in a body follow the rules of [`super::secrets`] instead.
pub(crate) fn credential_name(pair: &str) -> Option<String> {
    let found = pairs(pair).into_iter().find(|(name, _)| {
        let is_plain = name.chars().all(|c| c.is_ascii_alphabetic() || "-_".contains(c));
        is_plain && is_secret(Place::Query, name) && !is_secret(Place::Body, name)
    });
    found.map(|(name, _)| name.to_ascii_lowercase())
}
