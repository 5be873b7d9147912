//! The headers that the proxy removes or replaces: hop-by-hop headers, and those that name a host.

use http::{
    HeaderMap, HeaderName, HeaderValue, StatusCode,
    header::{CONNECTION, CONTENT_LENGTH, COOKIE, HOST, TRANSFER_ENCODING, UPGRADE},
    uri::Authority,
};

use super::rejection::Rejection;

/// Hop-by-hop headers (RFC 9110, sections 7.6.1 and 11.7). `Trailer` is among them because a
/// request's trailers are dropped.
pub(super) const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

pub(super) const FORWARDED_HOST: &str = "x-forwarded-host";

/// Headers that replace `Host` for some backends.
pub(super) const HOST_OVERRIDES: [&str; 6] = [
    "forwarded",
    FORWARDED_HOST,
    "x-forwarded-server",
    "x-host",
    "x-http-host-override",
    "x-original-host",
];

/// The host that the backend gets. One address can serve several systems, and a client must not
/// reach one under the rules of another.
pub(super) enum Host {
    /// Always this one.
    Fixed(HeaderValue),
    /// The client's, which must be one of these, with its port.
    Kept(Vec<Authority>),
}

impl Host {
    /// `headers` has exactly one `Host`.
    pub(super) fn apply(&self, headers: &mut HeaderMap) -> Result<(), Rejection> {
        let keeps = matches!(self, Self::Kept(_));
        remove_where(headers, |name| {
            is_alias_of_any(name, &HOST_OVERRIDES) && !(keeps && name == FORWARDED_HOST)
        });
        match self {
            Self::Fixed(host) => drop(headers.insert(HOST, host.clone())),
            Self::Kept(hosts) => {
                let forwarded = headers.get_all(FORWARDED_HOST);
                let mut names = headers.get_all(HOST).iter().chain(forwarded);
                if !names.all(|name| is_listed(name, hosts)) {
                    let why = "the proxy's --keep-host does not list this host with its port";
                    return Err(Rejection::refused(StatusCode::MISDIRECTED_REQUEST, why));
                }
            }
        }
        Ok(())
    }
}

fn is_listed(name: &HeaderValue, hosts: &[Authority]) -> bool {
    hosts.iter().any(|host| host.as_str().as_bytes().eq_ignore_ascii_case(name.as_bytes()))
}

/// Whether a name differs from one of the others at most in its punctuation. CGI reads `x_user` as
/// `x-user`. All names are in lower case.
pub(super) fn is_alias_of_any(name: &str, others: &[impl AsRef<str>]) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(u8::is_ascii_alphanumeric)
    }
    others.iter().any(|other| letters(name).eq(letters(other.as_ref())))
}

pub(super) fn remove_where(headers: &mut HeaderMap, is_removed: impl Fn(&str) -> bool) {
    let names = headers.keys().filter(|name| is_removed(name.as_str()));
    for name in names.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
}

/// The value of a header that occurs exactly once.
pub(super) fn only<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    let mut values = headers.get_all(name).iter();
    let first = values.next()?;
    if values.next().is_none() { Some(first) } else { None }
}

fn connection_options(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lists = headers.get_all(CONNECTION).into_iter();
    lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Removes the standard hop-by-hop headers, and those that `Connection` names.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // Chunked encoding overrides a length, which would be wrong once the encoding is removed (RFC
    // 9112, section 6.3).
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    let listed = connection_options(headers).filter_map(|name| HeaderName::from_bytes(name).ok());
    for name in listed.collect::<Vec<_>>() {
        headers.remove(name);
    }
    remove_where(headers, |name| HOP_BY_HOP.contains(&name));
}

/// Converts HTTP/2 request headers to their HTTP/1.1 form (RFC 9113, sections 8.2.1 and 8.2.3).
/// The authority and the backend then read them in the same way.
pub(super) fn normalise_http2(headers: &mut HeaderMap) -> Result<(), &'static str> {
    let invalid = "a header is not valid in HTTP/1.1";
    for value in headers.values_mut() {
        let trimmed = value.as_bytes().trim_ascii();
        if trimmed.len() < value.len() {
            *value = HeaderValue::from_bytes(trimmed).map_err(|_| invalid)?;
        }
    }
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1 {
        let joined = HeaderValue::from_bytes(&cookies.join(&b"; "[..])).map_err(|_| invalid)?;
        headers.insert(COOKIE, joined);
    }
    Ok(())
}

/// The `Upgrade` of a request or a response, if it names WebSocket and no other protocol.
pub(super) fn websocket_upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocol = only(headers, &UPGRADE)?;
    let is_websocket = protocol.as_bytes().eq_ignore_ascii_case(b"websocket")
        && connection_options(headers).any(|option| option.eq_ignore_ascii_case(b"upgrade"));
    is_websocket.then(|| protocol.clone())
}
