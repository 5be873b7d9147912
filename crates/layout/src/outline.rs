//! Finds the object that a line belongs to, from the indentation.

use super::tree::ValueLine;

/// Fields that say which object a change belongs to, as in Terraform and Kubernetes.
pub(super) const IDENTIFYING_FIELDS: [&str; 4] = ["address: ", "id: ", "kind: ", "name: "];

/// A longer line is not used to identify an object.
const MAX_IDENTITY_BYTES: usize = 200;

pub(super) fn is_identity(line: &ValueLine) -> bool {
    line.text.len() <= MAX_IDENTITY_BYTES
        && IDENTIFYING_FIELDS.iter().any(|field| line.text.trim_start().starts_with(field))
}

/// The nesting of lines, by their indentation. Both lists have an entry for each line.
pub(super) struct Outline {
    /// The nearest earlier line that is indented less.
    pub(super) parents: Vec<Option<usize>>,
    /// The first identifying field of the object that starts on this line.
    pub(super) identities: Vec<Option<usize>>,
}

impl Outline {
    pub(super) fn new(lines: &[ValueLine]) -> Self {
        let mut parents = vec![None; lines.len()];
        let mut identities = vec![None; lines.len()];
        let mut open: Vec<((usize, usize), usize)> = Vec::new();
        for (at, line) in lines.iter().enumerate() {
            let code = line.source.trim_start();
            if line.is_verbatim && code.is_empty() {
                continue;
            }

            let spaces = if line.is_verbatim { line.source.len() - code.len() } else { 0 };
            let indentation = (line.depth, spaces);
            open.truncate(open.partition_point(|(other, _)| *other < indentation));
            parents[at] = open.last().map(|(_, parent)| *parent);
            open.push((indentation, at));

            // The first field of a list item shares its line with the bullet.
            let object = if line.bullets > 0 { Some(at) } else { parents[at] };
            if let Some(object) = object
                && is_identity(line)
            {
                identities[object].get_or_insert(at);
            }
        }
        Self { parents, identities }
    }
}
