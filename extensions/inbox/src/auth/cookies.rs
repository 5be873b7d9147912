//! Reads and sets the page's cookies.

use axum::http::{HeaderMap, header};
use cookie::{Cookie, SameSite, time::Duration};

use crate::Inbox;

impl Inbox {
    /// Browsers accept a cookie with the prefix `__Host-` only from this host, over TLS, and for
    /// all paths (RFC 6265bis, section 4.1.3.2). On plaintext loopback, not all of them do.
    fn cookie_name(&self, name: &str) -> String {
        let prefix = if self.is_plaintext() { "" } else { "__Host-" };
        format!("{prefix}{name}")
    }

    fn is_plaintext(&self) -> bool {
        self.public_url.url().scheme() == "http"
    }

    pub(crate) fn cookie<'a>(&self, headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
        let cookies = self.cookies(headers, name);
        cookies.into_iter().find(|(rest, _)| rest.is_empty()).map(|(_, value)| value)
    }

    /// The cookies whose names have a prefix, as pairs of the rest of the name and the value.
    pub(crate) fn cookies<'a>(
        &self,
        headers: &'a HeaderMap,
        prefix: &str,
    ) -> Vec<(&'a str, &'a str)> {
        let prefix = self.cookie_name(prefix);
        let sent = headers.get_all(header::COOKIE).into_iter().filter_map(|one| one.to_str().ok());
        sent.flat_map(Cookie::split_parse)
            .flatten()
            .filter_map(|cookie| {
                Some((cookie.name_raw()?.strip_prefix(&prefix)?, cookie.value_raw()?))
            })
            .collect()
    }

    /// The header that sets a cookie for `seconds`; 0 deletes it. Scripts cannot read it. Other
    /// sites cannot use it, except to link here.
    pub(super) fn set_cookie(&self, name: &str, value: &str, seconds: u64) -> String {
        Cookie::build((self.cookie_name(name), value))
            .path("/")
            .max_age(Duration::seconds(seconds.cast_signed()))
            .http_only(true)
            .same_site(SameSite::Lax)
            .secure(!self.is_plaintext())
            .to_string()
    }
}
