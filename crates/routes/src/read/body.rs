//! A request's body, as far as the policy needs it.

use approval_api::json;
use serde_json::value::RawValue;

use super::{
    form_fields::{Field, pairs},
    multipart::Multipart,
};
use crate::HttpRequest;

/// The kind of a body, according to its content type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyKind {
    Empty,
    Json,
    /// `application/x-www-form-urlencoded`, or a `POST` without a type, which Rack reads as a form.
    Form,
    Multipart,
    /// A type in which no backend looks for fields, such as an image.
    Other,
    /// The content type names two kinds, so backends disagree about it.
    Mixed,
}

#[derive(Debug)]
pub(crate) struct Body<'a> {
    pub(crate) kind: BodyKind,
    pub(crate) bytes: &'a [u8],
    /// The body if it is valid JSON, regardless of its content type.
    pub(crate) json: Option<&'a RawValue>,
    /// The fields of a form.
    pub(crate) form: Vec<Field>,
    pub(crate) multipart: Option<Multipart<'a>>,
    /// Whether we have the complete body.
    pub(crate) is_complete: bool,
    /// The proxy's limit in bytes, if the body has reached it.
    pub(crate) reached_limit: Option<usize>,
    /// Set if the body is ambiguous: why backends may find different fields in it.
    pub(crate) error: Option<&'static str>,
    /// The parts of a gRPC message that approvers see only as a hash.
    pub(crate) unknown: Vec<String>,
}

impl<'a> Body<'a> {
    /// `max_bytes` is the maximum body size that the proxy forwards. With `assume_json`, a body
    /// without a type is JSON.
    pub(crate) fn read(request: &HttpRequest<'a>, max_bytes: usize, assume_json: bool) -> Self {
        let bytes = request.body;
        let (kind, has_unambiguous_type) = body_kind(request, assume_json);
        let encoding = request.header("content-encoding").unwrap_or("identity");
        let has_unambiguous_headers =
            has_unambiguous_type && encoding.trim().eq_ignore_ascii_case("identity");

        let may_be_json = kind == BodyKind::Json || starts_with_bracket(bytes);
        let parsed_json = if may_be_json { Some(json::written(bytes)) } else { None };
        let json = match parsed_json {
            Some(Ok(json)) if has_unambiguous_headers && kind != BodyKind::Mixed => Some(json),
            _ => None,
        };

        let multipart = match request.header("content-type") {
            Some(content_type) if kind == BodyKind::Multipart => {
                Multipart::parse(content_type, bytes)
            }
            Some(_) | None => None,
        };
        let form = match (kind, &multipart) {
            (BodyKind::Form, _) => pairs(&String::from_utf8_lossy(bytes)),
            (BodyKind::Multipart, Some(multipart)) => fields(multipart),
            (BodyKind::Multipart, None) => possible_values(bytes),
            (BodyKind::Empty | BodyKind::Json | BodyKind::Other | BodyKind::Mixed, _) => Vec::new(),
        };

        let error =
            ambiguity(kind, has_unambiguous_headers, parsed_json.as_ref(), multipart.as_ref());
        let is_complete = is_complete(request, json, max_bytes);
        let length = request.header("content-length").and_then(|text| text.parse::<usize>().ok());
        let reached_limit = (length.unwrap_or(bytes.len()) >= max_bytes).then_some(max_bytes);
        Self {
            kind,
            bytes,
            json,
            form,
            multipart,
            is_complete,
            reached_limit,
            error,
            unknown: Vec::new(),
        }
    }

    /// A complete body in another format, and its JSON if it could be decoded.
    pub(crate) fn decoded(
        bytes: &'a [u8],
        json: Option<&'a RawValue>,
        unknown: Vec<String>,
    ) -> Self {
        let kind = if json.is_some() { BodyKind::Json } else { BodyKind::Other };
        Self {
            kind,
            bytes,
            json,
            form: Vec::new(),
            multipart: None,
            is_complete: true,
            reached_limit: None,
            error: None,
            unknown,
        }
    }

