//! Shortens a name or a value for a summary.

/// The maximum length of a name or a value. The request itself shows all of it.
pub(super) const MAX_CHARS: usize = 60;

/// How many characters precede a difference that is too far into its line to be seen otherwise.
pub(super) const LEAD_CHARS: usize = 20;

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
