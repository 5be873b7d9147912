//! Multipart bodies (RFC 2046, section 5.1.1, and RFC 7578).
//!
//! `mime` parses the parameters, and `httparse` the headers. Backends disagree about preambles,
//! repeated parameters and encodings, so a form with any of these is not accepted.

use std::collections::BTreeMap;

use httparse::{EMPTY_HEADER, Status, parse_headers};
use memchr::memmem;
use mime::Mime;

const MAX_HEADERS_PER_PART: usize = 8;
const IDENTITY_ENCODINGS: [&str; 3] = ["7bit", "8bit", "binary"];

#[derive(Debug)]
pub(crate) struct Multipart<'a> {
    /// The content type without the boundary, which clients choose anew for each attempt.
    pub(crate) content_type: String,
    pub(crate) parts: Vec<Part<'a>>,
}

#[derive(Debug)]
pub(crate) struct Part<'a> {
    /// The field's name. Empty if it has none.
    pub(crate) name: String,
    /// The part's file name and `Content-ID`, which some backends use as the field's name.
    pub(crate) aliases: Vec<String>,
    /// All between the boundary and the value.
    pub(crate) head: &'a [u8],
    pub(crate) value: &'a [u8],
}

impl<'a> Multipart<'a> {
    /// `None` if the body is malformed, incomplete or ambiguous.
    pub(crate) fn parse(content_type: &str, body: &'a [u8]) -> Option<Self> {
        let known = ["boundary", "charset", "start", "type"];
        let (mut content_type, mut parameters) = parse_parameters(content_type, &known)?;
        let boundary = parameters.remove("boundary")?;
        if boundary.is_empty() || boundary.contains([' ', ',', ';']) {
            return None;
        }
        content_type.extend(parameters.iter().map(|(name, value)| format!("; {name}={value:?}")));

        let delimiter = format!("--{boundary}");
        let finder = memmem::Finder::new(&delimiter);
        let mut rest = body.strip_prefix(delimiter.as_bytes())?;
        let mut parts = Vec::new();
        while rest.trim_ascii_end() != b"--" {
            let end = finder.find(rest)?;
            parts.push(Part::parse(rest[..end].strip_suffix(b"\r\n")?)?);
            rest = &rest[end + delimiter.len()..];
        }
        Some(Self { content_type, parts })
    }
}

impl<'a> Part<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (head, value) = bytes.split_at(memmem::find(bytes, b"\r\n\r\n")? + 4);
        let lines = head.strip_prefix(b"\r\n")?;
        let has_bare_line_feed = head.windows(2).any(|pair| pair[0] != b'\r' && pair[1] == b'\n');
        let mut headers = [EMPTY_HEADER; MAX_HEADERS_PER_PART];
        let headers = match parse_headers(lines, &mut headers) {
            Ok(Status::Complete((_, headers))) if !has_bare_line_feed => headers,
            _ => return None,
        };

        let mut name = None;
        let mut aliases = Vec::new();
        for header in headers {
            let text = String::from_utf8_lossy(header.value);
            let lowercase = text.to_ascii_lowercase();
            match header.name.to_ascii_lowercase().as_str() {
                "content-disposition" if name.is_none() => {
                    let mut parameters = parse_disposition(&text)?;
                    name = Some(parameters.remove("name").unwrap_or_default());
                    aliases.extend(parameters.remove("filename"));
                }
                "content-disposition" => return None,
                "content-transfer-encoding" if !IDENTITY_ENCODINGS.contains(&&*lowercase) => {
                    return None;
                }
                _ if lowercase.contains("name=") || lowercase.contains("multipart/") => {
                    return None;
                }
                "content-id" => aliases.push(text.into_owned()),
                _ => {}
            }
        }

        Some(Self { name: name.unwrap_or_default(), aliases, head, value })
    }
}

/// A disposition's parameters have the syntax of a media type's (RFC 2183, section 2).
fn parse_disposition(text: &str) -> Option<BTreeMap<String, String>> {
    // Browsers send this for an empty file input, and `mime` 0.3.17 rejects an empty value.
    let text = text.strip_suffix("; filename=\"\"").unwrap_or(text);
    let known = ["filename", "filename*", "name"];
    parse_parameters(&format!("disposition/{text}"), &known).map(|(_, parameters)| parameters)
}

/// A media type and its parameters. `None` if one is unknown, repeated, or could hide another.
fn parse_parameters(text: &str, known: &[&str]) -> Option<(String, BTreeMap<String, String>)> {
    let media_type: Mime = text.parse().ok()?;
    let mut parameters = BTreeMap::new();
    for (name, value) in media_type.params() {
        let lowercase = value.as_str().to_ascii_lowercase();
        let is_plain =
            ["\\", "\"", "name=", "boundary="].iter().all(|mark| !lowercase.contains(mark));
        let is_first = parameters.insert(name.to_string(), value.to_string()).is_none();
        if !(is_plain && is_first && known.contains(&name.as_str())) {
            return None;
        }
    }
    Some((media_type.essence_str().to_owned(), parameters))
}