    /// The JSON fields, regardless of the body's content type.
    pub(crate) fn members(&self) -> Vec<Field> {
        let members = self.json.and_then(json::members).unwrap_or_default();
        members
            .into_iter()
            .map(|(name, value)| {
                (name, json::text(value).unwrap_or_else(|| value.get().to_owned()))
            })
            .collect()
    }
}

/// The kind of a request's body, and whether all backends interpret the content type the same way.
fn body_kind(request: &HttpRequest<'_>, assume_json: bool) -> (BodyKind, bool) {
    let is_empty = request.body.is_empty();
    if is_empty && !request.says_partial() && request.length_proves_complete() {
        return (BodyKind::Empty, true);
    }
    let is_safe_method = ["GET", "HEAD", "OPTIONS"].contains(&request.method);
    match request.header("content-type").map(str::to_ascii_lowercase) {
        // A proxy that sends only headers cannot prove that a `GET` has no body. Assume that it has
        // none, so that pages on a gated path can still be read behind such a proxy.
        None if is_empty && is_safe_method => (BodyKind::Empty, true),
        Some(text) if may_be_json_labelled_grpc(&text, request.body) => (BodyKind::Mixed, false),
        Some(text) if !text.trim().is_empty() => content_type_kind(&text),
        Some(_) | None if assume_json => (BodyKind::Json, true),
        Some(_) | None if request.is(&["POST"]) => (BodyKind::Form, true),
        // S3 clients upload objects without a type.
        Some(_) | None => (BodyKind::Other, true),
    }
}

/// Whether a body has a type such as `application/grpc+json`, but begins with a byte other than
/// gRPC's flag, which is 0 or 1. Some backends parse any `+json` body as JSON.
fn may_be_json_labelled_grpc(content_type: &str, bytes: &[u8]) -> bool {
    content_type.contains("application/grpc")
        && content_type.contains("json")
        && bytes.first().is_some_and(|flag| *flag > 1)
}

/// Why backends may find different fields in a body. Completes the sentence "the body ...".
///
/// `parsed_json` is `None` if neither the body's kind nor an opening bracket suggests JSON.
fn ambiguity(
    kind: BodyKind,
    has_unambiguous_headers: bool,
    parsed_json: Option<&serde_json::Result<&RawValue>>,
    multipart: Option<&Multipart<'_>>,
) -> Option<&'static str> {
    const UNREADABLE: &str = "is ambiguous: send it uncompressed, in UTF-8 and with a Content-Type";
    match (kind, parsed_json) {
        (BodyKind::Empty | BodyKind::Other, _) => None,
        (BodyKind::Mixed, _) => Some("has a Content-Type with two media types"),
        (BodyKind::Form | BodyKind::Multipart, Some(_)) => Some("looks like JSON, but is a form"),
        (BodyKind::Multipart, None) if multipart.is_none() => {
            Some("is a malformed or ambiguous multipart form")
        }
        _ if !has_unambiguous_headers => Some(UNREADABLE),
        (BodyKind::Json, Some(Err(error))) if error.is_data() => {
            Some("has a duplicate field, or is nested more than 32 levels deep")
        }
        (BodyKind::Json, Some(Err(_))) => Some(UNREADABLE),
        (BodyKind::Json | BodyKind::Form | BodyKind::Multipart, _) => None,
    }
}

/// Whether the request proves that the proxy has sent the complete body.
fn is_complete(request: &HttpRequest<'_>, json: Option<&RawValue>, max_bytes: usize) -> bool {
    if request.says_partial() {
        return false;
    }
    if request.length_proves_complete() {
        return true;
    }
    // Without a length, the closing bracket of valid JSON marks the end, unless the body has
    // reached the limit at which the proxy truncates it.
    let has_closing_bracket = json.is_some() && starts_with_bracket(request.body);
    request.header("content-length").is_none()
        && has_closing_bracket
        && request.body.len() < max_bytes
}

