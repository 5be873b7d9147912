//! Paths can hold secrets, so only their templates are stored and logged.

use std::borrow::Cow;

use crate::{Routes, advice::words, read::path::Path};

/// Stands for a segment that a group's path template does not keep.
pub const ID: &str = "{id}";

/// Stands for the segments after the first [`MAX_SEGMENTS`].
const REST: &str = "{rest...}";

const MAX_SEGMENTS: usize = 16;

/// The longest word that is kept. Long enough for `git-upload-archive`.
const MAX_WORD_BYTES: usize = 20;

/// Maximum number of consecutive letters. Longer runs are rarely words, and can be tokens.
const MAX_LETTERS: usize = 13;

impl Routes {
    /// The path with [`ID`] for each segment that no route names, unless it is a short lower-case
    /// word. It keeps what decides the route: an encoded slash as `{id}%2F{id}`, other escapes as
    /// `{id}%25{id}`, and empty and dot segments.
    pub(super) fn path_template(&self, path: &Path<'_>) -> String {
        let segments: Vec<Cow<'_, str>> = match &path.segments {
            Some(segments) => segments.iter().map(|one| self.segment_template(one)).collect(),
            None => {
                let written = path.written.strip_prefix('/').unwrap_or(path.written);
                let templates =
                    written.split('/').take(MAX_SEGMENTS + 1).map(|segment| match segment {
                        "" | "." | ".." => Cow::from(segment),
                        _ if segment.contains('%') => ID.into(),
                        _ => self.segment_template(segment),
                    });
                templates.collect()
            }
        };

        let kept = segments.iter().map(|segment| &**segment).take(MAX_SEGMENTS);
        let rest = (segments.len() > MAX_SEGMENTS).then_some(REST);
        format!("/{}", kept.chain(rest).collect::<Vec<_>>().join("/"))
    }

    /// The template of a request that a fallback holds. Empty if it would leave out the operation,
    /// as `/{id}/confirm` does for `/deleteUser/confirm` and `/createUser/confirm`.
    pub(super) fn held_template(&self, path: &Path<'_>) -> String {
        let template = self.path_template(path);
        let mut segments = path.readings().flat_map(|path| path.segments.iter().flatten());
        let hides_destructive_word =
            !is_destructive(&template) && segments.any(|one| is_destructive(one));

        // Skip the last segment. If it becomes `{id}`, the report suggests no route for the
        // template, so listing the template is harmless.
        let mut inner = path.segments.iter().flatten().rev().skip(1);
        let hides_inner_verb =
            inner.any(|one| words::has_verb(one) && self.segment_template(one).contains(ID));

        if hides_destructive_word || hides_inner_verb { String::new() } else { template }
    }

    fn segment_template<'s>(&self, segment: &'s str) -> Cow<'s, str> {
        if is_short_word(segment) {
            return segment.into();
        }
        if let Some(word) = self.route_word(segment) {
            return word.into();
        }

        let slash = if segment.contains('/') { "%2F{id}" } else { "" };
        let escape = if segment.contains(['%', '#']) { "%25{id}" } else { "" };
        let suffix = segment.rfind([':', '.']).and_then(|at| self.route_word(&segment[at..]));
        format!("{ID}{slash}{escape}{}", suffix.unwrap_or_default()).into()
    }

    /// The text in lower case, if a route names it.
    fn route_word(&self, text: &str) -> Option<String> {
        let text = text.to_ascii_lowercase();
        let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic());
        (is_plain && self.index.words.contains(&text)).then_some(text)
    }
}

/// Lower-case letters, perhaps joined with `-` or `_` or after a `_`, or a version such as `v2`.
fn is_short_word(segment: &str) -> bool {
    let segment = segment.strip_prefix('_').unwrap_or(segment);
    matches!(segment.as_bytes(), [b'v', b'0'..=b'9'] | [b'v', b'0'..=b'9', b'0'..=b'9'])
        || segment.len() <= MAX_WORD_BYTES && segment.split(['-', '_']).all(is_letters)
}

fn is_letters(part: &str) -> bool {
    (1..=MAX_LETTERS).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_lowercase())
}

fn is_destructive(text: &str) -> bool {
    words::is_destructive(&words::split(text))
}

/// A path that has this template.
pub fn example_path(template: &str) -> String {
    template.replace(ID, "x1").replace(REST, "x1/x1")
}
