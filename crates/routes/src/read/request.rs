//! An HTTP request, as a proxy describes it.

use super::{form_fields::normalise_name, path::Path};

/// Set by Envoy if it sent the beginning of a longer body.
const PARTIAL_BODY_HEADER: &str = "x-envoy-auth-partial-body";

/// Some backends take the path from a header whose name, without punctuation, contains one of these
/// strings. `originalur` covers both `X-Original-URL` and `X-Original-URI`.
const PATH_HEADERS: [&str; 6] =
    ["originalur", "rewriteur", "forwardeduri", "forwardedpath", "pathinfo", "scriptname"];

/// Headers that the gate reads or sets.
pub(crate) const GATE_HEADERS: [&str; 5] =
    ["content-encoding", "content-length", "content-type", "idempotency-key", "x-approval-id"];

/// Joins the values of a repeated header. No value contains a line feed, so the headers `a` and `b`
/// differ from the single header `a,b`.
pub const HEADER_SEPARATOR: &str = ",\n";

/// A request as a proxy received it. It is deliberately not printable, because its headers hold
/// credentials.
#[derive(Clone, Copy, Default)]
pub struct HttpRequest<'a> {
    pub method: &'a str,
    pub host: &'a str,
    /// The path and the query.
    pub target: &'a str,
    /// The headers with their names in lower case. Values of one name are joined with
    /// [`HEADER_SEPARATOR`].
    pub headers: &'a [(&'a str, &'a str)],
    /// The body, or its beginning.
    pub body: &'a [u8],
    /// How much of the body the proxy has sent.
    pub sent: BodySent,
    pub transport: Transport,
}

/// How a request reached the proxy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    #[default]
    Http,
    /// The body is one line from an MCP client, and the rest of the request is ignored. Only tools
    /// apply to it, not routes.
    McpStdio,
}

/// How much of the body the proxy claims to have sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BodySent {
    /// The proxy sends the body, up to the proxy's size limit. The request itself must prove that
    /// the body is complete.
    #[default]
    Body,
    /// The beginning.
    Part,
    /// Nothing, and the backend gets nothing either.
    NoBody,
    /// Nothing, but the backend may get a body.
    HeadersOnly,
}

/// Whether a header or field name indicates a method override, as `_method` and
/// `X-HTTP-Method-Override` do. A name with any other word, such as `payment_method`, does not.
pub(crate) fn names_method(name: &str) -> bool {
    let name = normalise_name(name);
    let words = ["method", "override", "http", "x"];
    name.contains("method")
        && words.iter().fold(name, |rest, word| rest.replace(word, "")).is_empty()
}

/// Whether a header, under any alias, can change the method, the path or the meaning of the body,
/// or is the gate's own. A proxy must not set it after the check.
pub fn changes_request(name: &str) -> bool {
    let letters = normalise_name(name);
    names_method(name)
        || letters == "destination"
        || PATH_HEADERS.iter().any(|word| letters.contains(word))
        || GATE_HEADERS.iter().any(|own| normalise_name(own) == letters)
}

/// `cookie` for `grpcgateway-cookie`, the name under which grpc-gateway passes that header to a
/// gRPC backend. Other names are unchanged. `name` is in lower case.
pub fn original_header(name: &str) -> &str {
    name.strip_prefix("grpcgateway-").unwrap_or(name)
}

/// Whether some backends confuse a header with another: CGI reads `x_user` as `x-user`.
pub fn is_cgi_alias(name: &str, own: &str) -> bool {
    name.len() == own.len() && name != own && name.bytes().map(in_cgi).eq(own.bytes().map(in_cgi))
}

fn in_cgi(byte: u8) -> u8 {
    if byte.is_ascii_alphanumeric() { byte } else { b'_' }
}