fn starts_with_bracket(bytes: &[u8]) -> bool {
    matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..])
}

/// Each name of each part, with the first line of its value.
fn fields(form: &Multipart<'_>) -> Vec<Field> {
    let mut fields = Vec::new();
    for part in &form.parts {
        let line = part.value.split(|byte| b"\r\n".contains(byte)).next().unwrap_or_default();
        for name in [&part.name].into_iter().chain(&part.aliases) {
            fields.push((name.to_ascii_lowercase(), String::from_utf8_lossy(line).into_owned()));
        }
    }
    fields
}

/// The lines that a lenient backend may take for values in a malformed multipart form. One could be
/// the path of a gated route.
fn possible_values(bytes: &[u8]) -> Vec<Field> {
    let text = String::from_utf8_lossy(bytes);
    let lines = text.lines().zip(text.lines().skip(1));
    let values = lines.filter(|(previous, line)| previous.is_empty() && line.contains('/'));
    values.map(|(_, line)| (String::new(), line.to_owned())).collect()
}

/// ASCII-compatible charsets. In others, such as UTF-7, a string can hide a name.
const ASCII_CHARSETS: [&str; 5] = ["utf-8", "utf8", "us-ascii", "iso-8859-1", "windows-1252"];

/// The kind of a lower-case content type, and whether all backends interpret it the same way. Some
/// backends look for a word such as `json` anywhere in the header.
fn content_type_kind(content_type: &str) -> (BodyKind, bool) {
    // The bare letters `json` can appear in a random boundary, and in `application/grpc+json`.
    let needs_slash =
        content_type.starts_with("multipart/") || content_type.contains("application/grpc");
    let json = if needs_slash { "/json" } else { "json" };
    let kinds = ["application/grpc", "multipart", "urlencoded", json];
    let kind = match content_type.trim() {
        _ if kinds.into_iter().filter(|&word| content_type.contains(word)).count() > 1 => {
            BodyKind::Mixed
        }
        text if text.starts_with("application/grpc") => BodyKind::Other,
        text if text.contains("multipart") => BodyKind::Multipart,
        text if text.contains("json") => BodyKind::Json,
        text if text.contains("form") => BodyKind::Form,
        _ => BodyKind::Other,
    };

    let mut parts = content_type.split(';').map(str::trim);
    let has_one_media_type = parts.next().is_some_and(|media| {
        media.chars().all(|c| c.is_ascii_alphanumeric() || "/+-._".contains(c))
    });
    let is_ascii_compatible = parts.all(|parameter| match parameter.strip_prefix("charset=") {
        Some(charset) => ASCII_CHARSETS.contains(&charset.trim_matches('"')),
        None => !parameter.contains("charset"),
    });
    (kind, has_one_media_type && is_ascii_compatible)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BODY_BYTES: usize = 40;

    fn read<'a>(headers: &'a [(&'a str, &'a str)], body: &'a str) -> Body<'a> {
        let body = body.as_bytes();
        let request = HttpRequest { method: "POST", headers, body, ..HttpRequest::default() };
        Body::read(&request, MAX_BODY_BYTES, false)
    }

    #[test]
    fn content_type_is_recognised_in_its_usual_forms() {
        for (content_type, expected, is_usual) in [
            ("APPLICATION/JSON ; charset=\"UTF-8\"", BodyKind::Json, true),
            ("application/vnd.api+json; profile=x", BodyKind::Json, true),
            ("application/x-www-form-urlencoded", BodyKind::Form, true),
            ("application/grpc-web+json", BodyKind::Other, true),
            ("multipart/related; boundary=x", BodyKind::Multipart, true),
            ("text/plain", BodyKind::Other, true),
            ("application/json; charset=utf-7", BodyKind::Json, false),
            ("application/json; charset='utf-8'", BodyKind::Json, false),
            ("application/json; charset*=utf-8''utf-7", BodyKind::Json, false),
            ("text/plain, application/json", BodyKind::Json, false),
            ("application/x-www-form-urlencoded x", BodyKind::Form, false),
        ] {
            let found = content_type_kind(&content_type.to_ascii_lowercase());
            assert_eq!(found, (expected, is_usual), "{content_type}");
        }

        let empty = [("content-type", "application/json"), ("content-length", "0")];
        assert_eq!(read(&empty, "").kind, BodyKind::Empty);
        assert_eq!(read(&[("content-type", "APPLICATION/JSON")], "{}").kind, BodyKind::Json);
    }

    #[test]
    fn fields_are_found_in_json_forms_and_multipart() {
        let names = |headers: &[(&str, &str)], body: &str| {
            let body = read(headers, body);
            let fields = body.members().into_iter().chain(body.form);
            fields.map(|(name, value)| format!("{name}={value}|")).collect::<String>()
        };
        assert_eq!(names(&[], r#"{"a":"&b=1&"}"#), r#"a=&b=1&|{"a":"=|b=1|"}=|"#);
        let form = "--x\r\nContent-Disposition: form-data; name=\"a b\"; filename=\"c\"\r\n\r\n1\r\n2\r\n--x--";
        let multipart = [("content-type", "multipart/form-data; boundary=x")];
        assert_eq!(names(&multipart, form), "a b=1|c=1|");
        assert_eq!(names(&[("content-type", "text/plain")], "a=1"), "");
    }

    #[test]
    fn ambiguous_body_is_an_error() {
        for (content_type, body, is_error) in [
            ("application/json", r#"{"a":1,"a":2}"#, true),
            ("application/json", "{'a':1}", true),
            ("application/json; charset=utf-7", "{}", true),
            ("application/x-www-form-urlencoded", "{}", true),
            ("text/plain", r#"{"a":1,"a":2}"#, false),
        ] {
            let headers = [("content-type", content_type)];
            assert_eq!(read(&headers, body).error.is_some(), is_error, "{content_type} {body}");
        }
        let gzip = [("content-type", "application/json"), ("content-encoding", "gzip")];
        assert!(read(&gzip, "{}").error.is_some());
    }

    #[test]
    fn body_is_complete_if_its_length_or_closing_bracket_proves_it() {
        let grpc = ("content-type", "application/grpc");
        let partial = "x-envoy-auth-partial-body";
        let long = format!("[{}]", " ".repeat(MAX_BODY_BYTES - 2));

        for (headers, body, expected) in [
            (&[][..], "", true),
            (&[("content-length", "2")], "ab", true),
            (&[("content-length", "3")], "ab", false),
            (&[("content-length", "x")], "ab", false),
            (&[("content-length", "2"), (partial, "true")], "ab", false),
            (&[(partial, "false")], "ab", false),
            (&[("transfer-encoding", "chunked")], "", false),
            (&[("content-type", "text/plain")], "", false),
            (&[("content-type", "text/plain"), ("content-length", "0")], "", true),
            (&[grpc], "\0\0\0\0\x02ab", true),
            (&[grpc], "\0\0\0\0\x03ab", false),
            (&[grpc], "\0\0", false),
            (&[("content-type", "application/json")], r#"{"a":1} "#, true),
            (&[("content-type", "application/json")], r#"{"a":1}{"#, false),
            (&[("content-type", "application/json")], "1", false),
            (&[("content-type", "application/json")], &long, false),
            (&[(partial, "true")], "{}", false),
            (&[("content-length", "3")], "{}", false),
        ] {
            let body = body.as_bytes();
            let request = HttpRequest { method: "POST", headers, body, ..HttpRequest::default() };
            assert_eq!(
                Body::read(&request, MAX_BODY_BYTES, false).is_complete,
                expected,
                "{headers:?} {body:?}"
            );
        }
    }
}
