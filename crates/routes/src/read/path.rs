//! Parses a path into its readings: the ways in which backends may interpret it. A path with any
//! other ambiguity has no reading at all.

use std::borrow::Cow;

use approval_core::approval::case_fold::fold;
use percent_encoding::percent_decode_str;

/// Maximum number of path segments. No real resource is deeper, and template matching tracks the
/// positions in the bits of a `u64`.
const MAX_SEGMENTS: usize = 63;

/// How many times a backend and its proxies may decode a path.
const MAX_DECODE_ROUNDS: usize = 3;

type Segments<'a> = Vec<Cow<'a, str>>;

/// A path as the client sent it.
pub struct Path<'a> {
    pub(crate) written: &'a str,
    /// The segments, decoded once. `None`: backends disagree about them.
    pub(crate) segments: Option<Segments<'a>>,
    /// The path for backends that decode it again or cut it at `#`, where that makes a difference.
    /// The last reading is fully decoded and cut.
    pub(crate) other_readings: Vec<Self>,
}

impl<'a> Path<'a> {
    pub fn read(written: &'a str) -> Self {
        let ambiguous = Self { written, segments: None, other_readings: Vec::new() };
        let Some(first) = segments(written) else { return ambiguous };
        let Some(others) = other_readings(&first) else { return ambiguous };
        let others = others.into_iter().map(|other| Self::reading(written, other));
        Self { written, segments: Some(first), other_readings: others.collect() }
    }

    fn reading(written: &'a str, segments: Segments<'a>) -> Self {
        Self { written, segments: Some(segments), other_readings: Vec::new() }
    }

    /// The path itself, and its other readings.
    pub(crate) fn readings(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(&self.other_readings)
    }

    /// The positions of the segments that were sent with `%25` or `%23`.
    pub(crate) fn escaped_segments(&self) -> impl Iterator<Item = usize> {
        let segments = self.segments.iter().flatten().enumerate();
        segments.filter(|(_, segment)| has_percent_or_hash(segment)).map(|(at, _)| at)
    }

    /// The path as seen by a backend that treats an encoded slash as a separator: `/a%2Fb` becomes
    /// `/a/b`. `stays_unsplit` exempts segments by position. `None` if the path has no encoded
    /// slash.
    pub(crate) fn with_plain_slashes(&self, stays_unsplit: impl Fn(usize) -> bool) -> Option<Self> {
        let all = self.segments.as_ref().filter(|all| all.iter().any(|one| one.contains('/')))?;
        let all = all.iter().zip((0..).map(stays_unsplit));
        let parts = all.flat_map(|(one, is_unsplit)| one.split(move |c| c == '/' && !is_unsplit));
        let parts = parts.filter(|part| !part.is_empty()).map(|part| part.to_owned().into());
        Some(Self::reading(self.written, parts.collect()))
    }

    /// Whether a backend may find all the words in the path under some interpretation.
    pub(crate) fn may_contain_all<'w>(&self, mut words: impl Iterator<Item = &'w str>) -> bool {
        let text = (0..MAX_DECODE_ROUNDS).fold(self.written.to_owned(), |text, _| {
            percent_decode_str(&text).decode_utf8_lossy().into_owned()
        });
        // Some backends support more encodings.
        text.contains(char::REPLACEMENT_CHARACTER)
            || text.to_ascii_lowercase().contains("%u")
            || words.all(|word| fold(&text).contains(&fold(word)))
    }
}

fn segments(path: &str) -> Option<Segments<'_>> {
    if path.contains('#') || !path.split('%').skip(1).all(|rest| starts_with_hex(rest, 2)) {
        return None;
    }

    let path = path.strip_prefix('/')?;
    let path = path.strip_suffix('/').unwrap_or(path);
    if path.is_empty() {
        return Some(Vec::new());
    }

    let segments = path.split('/').map(decode);
    segments.collect::<Option<Vec<_>>>().filter(|segments| segments.len() <= MAX_SEGMENTS)
}

/// Decodes a segment once. `None`: backends disagree about the result.
fn decode(encoded: &str) -> Option<Cow<'_, str>> {
    percent_decode_str(encoded).decode_utf8().ok().filter(|decoded| is_unambiguous(decoded))
}

/// Whether a decoded segment has none of the syntax that only some backends interpret, such as `;`,
/// a backslash or `..`.
fn is_unambiguous(segment: &str) -> bool {
    !segment.contains(['\\', ';', '?', char::REPLACEMENT_CHARACTER])
        && !segment.contains(char::is_control)
        && !segment.trim_matches([' ', '.']).is_empty()
        && !segment.split('/').any(|part| [".", ".."].contains(&part))
        && !segment.split('%').skip(1).any(is_wide_escape)
}

/// IIS decodes `%u0061`.
fn is_wide_escape(after_percent: &str) -> bool {
    after_percent.strip_prefix(['u', 'U']).is_some_and(|rest| starts_with_hex(rest, 4))
}

fn starts_with_hex(text: &str, digits: usize) -> bool {
    text.as_bytes().get(..digits).is_some_and(|start| start.iter().all(u8::is_ascii_hexdigit))
}

fn has_percent_or_hash(segment: &str) -> bool {
    segment.contains(['%', '#'])
}

