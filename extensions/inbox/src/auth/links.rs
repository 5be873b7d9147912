//! The links that start a login, and the pages to which it may return.

/// The maximum length of the path to return to after a login. It is stored in the login's cookie,
/// where each byte can take three of the 4,096 allowed (RFC 6265 section 6.1).
const MAX_RETURN_PATH_BYTES: usize = 1_300;

/// The sign-in link that returns to `back` afterwards.
pub(crate) fn login_path(back: &str) -> String {
    with_next("/login", back)
}

pub(super) fn with_next(path: &str, next: &str) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).append_pair("next", next).finish();
    format!("{path}?{query}")
}

/// The path that signs a person in again, for a decision that needs a fresh login.
pub(crate) fn login_again_path(back: &str) -> String {
    format!("{}&again=1", login_path(back))
}

/// The path that replaces a session, to update its groups.
pub(super) fn renew_login_path(back: &str) -> String {
    format!("{}&renew=1", login_path(back))
}

/// A local path that is safe to return to after the login. Anything else could be an open redirect.
pub(crate) fn local_path(next: &str) -> &str {
    let is_local = next.len() <= MAX_RETURN_PATH_BYTES
        && next.starts_with('/')
        && !next.starts_with("//")
        && !next.contains(['\\', '\r', '\n', '\t']);
    if is_local { next } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_redirects_only_to_local_paths() {
        assert_eq!(local_path("/approvals/1?namespace=acme"), "/approvals/1?namespace=acme");
        for elsewhere in
            ["", "https://evil.example", "//evil.example", "/\\evil.example", "/\t/evil.example"]
        {
            assert_eq!(local_path(elsewhere), "/", "{elsewhere:?}");
        }
        let many =
            format!("/review?{}", "approval=01a28571-6b3e-71c5-b7fe-506124a39a90&".repeat(99));
        assert_eq!(local_path(&many), "/", "no cookie has room for it");
    }
}
