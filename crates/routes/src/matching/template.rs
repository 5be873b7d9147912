//! Templates of requests, such as `DELETE /workspaces/{workspace_id}`.

use std::{collections::HashSet, fmt};

use serde::Deserialize;

use crate::{
    InvalidValue,
    read::{
        form_fields::Field,
        path::{Path, is_same, may_end_with, may_match_literal},
    },
};

/// A method and a path with fields.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Template {
    text: String,
    pub(crate) method: String,
    path: Vec<Segment>,
}

/// A segment of a template.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Segment {
    kind: SegmentKind,
    /// The fixed segment, or the name of the field.
    name: String,
    /// The literal text after a field, such as `:destroy`. Usually empty.
    suffix: String,
}

impl Segment {
    fn is_fixed(&self) -> bool {
        self.kind == SegmentKind::Fixed
    }

    /// The value without the suffix. `None`: it lacks the suffix, or has nothing before it.
    fn strip_suffix<'v>(&self, value: &'v str) -> Option<&'v str> {
        let (start, end) = value.split_at_checked(value.len().checked_sub(self.suffix.len())?)?;
        let has_start = !start.is_empty() || self.suffix.is_empty();
        (has_start && end.eq_ignore_ascii_case(&self.suffix)).then_some(start)
    }

    /// Whether a backend may match a path segment to this one.
    fn may_match(&self, segment: &str) -> bool {
        match self.kind {
            SegmentKind::Fixed => may_match_literal(&self.name, segment),
            SegmentKind::Field | SegmentKind::Slashes | SegmentKind::Rest => {
                self.suffix.is_empty() || may_end_with(segment, &self.suffix)
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SegmentKind {
    /// This segment, in any case.
    Fixed,
    /// `{name}`: any segment.
    Field,
    /// `{+name}`: any segment. It may hold `%2F`, `%25` and `%23`.
    Slashes,
    /// `{name...}`: all remaining segments, if any. They may contain the same escapes.
    Rest,
}

impl Template {
    /// Whether the template is for a method.
    pub fn is_for(&self, method: &str) -> bool {
        // Frameworks route HEAD to the GET handler.
        let method = if method.eq_ignore_ascii_case("HEAD") { "GET" } else { method };
        self.method.eq_ignore_ascii_case(method)
    }

    /// The path, as the policy writes it.
    pub(crate) fn path(&self) -> &str {
        &self.text[self.method.len() + 1..]
    }

    /// The last fixed segment. Every form of the template that a backend may match contains it.
    pub fn last_literal(&self) -> Option<&str> {
        literals(&self.path).last()
    }

    /// Whether a path matches the template exactly.
    pub fn matches(&self, path: &Path<'_>) -> bool {
        let Some(segments) = &path.segments else {
            // Such a path is ambiguous, so only a catch-all template matches it.
            return self.method == "GET" && self.is_catch_all();
        };

        let has_matching_length = segments.len() >= min_segments(&self.path)
            && (segments.len() == self.path.len() || has_rest(&self.path));
        has_matching_length
            && self.path.iter().zip(segments).all(|(part, segment)| match part.kind {
                SegmentKind::Fixed => is_same(&part.name, segment),
                SegmentKind::Field | SegmentKind::Slashes => part.strip_suffix(segment).is_some(),
                SegmentKind::Rest => {
                    segments.last().and_then(|last| part.strip_suffix(last)).is_some()
                }
            })
    }

    /// Whether a matching path has `%25` and `%23` only in `{+name}` and `{name...}` fields.
    pub(crate) fn takes_escapes_of(&self, path: &Path<'_>) -> bool {
        !path
            .escaped_segments()
            .any(|at| self.path.get(at).is_some_and(|part| part.kind == SegmentKind::Field))
    }

    /// The values of the fields in a path that matches.
    pub(crate) fn fields(&self, path: &Path<'_>) -> Vec<Field> {
        let fields = self.path.iter().enumerate().filter_map(|(at, part)| {
            let segments = path.segments.as_ref()?;
            let value = match part.kind {
                SegmentKind::Fixed => return None,
                SegmentKind::Field | SegmentKind::Slashes => segments.get(at)?.to_string(),
                SegmentKind::Rest => segments.get(at..)?.join("/"),
            };
            Some((part.name.clone(), part.strip_suffix(&value)?.to_owned()))
        });
        fields.collect()
    }

    /// Whether a segment may hold encoded slashes.
    pub(crate) fn has_slashes(&self, at: usize) -> bool {
        self.path.get(at).is_some_and(|part| part.kind == SegmentKind::Slashes)
    }

    /// Whether a backend may match a path to this template, although `route`, which matches the
    /// path, does not spell out the template's fixed segments and suffixes.
    ///
    /// For `POST /dbs/{db}/drop` and the path `/dbs/a/drop`, this is true if `route` is
    /// `GET /dbs/{rest...}`, and false if it is `GET /dbs/{name}/drop`.
    pub(crate) fn may_be_bypassed_by(&self, route: &Self, path: &Path<'_>) -> bool {
        self.tails_found_in(path).any(|tail| {
            let Some(segments) = &path.segments else { return true };
            let names_all_literals = literals(tail)
                .all(|word| literals(&route.path).any(|name| may_match_literal(word, name)));
            if !names_all_literals {
                return true;
            }

            // The path has one of the suffixes in a field of the route.
            suffixes(tail).any(|suffix| {
                segments.iter().enumerate().any(|(at, segment)| {
                    let literal = route.literal_at(at, at + 1 == segments.len());
                    may_end_with(segment, suffix) && !may_end_with(literal, suffix)
                })
            })
        })
    }

    /// The text that this template requires at the end of the path's segment `at`. The suffix of
    /// `{name...}:destroy` applies only if that segment `is_last` in the path.
    fn literal_at(&self, at: usize, is_last: bool) -> &str {
        self.path.get(at).or(self.path.last()).map_or("", |part| match part.kind {
            SegmentKind::Fixed => &part.name,
            SegmentKind::Rest if !is_last => "",
            SegmentKind::Field | SegmentKind::Slashes | SegmentKind::Rest => &part.suffix,
        })
    }

    /// Whether a lenient backend may match a path to this template. Unlike [`Self::matches`], this
    /// finds `/v1/purge` in `/v1/purge.json`, `/en/v1/purge`, `/v1%2Fpurge` and `/purge`.
    pub fn matches_leniently(&self, path: &Path<'_>) -> bool {
        path.readings().any(|path| {
            let plain = path.with_plain_slashes(|_| false);
            plain.iter().chain([path]).any(|path| self.tails_found_in(path).next().is_some())
        })
    }

    /// Whether a backend that skips a prefix of a path may match the rest to the complete template.
    pub(crate) fn is_below_prefix(&self, path: &Path<'_>) -> bool {
        let segments = path.segments.as_deref().unwrap_or_default();
        self.path.first().is_some_and(|first| first.kind == SegmentKind::Fixed)
            && (1..segments.len())
                .any(|start| may_match_segments(&self.path, &segments[start..], false))
    }

    /// Whether a backend that takes the path from a field may find this template in its value.
    pub(crate) fn may_match_field_text(&self, value: &str) -> bool {
        let segments = value.split('/').filter(|segment| !segment.is_empty());
        value.contains('/')
            && literals(&self.path).chain(suffixes(&self.path)).next().is_some()
            && self.tails().any(|tail| may_match_segments(tail, segments.clone(), false))
    }

    /// The [tails](Self::tails) that a backend may match to a path. Only the complete template may
    /// come after extra segments.
    fn tails_found_in(&self, path: &Path<'_>) -> impl Iterator<Item = &[Segment]> {
        self.tails().filter(move |tail| match &path.segments {
            Some(found) => may_match_segments(tail, found, tail.len() == self.path.len()),
            None => path.may_contain_all(literals(tail).chain(suffixes(tail))),
        })
    }

    /// The template's path, and what remains of it if a proxy removes a prefix. `/v1/orgs/{org}`
    /// has the tails `/v1/orgs/{org}` and `/orgs/{org}`: the last of the leading fixed segments
    /// stays.
    fn tails(&self) -> impl Iterator<Item = &[Segment]> {
        let prefix = self.path.iter().take_while(|part| part.kind == SegmentKind::Fixed).count();
        (0..prefix.max(1)).map(move |start| &self.path[start..])
    }

    /// Whether it ends with `{name...}`.
    pub(crate) fn is_wildcard(&self) -> bool {
        has_rest(&self.path)
    }

    /// Whether its path is just `/{name...}`.
    pub fn is_catch_all(&self) -> bool {
        min_segments(&self.path) == 0 && has_rest(&self.path)
    }

    /// The fixed segments and the suffixes.
    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        literals(&self.path).chain(suffixes(&self.path))
    }

    /// The template with `{name...}` as its last segment, if that is a field.
    pub(crate) fn with_rest(&self) -> Option<Self> {
        let Segment { kind, name, suffix } = self.path.last()?;
        if !matches!(kind, SegmentKind::Field | SegmentKind::Slashes) {
            return None;
        }

        let (start, _) = self.text.rsplit_once("/{")?;
        Self::try_from(format!("{start}/{{{name}...}}{suffix}")).ok()
    }

    /// Whether the other path is this one with more segments, regardless of their methods.
    pub(crate) fn is_parent_of(&self, other: &Self) -> bool {
        self.path.len() < other.path.len()
            && self.path.iter().zip(&other.path).all(|(own, other)| match own.kind {
                SegmentKind::Fixed => other.kind == own.kind && is_same(&own.name, &other.name),
                SegmentKind::Field | SegmentKind::Slashes | SegmentKind::Rest => {
                    other.kind != SegmentKind::Fixed
                }
            })
    }

    /// Whether the template has a field of this name.
    pub fn has(&self, field: &str) -> bool {
        self.path.iter().any(|part| part.kind != SegmentKind::Fixed && part.name == field)
    }

    /// Whether this template matches every request that the other matches.
    pub fn matches_all_of(&self, other: &Self) -> bool {
        if self.method != other.method {
            return false;
        }

        // A policy compares all pairs of routes, and this rules out most without parsing a path.
        let has_other_literal = self.path.iter().zip(&other.path).any(|(own, other)| {
            own.is_fixed() && (!other.is_fixed() || !is_same(&own.name, &other.name))
        });
        !has_other_literal
            && (has_rest(&self.path) || !has_rest(&other.path))
            && min_segments(&self.path) <= min_segments(&other.path)
            && self.matches(&Path::read(other.path()))
    }

    /// Whether some path may match both templates. Suffixes and methods are ignored.
    pub(crate) fn may_overlap(&self, other: &Self) -> bool {
        let has_conflict = self.path.iter().zip(&other.path).any(|(own, other)| {
            own.is_fixed() && other.is_fixed() && !is_same(&own.name, &other.name)
        });
        !has_conflict && self.is_long_enough_for(other) && other.is_long_enough_for(self)
    }

    fn is_long_enough_for(&self, other: &Self) -> bool {
        has_rest(&self.path) || self.path.len() >= min_segments(&other.path)
    }

    /// Whether this template matches all of the other's requests, and opens every gated path that
    /// the other opens.
    pub(crate) fn makes_redundant(&self, other: &Self) -> bool {
        self.matches_all_of(other)
            && literals(&other.path)
                .all(|word| literals(&self.path).any(|name| is_same(word, name)))
            && suffixes(&other.path).all(|one| suffixes(&self.path).any(|own| is_same(one, own)))
    }
}

/// The fixed segments.
fn literals(path: &[Segment]) -> impl Iterator<Item = &str> {
    path.iter().filter(|part| part.kind == SegmentKind::Fixed).map(|part| &*part.name)
}

fn suffixes(path: &[Segment]) -> impl Iterator<Item = &str> {
    path.iter().map(|part| &*part.suffix).filter(|suffix| !suffix.is_empty())
}

fn has_rest(path: &[Segment]) -> bool {
    path.last().is_some_and(|part| part.kind == SegmentKind::Rest)
}

/// The minimum number of segments in a matching path.
fn min_segments(path: &[Segment]) -> usize {
    let last_may_be_empty =
        path.last().is_some_and(|part| part.kind == SegmentKind::Rest && part.suffix.is_empty());
    path.len() - usize::from(last_may_be_empty)
}

/// Whether a backend may match a request's segments to a template. The backend may skip segments
/// between two fixed ones, so `/v1/x/orgs` matches `/v1/orgs`. With `may_skip_prefix`, it may also
/// skip segments before a fixed first one, as in `/en/v1/orgs`.
fn may_match_segments(
    template: &[Segment],
    segments: impl IntoIterator<Item: AsRef<str>>,
    may_skip_prefix: bool,
) -> bool {
    // Bit `n` is set if the segments so far can match the first `n` parts of the template.
    let mut reachable = 1_u64;
    for segment in segments {
        let mut next = 0_u64;
        for (at, part) in template.iter().enumerate() {
            if reachable & (1 << at) == 0 {
                continue;
            }
            if part.may_match(segment.as_ref()) {
                next |= 1 << (at + 1);
            }
            let may_skip = part.is_fixed()
                && if at == 0 { may_skip_prefix } else { template[at - 1].is_fixed() };
            if may_skip || part.kind == SegmentKind::Rest {
                next |= 1 << at;
            }
        }
        reachable = next;
    }

    // Whether all the required parts can be matched.
    reachable >> min_segments(template) != 0
}

impl TryFrom<String> for Template {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        let (method, path) = text.split_once(' ').ok_or("must be a method, a space and a path")?;
        if method.is_empty() || !method.bytes().all(|byte| byte.is_ascii_uppercase()) {
            return Err("must begin with an uppercase method, such as DELETE".into());
        }
        if method == "HEAD" {
            return Err("must not use HEAD: a route for GET also matches HEAD".into());
        }

        let segments = if path.contains(['%', '*']) { None } else { Path::read(path).segments };
        let segments =
            segments.ok_or("must have a path of 0 to 63 plain segments, such as /a/{b}")?;
        let path: Vec<Segment> = segments.iter().map(|one| part(one)).collect::<Result<_, _>>()?;

        let mut names = HashSet::new();
        if !path
            .iter()
            .all(|part| part.kind == SegmentKind::Fixed || names.insert(part.name.clone()))
        {
            return Err("must not have two fields with the same name".into());
        }
        if path.iter().rev().skip(1).any(|part| part.kind == SegmentKind::Rest) {
            return Err("can have a field with ... only at its end".into());
        }

        Ok(Self { method: method.to_owned(), path, text })
    }
}

fn part(segment: &str) -> Result<Segment, &'static str> {
    if !segment.contains(['{', '}']) {
        let name = segment.to_owned();
        return Ok(Segment { kind: SegmentKind::Fixed, name, suffix: String::new() });
    }

    let field = segment.strip_prefix('{').and_then(|rest| rest.split_once('}'));
    let (field, suffix) = field
        .filter(|(_, suffix)| !suffix.contains(['{', '}']))
        .ok_or("can have one field in a segment, at its start: {name} or {name}:suffix")?;
    let (kind, name) = match (field.strip_suffix("..."), field.strip_prefix('+')) {
        (Some(name), _) => (SegmentKind::Rest, name),
        (None, Some(name)) => (SegmentKind::Slashes, name),
        (None, None) => (SegmentKind::Field, field),
    };

    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-') {
        return Err("must name each field with letters, digits, _ and -");
    }
    Ok(Segment { kind, name: name.to_owned(), suffix: suffix.to_owned() })
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(text: &str) -> Template {
        Template::try_from(text.to_owned()).expect(text)
    }

    #[test]
    fn template_matches_only_its_own_requests() {
        let fit = |text, path| {
            let template = template(text);
            let path = Path::read(path);
            let fields = template.matches(&path).then(|| template.fields(&path))?;
            Some(fields.iter().map(|(name, value)| format!("{name}={value} ")).collect::<String>())
        };

        assert_eq!(fit("GET /a/{b}/c", "/A/x/c"), Some("b=x ".to_owned()));
        assert_eq!(fit("GET /a/{b...}", "/a/x/y%2Fz/"), Some("b=x/y/z ".to_owned()));
        assert_eq!(fit("GET /a/{b...}", "/a"), Some("b= ".to_owned()));
        assert_eq!(fit("GET /", "/"), Some(String::new()));
        assert_eq!(fit("GET /a/{+b}/c", "/a/%2F/c"), Some("b=/ ".to_owned()));
        assert_eq!(fit("GET /{a...}", "//a;b"), Some(String::new()));
        assert_eq!(fit("GET /{user-id}:get", "/a:b%3AGET"), Some("user-id=a:b ".to_owned()));
        assert_eq!(fit("GET /{a...}:get", "/x/y:get"), Some("a=x/y ".to_owned()));

        for (text, path) in [
            ("GET /{a}:get", "/:get"),
            ("GET /{a}:get", "/x:gets"),
            ("GET /{a}:get", "/%C3%A9%C3%A9x"),
            ("GET /{a...}:get", "/"),
            ("GET /{a...}:get", "/x:get/y"),
            ("GET /a/{b}", "/a"),
            ("GET /a/{b}", "/a/b/c"),
            ("GET /{a}", "//a"),
            ("PUT /{a...}", "//a"),
            ("GET /a/{b}", "/a/b;c"),
            ("GET /a/b", "/a%2Fb"),
            ("GET /a", "/b"),
            ("GET /a", "/a.json"),
        ] {
            assert_eq!(fit(text, path), None, "{text} {path}");
        }

        assert!(template("GET /a").is_for("HEAD") && !template("GET /a").is_for("PUT"));
    }

    #[test]
    fn a_backend_may_find_a_template_behind_other_segments_or_without_the_first() {
        let secrets = template("POST /v1/Orgs/{org}/secrets/{name}");
        let matches = |path| secrets.matches_leniently(&Path::read(path));

        for path in [
            "/v1/orgs/o/secrets/a",
            "/v1/v1/orgs/o/secrets/a",
            "/en/v1/x/orgs.json/o/secrets/a",
            "/orgs/o/secrets/a",
            "//v1;/orgs/o/%2573ecrets",
        ] {
            assert!(matches(path), "{path}");
        }
        for path in
            ["/v1/orgs/o/secrets", "/v1/orgs/o/x/secrets/a", "/en/orgs/o/secrets/a", "/v1;/orgs"]
        {
            assert!(!matches(path), "{path}");
        }

        assert!(
            secrets.may_match_field_text("orgs/o/secrets/a")
                && !secrets.may_match_field_text("/x/orgs/o/secrets/a")
        );
        assert!(
            !template("POST /{a}/{b}").may_match_field_text("x/y"),
            "every text with a slash would be one"
        );
    }

    #[test]
    fn malformed_template_is_rejected() {
        for text in [
            "/a",
            "GET",
            "GET a",
            "get /a",
            "HEAD /a",
            "* /a",
            "GET /a b/{c",
            "GET /{a}/{a}",
            "GET /{a...}/b",
            "GET /{}",
            "GET /a//b",
            "GET /a%20b",
            "GET /a;b",
            "GET /a?b",
            "GET /../a",
            "GET /a*",
            "GET /{+a...}",
            "GET /a{b}",
            "GET /{a}.{b}",
            "GET /{a.b}",
            "GET /a#b",
            &format!("GET {}", "/a".repeat(64)),
        ] {
            assert!(Template::try_from(text.to_owned()).is_err(), "{text}");
        }
    }

    #[test]
    fn wider_template_with_the_same_literals_makes_another_redundant() {
        for (one, other, expected) in [
            ("GET /a/{rest...}", "GET /A/{b}", true),
            ("GET /{rest...}", "GET /a/{b}", false),
            ("GET /a/{x}", "GET /A/{y}", true),
            ("GET /a/{x}", "GET /a/{y...}", false),
            ("GET /a/b", "GET /a/{x}", false),
            ("GET /a", "GET /a/b", false),
            ("GET /a/{x}/{y...}", "GET /a/{y...}", false),
            ("GET /a/{x}", "GET /a/{x}:get", false),
            ("GET /a/{x}:get", "GET /a/{x}", false),
            ("GET /a/{x}:get", "GET /a/{y}:GET", true),
            ("PUT /{rest...}", "GET /a", false),
        ] {
            assert_eq!(template(one).makes_redundant(&template(other)), expected, "{one} {other}");
        }
    }

    #[test]
    fn literals_are_not_fields() {
        let keys = template("GET /v1/keys/{name}");
        assert_eq!(keys.last_literal(), Some("keys"));
        assert!(keys.has("name") && !keys.has("keys") && !keys.has("other"));
    }

    #[test]
    fn wildcard_with_the_same_suffix_is_no_bypass() {
        let gate = template("POST /keys/{name}:destroy");
        let path = Path::read("/keys/a:destroy");
        assert!(gate.may_be_bypassed_by(&template("GET /keys/{rest...}"), &path));
        assert!(!gate.may_be_bypassed_by(&template("GET /keys/{rest...}:destroy"), &path));
    }

    #[test]
    fn templates_are_related_only_by_the_same_literals() {
        let own = template("GET /a/{x}");
        for (other, may_overlap, is_parent) in [
            ("GET /a/b", true, false),
            ("GET /b/{x}", false, false),
            ("GET /a", false, false),
            ("GET /a/{x}/c", false, true),
            ("GET /b/{x}/c", false, false),
        ] {
            assert_eq!(own.may_overlap(&template(other)), may_overlap, "{other}");
            assert_eq!(own.is_parent_of(&template(other)), is_parent, "{other}");
        }
    }
}
