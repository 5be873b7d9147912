//! Reads a path in one spelling. Backends disagree about all others.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::approval::case_fold::fold;

/// The most segments of a path. No resource lies deeper, and a template needs a bit for each.
const MAX_SEGMENTS: usize = 63;

/// How often a backend and its proxies may decode a path.
const MAX_DECODE_ROUNDS: usize = 3;

/// A path, as a client has sent it.
pub(super) struct Path<'a> {
    pub(super) written: &'a str,
    /// The decoded segments. `None`: backends disagree about them.
    pub(super) segments: Option<Vec<Cow<'a, str>>>,
}

impl<'a> Path<'a> {
    pub(super) fn read(written: &'a str) -> Self {
        Self { written, segments: segments(written) }
    }

    /// The path for a backend that takes an encoded slash for a plain one, except in the segments
    /// that it `keeps`. `None`: the path has no encoded slash.
    pub(super) fn with_plain_slashes(&self, keeps: impl Fn(usize) -> bool) -> Option<Self> {
        let all = self.segments.as_ref().filter(|all| all.iter().any(|one| one.contains('/')))?;
        let all = all.iter().zip((0..).map(keeps));
        let parts = all.flat_map(|(one, is_kept)| one.split(move |c| c == '/' && !is_kept));
        let parts = parts.filter(|part| !part.is_empty()).map(|part| part.to_owned().into());
        Some(Self { written: self.written, segments: Some(parts.collect()) })
    }

    /// Whether a backend may find all words in the path, however it reads it.
    pub(super) fn may_hold<'w>(&self, mut words: impl Iterator<Item = &'w str>) -> bool {
        let text = (0..MAX_DECODE_ROUNDS).fold(self.written.to_owned(), |text, _| {
            percent_decode_str(&text).decode_utf8_lossy().into_owned()
        });
        // Some backends know more encodings.
        text.contains(char::REPLACEMENT_CHARACTER)
            || text.contains("%u")
            || words.all(|word| fold(&text).contains(&fold(word)))
    }
}

fn segments(path: &str) -> Option<Vec<Cow<'_, str>>> {
    let path = path.strip_prefix('/')?;
    let path = path.strip_suffix('/').unwrap_or(path);
    let segments = path.split('/').filter(|_| !path.is_empty()).map(segment);
    segments.collect::<Option<Vec<_>>>().filter(|segments| segments.len() <= MAX_SEGMENTS)
}

fn segment(encoded: &str) -> Option<Cow<'_, str>> {
    let decoded = percent_decode_str(encoded).decode_utf8().ok()?;
    let is_odd = |c| matches!(c, '\\' | '%' | ';' | '?' | '#' | char::REPLACEMENT_CHARACTER);
    let is_plain = !decoded.contains(|c: char| is_odd(c) || c.is_control())
        && !decoded.trim_matches([' ', '.']).is_empty()
        && !decoded.split('/').any(|part| [".", ".."].contains(&part));
    is_plain.then_some(decoded)
}

/// Whether a backend may take two names for the same.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
        || !(one.is_ascii() && other.is_ascii()) && fold(one) == fold(other)
}

/// Whether a backend may find a word as the name in a segment, such as `word.json` or `word `.
pub(super) fn is_named(word: &str, segment: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_' || c == '-';
    is_same(word, segment)
        || !segment.chars().all(is_part) && {
            let (word, segment) = (fold(word), fold(segment));
            segment.trim().starts_with(&word) || segment.trim().ends_with(&word)
        }
}

/// Whether a name matches a pattern, in which `*` stands for any text.
pub(in crate::policy) fn glob_matches(pattern: &str, name: &str) -> bool {
    let (pattern, name) = (fold(pattern), fold(name));
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let Some(name) = name.strip_prefix(first) else { return false };
    let (between, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let end = between.split('*').try_fold(name, |name, part| Some(name.split_once(part)?.1));
    end.is_some_and(|end| end.ends_with(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_decoded_unless_it_is_ambiguous() {
        let read = |path| Path::read(path).segments.map(|segments| segments.join("|"));
        for (path, expected) in [
            ("/", ""),
            ("/a/b%20c", "a|b c"),
            ("/a/b c/", "a|b c"),
            ("/a%2Fb/c", "a/b|c"),
            ("/%2F/a%2F", "/|a/"),
            ("/a/v1.2:x@y,z", "a|v1.2:x@y,z"),
            ("/stra%C3%9Fe", "straße"),
        ] {
            assert_eq!(read(path).as_deref(), Some(expected), "{path}");
        }
        for path in [
            "",
            "a",
            "*",
            "http://h/a",
            "//a",
            "/a//b",
            "/a//",
            "/a/./b",
            "/..",
            "/%2e%2e/b",
            "/a%2F..%2Fb",
            "/a\\b",
            "/a%5Cb",
            "/a%00",
            "/a%0a",
            "/a%7f",
            "/%2561",
            "/100%25",
            "/%zz",
            "/%",
            "/%u0061",
            "/%c0%af",
            "/%ff",
            "/a#b",
            "/a%23b",
            "/a%3Fb",
            "/a;b",
            "/a%3Bb",
            "/%20/b",
            "/a/%2e%20",
            &"/a".repeat(MAX_SEGMENTS + 1),
        ] {
            assert_eq!(read(path), None, "{path}");
        }
    }

    #[test]
    fn a_word_is_found_however_a_backend_decodes_the_path() {
        let holds = |path| Path::read(path).may_hold(["orders", "é"].into_iter());
        for path in ["/x;/orders/%C3%A9", "/%256frders//é", "/%25256frders/é/", "/%u006f", "/%ff"]
        {
            assert!(holds(path), "{path}");
        }
        assert!(!holds("/x;/orders") && !holds("/100%25"));
    }

    #[test]
    fn a_name_is_found_beside_other_characters() {
        for segment in ["Orders", "orders.json", "orders ", "index.php~orders", "orders:batch"] {
            assert!(is_named("orders", segment), "{segment}");
        }
        for segment in ["suborders", "orders-old", "orders2", "x.orders.y"] {
            assert!(!is_named("orders", segment), "{segment}");
        }
    }

    #[test]
    fn glob_wildcard_matches_any_string() {
        for (pattern, name, expected) in [
            ("list_*", "LIST_", true),
            ("list_*", "list_all", true),
            ("list_*", "enlist_all", false),
            ("*_a_*_b", "x_a_b", false),
            ("*_a_*_b", "x_a_a_b", true),
            ("a*a", "a", false),
            ("*", "", true),
            ("list", "list_all", false),
        ] {
            assert_eq!(glob_matches(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn names_are_the_same_in_any_case() {
        assert!(is_same("workspaces", "WorkSpaces"));
        assert!(is_same("workspaces", "work\u{17f}paces"), "its upper case is an S");
        assert!(!is_same("workspaces", "workspace"));
    }
}
