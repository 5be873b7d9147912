//! Converts an OpenAPI path to a route's path.

use std::{cmp::Reverse, collections::HashSet, fmt};

use approval_core::approval::case_fold::fold;

#[derive(Clone)]
pub(super) struct RoutePath(Vec<Segment>);

#[derive(Clone)]
enum Segment {
    Literal(String),
    Field { name: String, suffix: String, has_slashes: bool },
}

/// A segment without its field name. The narrower one sorts first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shape {
    Literal(String),
    /// The suffix and its length.
    Field(Reverse<usize>, String),
    /// A final field that matches all remaining segments.
    Rest(Reverse<usize>, String),
}

impl RoutePath {
    /// `multi_segment`: the parameters whose values can contain slashes.
    pub(super) fn parse(path: &str, multi_segment: &[&str]) -> Self {
        let mut names = HashSet::new();
        let segments = path.split('/').filter(|text| !text.is_empty()).enumerate();
        let segments = segments.map(|(at, text)| {
            let mut segment = Segment::parse(text, multi_segment);
            if let Segment::Field { name, .. } = &mut segment {
                while name.is_empty() || !names.insert(name.clone()) {
                    *name += &format!("_{at}");
                }
            }
            segment
        });
        Self(segments.collect())
    }

    /// A path that matches.
    pub(super) fn example(&self) -> String {
        let segments = self.0.iter().map(|segment| match segment {
            Segment::Literal(text) => text.clone(),
            Segment::Field { suffix, .. } => format!("x1{suffix}"),
        });
        format!("/{}", segments.collect::<Vec<_>>().join("/"))
    }

    /// Equal for paths that differ only in field names, in case, or in where slashes can be.
    pub(super) fn merge_key(&self) -> Vec<Shape> {
        self.0.iter().map(|segment| segment.shape(false)).collect()
    }

    /// Accepts slashes wherever a path with the same [`merge_key`](Self::merge_key) does.
    pub(super) fn merge(&mut self, other: &Self) {
        for pair in self.0.iter_mut().zip(&other.0) {
            if let (Segment::Field { has_slashes, .. }, Segment::Field { has_slashes: true, .. }) =
                pair
            {
                *has_slashes = true;
            }
        }
    }

    /// A sort key that puts literal segments before fields.
    pub(super) fn shapes(&self) -> Vec<Shape> {
        let segments = self.0.iter().zip(1..);
        segments.map(|(segment, number)| segment.shape(number == self.0.len())).collect()
    }
}

/// The last segment of a described path that has fixed text, without its fields. An extension, as
/// in `{id}.json`, does not count.
pub(super) fn last_literal(path: &str) -> String {
    let mut literals = path.rsplit('/').map(|segment| {
        let parts = segment.split('{').map(|part| part.rsplit('}').next().unwrap_or_default());
        parts.collect::<String>()
    });
    literals.find(|text| !text.is_empty() && !text.starts_with('.')).unwrap_or_default()
}

/// Whether a route for one path may also match the requests of the other.
pub(super) fn may_overlap(one: &[Shape], other: &[Shape]) -> bool {
    (one.len() == other.len() || has_rest(one) || has_rest(other))
        && !one.iter().zip(other).any(|(one, other)| conflicts(one, other))
}

fn has_rest(path: &[Shape]) -> bool {
    matches!(path.last(), Some(Shape::Rest(..)))
}

/// Whether two segments at the same position keep their paths from overlapping.
fn conflicts(one: &Shape, other: &Shape) -> bool {
    match (one, other) {
        (Shape::Literal(one), Shape::Literal(other)) => one != other,
        (Shape::Field(_, suffix), Shape::Literal(other) | Shape::Field(_, other))
        | (Shape::Rest(_, suffix), Shape::Rest(_, other)) => !other.ends_with(suffix.as_str()),
        // Backends prefer a fixed segment to a field.
        (Shape::Literal(_), Shape::Field(..) | Shape::Rest(..)) => true,
        (Shape::Field(..), Shape::Rest(..)) | (Shape::Rest(..), _) => false,
    }
}

impl Segment {
    fn parse(text: &str, multi_segment: &[&str]) -> Self {
        if !text.contains(['{', '}']) {
            return Self::Literal(text.to_owned());
        }
        // A route has fields only at the start of a segment, so `users({id})` becomes `{id})`.
        let field = text.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
        let (written, rest) = field.unwrap_or_default();
        // One field stands for several, as in `{index}.{format}`.
        let suffix = rest.rsplit('}').next().unwrap_or_default();
        // `{+name}` is from RFC 6570, `{name+}` from AWS, and `{*name}` from web frameworks.
        let name = written.trim_matches(['+', '*']);
        Self::Field {
            name: name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_"),
            suffix: suffix.to_owned(),
            has_slashes: name != written || multi_segment.contains(&name),
        }
    }

    fn shape(&self, is_last: bool) -> Shape {
        match self {
            Self::Literal(text) => Shape::Literal(fold(text)),
            Self::Field { suffix, has_slashes, .. } => {
                let suffix = fold(suffix);
                let shape = if *has_slashes && is_last { Shape::Rest } else { Shape::Field };
                shape(Reverse(suffix.len()), suffix)
            }
        }
    }
}

impl fmt::Display for RoutePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("/");
        }
        self.0.iter().zip(1..).try_for_each(|(segment, number)| match segment {
            Segment::Literal(text) => write!(f, "/{text}"),
            Segment::Field { name, suffix, has_slashes: false } => write!(f, "/{{{name}}}{suffix}"),
            Segment::Field { name, suffix, .. } if number == self.0.len() => {
                write!(f, "/{{{name}...}}{suffix}")
            }
            Segment::Field { name, suffix, .. } => write!(f, "/{{+{name}}}{suffix}"),
        })
    }
}
