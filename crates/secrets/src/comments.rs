//! Keeps SQL comments visible. An approver who doesn't see one reads a condition that the database
//! ignores, or overlooks words that it runs.

use std::ops::Range;

/// These remove the rest of a line. `#` is MySQL's.
const LINE_COMMENTS: [&str; 2] = ["--", "#"];

/// A block comment can replace a space, so a statement may continue after one of these.
const BLOCK_COMMENT_MARKS: [&str; 2] = ["/*", "*/"];

/// The parts of a secret that can be hidden if `text` may be SQL, in ascending order. None is
/// empty.
///
/// Many passwords and tokens contain the mark of a line comment by chance, so only the mark itself
/// stays visible. Hiding ends at a block comment.
pub fn without_comment_marks(text: &str, secret: Range<usize>) -> Vec<Range<usize>> {
    let mut value = &text[secret.clone()];
    // The second character of a mark could follow, perhaps percent-encoded.
    if text[secret.end..].starts_with(['%', '*']) {
        value = value.trim_end_matches(['-', '/', '*']);
    }
    if let Some(at) = BLOCK_COMMENT_MARKS.iter().filter_map(|mark| value.find(mark)).min() {
        value = &value[..at];
    }

    let mut parts = Vec::new();
    let mut start = 0;
    for (at, _) in value.match_indices(['-', '#']) {
        if let Some(mark) = LINE_COMMENTS.iter().find(|mark| value[at..].starts_with(**mark)) {
            if start < at {
                parts.push(secret.start + start..secret.start + at);
            }
            start = at + mark.len();
        }
    }
    if start < value.len() {
        parts.push(secret.start + start..secret.start + value.len());
    }
    parts
}
