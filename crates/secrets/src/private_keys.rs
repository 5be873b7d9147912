//! Recognises private keys in the PEM format (RFC 7468) and in OpenPGP's, even if the whole file is
//! encoded in Base64 again, as in a Kubernetes Secret.

use std::{ops::Range, sync::LazyLock};

use base64::{Engine, engine::general_purpose::STANDARD};
use memchr::{memchr_iter, memmem::Finder};

use crate::{
    encoding::length_of,
    values::{MIN_RANDOM_BYTES, has_both_cases},
};

const BEGIN: &str = "-----BEGIN ";

/// The longest label of a PEM block that is read, such as `ENCRYPTED PRIVATE KEY`.
const MAX_LABEL_BYTES: usize = 40;

/// The shortest text with a key.
pub(crate) const MIN_BYTES: usize = BEGIN.len() + "PRIVATE KEY-----".len() + "=-----END".len();

static BEGIN_FINDER: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(BEGIN));

/// `PRIVATE KEY` in Base64, from its first, second and third letter. Wherever the label starts, one
/// of these letters starts a group of three bytes. Each has the offset of a `V`, so that one search
/// finds all three.
const ENCODED_LABELS: [(&str, usize); 3] =
    [("UFJJVkFURSBL", 4), ("UklWQVRFIEtF", 5), ("SVZBVEUgS0VZ", 1)];

/// The ranges that hold the keys' own lines, without their labels.
pub(crate) fn lines(text: &str) -> Vec<Range<usize>> {
    let mut lines = Vec::new();
    for at in BEGIN_FINDER.find_iter(text.as_bytes()) {
        lines.extend(lines_after_label(text, at + BEGIN.len(), "PRIVATE KEY"));
    }

    let bytes = text.as_bytes();
    let mut labels = memchr_iter(b'V', bytes).filter_map(|at| encoded_label(bytes, at)).peekable();
    while let Some(start) = labels.next() {
        lines.extend(encoded_lines(text, start..labels.peek().map_or(text.len(), |next| *next)));
    }
    lines
}

/// The start of the encoded label whose `V` is at `at`.
fn encoded_label(text: &[u8], at: usize) -> Option<usize> {
    ENCODED_LABELS.iter().find_map(|(label, offset)| {
        at.checked_sub(*offset).filter(|&start| text[start..].starts_with(label.as_bytes()))
    })
}

/// The lines of the block whose label starts at `start`, if the label contains `words`.
fn lines_after_label(text: &str, start: usize, words: &str) -> Vec<Range<usize>> {
    let head = &text[start..text.floor_char_boundary(start + MAX_LABEL_BYTES)];
    match head.split_once("-----") {
        Some((label, _)) if label.contains(words) => {
            body_lines(text, start + label.len() + "-----".len())
        }
        Some(_) | None => Vec::new(),
    }
}

/// The parts of an encoded block that hold the key, one for each line of `text`. Whatever follows
/// the key is not among them, because it could be a script.
fn encoded_lines(text: &str, block: Range<usize>) -> Vec<Range<usize>> {
    let mut offsets = Vec::new();
    let mut start = block.start;
    while let length @ 1.. = length_of(&text[start..block.end], |b| is_base64(b) && b != b'=') {
        offsets.extend(start..start + length);
        start += length;
        start += line_break_length(&text[start..block.end]);
    }
    offsets.truncate(offsets.len() / 4 * 4);

    let encoded: Vec<u8> = offsets.iter().map(|&at| text.as_bytes()[at]).collect();
    let decoded = STANDARD.decode(encoded).unwrap_or_default();
    let decoded = decoded.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let lines = lines_after_label(decoded, 0, "IVATE KEY");
    let Some((first, last)) = lines.first().zip(lines.last()) else { return Vec::new() };

    let key = &offsets[first.start * 4 / 3..(last.end * 4).div_ceil(3)];
    key.chunk_by(|one, next| one + 1 == *next).map(|run| run[0]..run[0] + run.len()).collect()
}

fn is_base64(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'=')
}

/// Whether one of [`lines`] cannot be a command. A command is short or in lower case,
/// but slashes could pad its path.
pub(crate) fn is_surely_key_line(line: &str) -> bool {
    (line.len() >= MIN_RANDOM_BYTES || line.ends_with('='))
        && has_both_cases(line)
        && !line.contains("///")
}

/// The lines of the PEM block whose body starts at `start`.
fn body_lines(text: &str, mut start: usize) -> Vec<Range<usize>> {
    let mut lines = Vec::new();
    loop {
        start += line_break_length(&text[start..]);
        let length = length_of(&text[start..], is_base64);
        let rest = &text[start + length..];

        if lines.is_empty() && length > 0 && rest.starts_with([':', '-']) && !is_end(rest) {
            // A header, such as `Proc-Type: 4,ENCRYPTED`.
            let end = ["\n", "\\n", "-----"];
            let mut offsets = rest.char_indices().map(|(at, _)| at);
            let header = offsets.find(|&at| end.iter().any(|end| rest[at..].starts_with(end)));
            start += length + header.unwrap_or(rest.len());
        } else if length >= MIN_RANDOM_BYTES || length > 0 && is_end(rest) {
            lines.push(start..start + length);
            start += length;
        } else {
            return lines;
        }
    }
}

fn is_end(text: &str) -> bool {
    text[line_break_length(text)..].starts_with("-----END")
}

/// The length of the leading white space. It may be escaped, as in a key within quoted JSON.
pub(crate) fn line_break_length(text: &str) -> usize {
    let mut rest = text.trim_ascii_start();
    while let Some(after) = rest.strip_prefix("\\n").or(rest.strip_prefix("\\r")) {
        rest = after.trim_ascii_start();
    }
    text.len() - rest.len()
}
