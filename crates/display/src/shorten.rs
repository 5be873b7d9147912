//! Shortens a name or a value for a summary.

/// The maximum length of a name or a value. The request itself shows all of it.
pub(super) const MAX_CHARS: usize = 60;

/// How many characters precede a difference that is too far into its line to be seen otherwise.
pub(super) const LEAD_CHARS: usize = 20;

/// The length of an MD5 digest, the shortest in common use.
const MIN_DIGEST_CHARS: usize = 32;

/// The number of digits in a shortened digest, which is enough to recognise a commit.
const SHORT_DIGEST_CHARS: usize = 12;

/// Whether a value, with or without its quotes, looks like a digest or a commit. A long decimal
/// number doesn't count, because it may be an amount.
pub fn is_digest(value: &str) -> bool {
    let digits = value.trim_matches('"');
    digits.len() >= MIN_DIGEST_CHARS
        && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
        && digits.bytes().any(|byte| byte.is_ascii_alphabetic())
}

/// The part of a digest that includes the digit at `position`: its start, if possible.
pub(super) fn digest_excerpt(digits: &str, position: usize) -> String {
    let start = (position + 1).saturating_sub(SHORT_DIGEST_CHARS);
    let shown: String = digits.chars().skip(start).take(SHORT_DIGEST_CHARS).collect();
    let before = if start > 0 { "…" } else { "" };
    let after = if start + shown.len() < digits.len() { "…" } else { "" };
    format!("{before}{shown}{after}")
}

/// The part of a line that includes the byte `position`. An ellipsis marks omitted text.
pub fn excerpt(text: &str, position: usize) -> String {
    let before = text.get(..position).unwrap_or_default();
    let line = before.rsplit('\n').next().unwrap_or_default();
    let lead = match line.chars().count() {
        count if count + LEAD_CHARS <= MAX_CHARS => line.len(),
        _ => line.chars().rev().take(LEAD_CHARS).map(char::len_utf8).sum(),
    };
    let rest = &text[before.len() - lead..];
    let shown: String = rest.chars().take_while(|c| *c != '\n').take(MAX_CHARS).collect();
    let start = if rest.len() < text.len() { "…" } else { "" };
    let end = if shown == rest.strip_suffix('\n').unwrap_or(rest) { "" } else { "…" };
    format!("{start}{shown}{end}")
}