impl<'a> HttpRequest<'a> {
    pub fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.iter().find(|(other, _)| *other == name).map(|(_, value)| *value)
    }

    /// Whether the request has one of these methods, in any case.
    pub(crate) fn is(&self, methods: &[&str]) -> bool {
        methods.iter().any(|method| method.eq_ignore_ascii_case(self.method))
    }

    pub fn path(&self) -> &'a str {
        self.target.split('?').next().unwrap_or_default()
    }

    pub fn query(&self) -> Option<&'a str> {
        self.target.split_once('?').map(|(_, query)| query)
    }

    /// The path to which the request moves or copies something (RFC 4918, section 10.3).
    pub(crate) fn destination(&self) -> Option<Path<'a>> {
        let url = self.header("destination")?;
        let absolute = url.split_once("://").filter(|(scheme, _)| !scheme.contains('/'));
        Some(Path::read(absolute.map_or(url, |(_, rest)| rest.trim_start_matches(|c| c != '/'))))
    }

    /// Many handlers act on a body whatever the method, so such a request may be a write.
    pub(crate) fn is_read_with_body(&self) -> bool {
        self.is(&["GET", "HEAD", "OPTIONS", "LIST"])
            && (!self.body.is_empty()
                || self.header("content-length").is_some_and(|length| length != "0")
                || self.header("transfer-encoding").is_some())
    }

    /// Media types are case-insensitive (RFC 9110, section 8.3.1).
    pub fn is_grpc(&self) -> bool {
        self.header("content-type")
            .is_some_and(|kind| kind.to_ascii_lowercase().starts_with("application/grpc"))
    }

    /// Whether the proxy says that the body may be longer.
    pub(crate) fn says_partial(&self) -> bool {
        ![BodySent::Body, BodySent::NoBody].contains(&self.sent)
            || self.header(PARTIAL_BODY_HEADER).is_some_and(|partial| partial != "false")
    }

    /// Whether the body is as long as the client declared, in `Content-Length` or in the prefix of
    /// a single gRPC message. An empty body needs no length if no header implies a body.
    ///
    /// `x-envoy-auth-partial-body: false` is no proof: without `with_request_body` in Envoy, that
    /// header comes from the client.
    pub(crate) fn length_proves_complete(&self) -> bool {
        // Envoy does not report that a body is chunked, but a content type also implies a body.
        let has_type = self.is(&["POST", "PUT", "PATCH"]) && self.header("content-type").is_some();
        match (self.header("content-length"), self.body) {
            (Some(length), body) => length.parse() == Ok(body.len()),
            (None, []) => !has_type && self.header("transfer-encoding").is_none(),
            // A gRPC message is prefixed with a flag and its length.
            (None, [_, a, b, c, d, message @ ..]) if self.is_grpc() => {
                u32::from_be_bytes([*a, *b, *c, *d]) as usize == message.len()
            }
            (None, _) => false,
        }
    }

    /// Whether some backends take their path from one of the headers.
    pub(crate) fn has_path_header(&self) -> bool {
        self.headers.iter().any(|&(name, value)| {
            let letters: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
            self.overrides_path(&letters, value)
        })
    }

    /// Whether a header such as `X-Original-URL` names a path other than the request's own.
    /// `letters` is the header's name without punctuation.
    pub(crate) fn overrides_path(&self, letters: &str, value: &str) -> bool {
        PATH_HEADERS.iter().any(|word| letters.contains(word))
            && ![self.target, self.path()].contains(&value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_replaces_the_method_is_known_by_its_name() {
        for name in ["_method", "_METHOD[]", "X-HTTP-Method-Override", "x_method", "http-method"] {
            assert!(names_method(name), "{name}");
        }
        for name in ["payment_method", "access-control-request-method", "mcp-method", "http"] {
            assert!(!names_method(name), "{name}");
        }
    }

    #[test]
    fn headers_that_change_a_request_are_known_by_any_alias() {
        for name in ["x-http-method", "destination", "x_original_url", "content_type"] {
            assert!(changes_request(name), "{name}");
        }
        assert!(!changes_request("authorization"));
    }

    #[test]
    fn destination_is_read_without_its_host() {
        let headers = &[("destination", "https://files.example/a/b")];
        let request = HttpRequest { headers, ..HttpRequest::default() };
        assert_eq!(request.destination().unwrap().written, "/a/b");
    }

    #[test]
    fn read_has_a_body_if_it_sends_or_announces_one() {
        for (headers, body, expected) in [
            (&[][..], "a", true),
            (&[("content-length", "1")], "", true),
            (&[("transfer-encoding", "chunked")], "", true),
            (&[("content-length", "0")], "", false),
        ] {
            let body = body.as_bytes();
            let request = HttpRequest { method: "GET", headers, body, ..HttpRequest::default() };
            assert_eq!(request.is_read_with_body(), expected, "{headers:?}");
        }
    }
}
