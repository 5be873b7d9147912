//! Notices which variables a script reads. After `PASSWORD=reboot`, `$PASSWORD` is a command, so
//! approvers must see the value.

use std::collections::BTreeSet;

/// Ways to read a variable without writing `$NAME`.
const INDIRECT_READS: [&str; 11] = [
    "${!",
    "\\$$",
    "${$",
    "'$'",
    "printenv",
    "declare -n",
    "local -n",
    "os.environ",
    "getenv",
    "process.env",
    "ENV[",
];

/// Whether a script may read variables whose names it does not expand.
pub fn reads_variables_indirectly(script: &str) -> bool {
    INDIRECT_READS.iter().any(|way| script.contains(way))
}

#[derive(Default)]
pub(crate) struct Reads<'a> {
    names: BTreeSet<&'a str>,
    is_indirect: bool,
}

impl<'a> Reads<'a> {
    pub(crate) fn new(scripts: impl IntoIterator<Item = &'a str>) -> Self {
        let mut reads = Self::default();
        for script in scripts {
            reads.is_indirect |= reads_variables_indirectly(script);
            reads.names.extend(script.split('$').skip(1).map(expanded_name));
        }
        reads
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.is_indirect || self.names.contains(name)
    }
}

/// `NAME` in `NAME/bin`, `{NAME}` and Kubernetes' `(NAME)`.
fn expanded_name(text: &str) -> &str {
    let text = text.trim_start_matches(['{', '(']);
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}
