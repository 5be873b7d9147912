//! Keeps SQL comments visible. An approver who doesn't see one reads a condition that the database
//! ignores, or overlooks words that it runs.

use std::ops::Range;

/// These remove the rest of a line. `#` is MySQL's.
const LINE_COMMENT_MARKERS: [&str; 2] = ["--", "#"];

/// A block comment can replace a space, so a statement may continue after one of these.
const BLOCK_COMMENT_MARKERS: [&str; 2] = ["/*", "*/"];

/// The parts of a secret that can be hidden if `text` may be SQL, in ascending order. None is
/// empty.
///
/// Many passwords and tokens contain a line comment's marker by chance, so only the marker stays
/// visible. Hiding ends at a block comment.
pub fn without_comment_markers(text: &str, secret: Range<usize>) -> Vec<Range<usize>> {
    let mut value = &text[secret.clone()];
    // The second character of a marker could follow, perhaps percent-encoded.
    if text[secret.end..].starts_with(['%', '*']) {
        value = value.trim_end_matches(['-', '/', '*']);
    }
    if let Some(at) = BLOCK_COMMENT_MARKERS.iter().filter_map(|marker| value.find(marker)).min() {
        value = &value[..at];
    }

    let mut parts = Vec::new();
    let mut start = 0;
    for (at, _) in value.match_indices(['-', '#']) {
        let marker = LINE_COMMENT_MARKERS.iter().find(|marker| value[at..].starts_with(**marker));
        if let Some(marker) = marker {
            parts.push(secret.start + start..secret.start + at);
            start = at + marker.len();
        }
    }
    parts.push(secret.start + start..secret.start + value.len());
    parts.retain(|part| !part.is_empty());
    parts
}
