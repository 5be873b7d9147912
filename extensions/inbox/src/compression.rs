//! Compresses a request's large parameters, and nothing else on its page.
//!
//! A page mixes a requester's text with text that the requester may not read, such as other
//! requests and the reasons for stops. If they were compressed together, the size of the response
//! would reveal whether they match (BREACH). So the gzip stream has one independent part for each
//! request's parameters, and the rest in stored blocks. A compression middleware cannot do that.

use std::io::{self, Write};

use anyhow::Result;
use askama::Template;
use axum::{
    http::{HeaderMap, StatusCode, header},
    response::{Html, IntoResponse, Response},
};
use flate2::{Compression, Crc, write::DeflateEncoder};

/// Templates put this before and after one request's own parameters. It is removed from the page.
/// No requester can write it, because their `<` is escaped.
pub(crate) const BOUNDARY: &str = "<!--parameters-->";

/// Less HTML is not worth compressing.
const MIN_COMPRESSED_BYTES: usize = 8 * 1024;

/// RFC 1952, section 2.3: deflate, without a name, a time or an operating system.
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];

/// RFC 1951, section 3.2.4: an empty stored block that is marked as the last.
const FINAL_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];

/// Whether `Accept-Encoding` names gzip, with a weight above zero.
pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter();
    let mut codings =
        values.filter_map(|value| value.to_str().ok()).flat_map(|list| list.split(','));
    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        name.trim().eq_ignore_ascii_case("gzip")
            && weight.contains(|c: char| matches!(c, '1'..='9'))
    })
}

/// Renders a page that has parameters. This is slow for a large context, so call it only with a
/// permit of [`Admission::layouts`](crate::admission::Admission::layouts).
pub(crate) fn render_with_parameters(
    status: StatusCode,
    page: &impl Template,
    accepts_gzip: bool,
) -> Response {
    match encode(page, accepts_gzip) {
        Ok(response) => (status, response).into_response(),
        Err(error) => {
            tracing::error!(%error, "cannot make a page");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

fn encode(page: &impl Template, accepts_gzip: bool) -> Result<Response> {
    let html = page.render()?;
    if accepts_gzip && parts(&html).any(|part| part.is_compressed) {
        let headers = [(header::CONTENT_ENCODING, "gzip"), (header::VARY, "accept-encoding")];
        return Ok((headers, Html(gzip(&html)?)).into_response());
    }
    Ok(Html(html.replace(BOUNDARY, "")).into_response())
}

/// The HTML between two boundaries, or before the first or after the last.
struct Part<'a> {
    bytes: &'a [u8],
    is_compressed: bool,
}

fn parts(html: &str) -> impl Iterator<Item = Part<'_>> {
    let are_parameters = [false, true].into_iter().cycle();
    html.split(BOUNDARY).zip(are_parameters).map(|(text, is_parameters)| Part {
        bytes: text.as_bytes(),
        is_compressed: is_parameters && text.len() >= MIN_COMPRESSED_BYTES,
    })
}

fn gzip(html: &str) -> io::Result<Vec<u8>> {
    let mut stream = GZIP_HEADER.to_vec();
    let mut checksum = Crc::new();
    for part in parts(html) {
        checksum.update(part.bytes);
        if part.is_compressed {
            // A new encoder cannot refer to earlier parts. `flush_finish` leaves the stream open.
            let mut encoder = DeflateEncoder::new(stream, Compression::default());
            encoder.write_all(part.bytes)?;
            stream = encoder.flush_finish()?;
        } else {
            append_stored(&mut stream, part.bytes);
        }
    }

    stream.extend(FINAL_BLOCK);
    stream.extend(checksum.sum().to_le_bytes());
    stream.extend(checksum.amount().to_le_bytes());
    Ok(stream)
}

/// Appends uncompressed blocks (RFC 1951, section 3.2.4), whose size depends only on the length.
fn append_stored(stream: &mut Vec<u8>, bytes: &[u8]) {
    for block in bytes.chunks(u16::MAX.into()) {
        let length = block.len() as u16;
        stream.push(0);
        stream.extend(length.to_le_bytes());
        stream.extend((!length).to_le_bytes());
        stream.extend_from_slice(block);
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;
    use flate2::read::GzDecoder;

    use super::*;

    fn parameters(text: &str) -> String {
        format!("{BOUNDARY}{}{text}{BOUNDARY}", "<dd>é</dd>".repeat(2_000))
    }

    #[test]
    fn decoder_gets_the_page_without_its_boundaries() {
        let long = "x".repeat(150_000);
        let small = format!("{BOUNDARY}small{BOUNDARY}");
        let html = format!("<p>{}{}{long}{small}</p>", parameters("a"), parameters("b"));

        let stream = gzip(&html).unwrap();

        let decoded = io::read_to_string(GzDecoder::new(stream.as_slice())).unwrap();
        assert_eq!(decoded, html.replace(BOUNDARY, ""));
        assert!((long.len()..long.len() + 1_000).contains(&stream.len()), "{}", stream.len());
    }

    #[test]
    fn size_does_not_reveal_whether_a_guess_matches_other_text() {
        let guess = "the merger with Initech";
        let size = |hidden: &str| {
            let html =
                format!("{hidden}{guess}{}{hidden}{}", parameters(guess), parameters(hidden));
            gzip(&html).unwrap().len() - gzip(&parameters(hidden)).unwrap().len()
        };

        assert_eq!(size(guess), size("a layoff of 250 workers"));
    }

    #[test]
    fn gzip_must_be_named_with_a_weight_above_zero() {
        for (value, expected) in [
            ("gzip, deflate, br, zstd", true),
            ("br;q=1.0, GZIP;q=0.5", true),
            ("gzip;q=0.000, br", false),
            ("identity", false),
            ("", false),
        ] {
            let value = HeaderValue::from_static(value);
            let headers = HeaderMap::from_iter([(header::ACCEPT_ENCODING, value)]);
            assert_eq!(accepts_gzip(&headers), expected, "{headers:?}");
        }
    }
}