/// The readings that differ from the first. Each proxy on the way may decode the path once more,
/// and may treat a decoded `#` as the start of a fragment.
///
/// `None` if a reading has an ambiguous segment, if [`MAX_DECODE_ROUNDS`] rounds don't decode the
/// path fully, or if slashes are encoded to different depths, as in `/a%2Fb%252Fc`.
fn other_readings<'a>(first: &Segments<'a>) -> Option<Vec<Segments<'a>>> {
    if !first.iter().any(|segment| has_percent_or_hash(segment)) {
        return Some(Vec::new());
    }

    let mut all = Vec::new();
    let mut round = vec![first.clone()];
    for _ in 0..MAX_DECODE_ROUNDS {
        let cut: Vec<_> = round.iter().map(without_fragment).collect::<Option<_>>()?;
        round.extend(cut);
        for reading in &round {
            // A repeated reading moves to the end, so the fully decoded and cut one comes last.
            all.retain(|earlier| earlier != reading);
            all.push(reading.clone());
        }
        round = round.iter().map(decode_all).collect::<Option<_>>()?;
    }

    let is_fully_decoded = round.iter().all(|reading| all.contains(reading));
    all.retain(|reading| reading != first);
    is_fully_decoded.then_some(all)
}

/// Decodes each segment once more.
fn decode_all<'a>(reading: &Segments<'a>) -> Option<Segments<'a>> {
    let decoded: Segments<'a> = reading
        .iter()
        .map(|segment| Some(decode(segment)?.into_owned().into()))
        .collect::<Option<_>>()?;

    // All encoded slashes must appear in the same round. Otherwise a backend that splits the
    // path between two rounds would find segments that no reading has.
    let slashes_before = slash_count(reading);
    let has_mixed_depths = slashes_before > 0 && slash_count(&decoded) != slashes_before;
    if has_mixed_depths { None } else { Some(decoded) }
}

fn slash_count(reading: &Segments<'_>) -> usize {
    reading.iter().map(|segment| segment.matches('/').count()).sum()
}

/// The segments before the first `#`. `None`: the cut leaves an ambiguous segment.
fn without_fragment<'a>(reading: &Segments<'a>) -> Option<Segments<'a>> {
    let mut kept = Vec::new();
    for segment in reading {
        match segment.split_once('#') {
            None => kept.push(segment.clone()),
            Some(("", _)) => break,
            Some((start, _)) => {
                kept.push(is_unambiguous(start).then(|| start.to_owned().into())?);
                break;
            }
        }
    }
    Some(kept)
}

/// Whether a backend may treat two names as equal.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
        || !(one.is_ascii() && other.is_ascii()) && fold(one) == fold(other)
}

/// Whether a backend may match a path segment to `word`, a fixed segment of a template. For
/// `orders`, that includes `ORDERS`, `orders.json` and `x~orders`, but not `suborders`.
pub(crate) fn may_match_literal(word: &str, segment: &str) -> bool {
    is_same(word, segment)
        || !segment.chars().all(is_name_char) && {
            let word = fold(word);
            let segment = fold(segment);
            segment.trim().starts_with(&word) || segment.trim().ends_with(&word)
        }
}

/// Whether a backend may find a suffix such as `:destroy` in a segment, as in `key:Destroy.json`.
pub(crate) fn may_end_with(segment: &str, suffix: &str) -> bool {
    let segment = fold(segment);
    let suffix = fold(suffix);
    let mut rests =
        segment.char_indices().filter_map(|(at, _)| segment[at..].strip_prefix(&suffix));
    rests.any(|rest| !rest.starts_with(is_name_char))
}

pub(crate) fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '-'
}

/// Whether a name matches a pattern, in which `*` matches any string.
pub fn glob_matches(pattern: &str, name: &str) -> bool {
    glob_matches_exactly(&fold(pattern), &fold(name))
}

/// The same, without ignoring case.
pub(crate) fn glob_matches_exactly(pattern: &str, name: &str) -> bool {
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
            "/%252e%252e/b",
            "/a%25253Bb",
            "/a%2Fb%252Fc",
            "/a%252Fb/c%25252Fd",
            "/%2500",
            "/%25c0%25af",
            "/%25u0061",
            "/%25252561",
            "/..%23",
            "/a%2F..%2523",
            "/%zz",
            "/%",
            "/%u0061",
            "/%c0%af",
            "/%ff",
            "/a#b",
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
    fn path_is_also_read_decoded_again_and_cut_at_a_hash() {
        for (path, expected) in [
            ("/b/50%25%20off", &["b|50% off"][..]),
            ("/b/issue%237/x", &["b|issue#7|x", "b|issue"]),
            ("/b/%237", &["b|#7", "b"]),
            ("/a%2F%2562", &["a/%62", "a/b"]),
            ("/%252561", &["%2561", "%61", "a"]),
            ("/a%2523b%23c", &["a%23b#c", "a%23b", "a#b#c", "a#b", "a"]),
        ] {
            let path = Path::read(path);
            let readings = path.readings().filter_map(|one| Some(one.segments.as_ref()?.join("|")));
            assert_eq!(readings.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_word_is_found_however_a_backend_decodes_the_path() {
        let holds = |path| Path::read(path).may_contain_all(["orders", "é"].into_iter());
        for path in [
            "/x;/orders/%C3%A9",
            "/%256frders//é",
            "/%25256frders/é/",
            "/%u006f",
            "/%U006f",
            "/%ff",
        ] {
            assert!(holds(path), "{path}");
        }
        assert!(!holds("/x;/orders") && !holds("/100%25"));
    }

    #[test]
    fn a_name_is_found_beside_other_characters() {
        for segment in ["Orders", "orders.json", "orders ", "index.php~orders", "orders:batch"] {
            assert!(may_match_literal("orders", segment), "{segment}");
        }
        for segment in ["suborders", "orders-old", "orders2", "x.orders.y"] {
            assert!(!may_match_literal("orders", segment), "{segment}");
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
        assert!(!is_same("workspaces", "größe"));
    }
}
