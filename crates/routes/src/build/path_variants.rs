//! What a gated request means to backends that ignore case, or that drop white space or a format
//! such as `.json`. An approver would notice such a path variant, but a case or a budget does not.

use std::collections::BTreeSet;

use approval_api::names::WorkspaceId;

use crate::{GateRule, read::form_fields::Field};

/// The workspace and the path's fields, as such a backend reads them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PathVariant {
    pub(crate) workspace: String,
    pub(crate) path: Vec<Field>,
}

impl GateRule {
    /// The other ways in which a backend may read the workspace and the path's fields.
    ///
    /// There are at most 27, because three steps have three choices each:
    ///
    /// 1. The last field may lose a format suffix: `a.tar.gz`, `a.tar` or `a`.
    /// 2. The fields are unchanged, trimmed, or read as integers.
    /// 3. The workspace is unchanged, in lower case, or read as an integer. A workspace from the
    ///    query, a header, the body or the arguments is trimmed first.
    pub(crate) fn path_variants(&self, workspace: &str, path: &[Field]) -> BTreeSet<PathVariant> {
        let mut paths = vec![path.to_vec()];
        if let Some(((name, value), earlier)) = path.split_last() {
            let stems = [value.split_once('.'), value.rsplit_once('.')].into_iter().flatten();
            for (stem, _) in stems {
                paths.push([earlier, &[(name.clone(), stem.to_owned())]].concat());
            }
        }

        let mut normalised: Vec<Vec<Field>> = Vec::new();
        for normalise in [str::trim, as_integer] {
            for path in &paths {
                let fields =
                    path.iter().map(|(name, value)| (name.clone(), normalise(value).to_owned()));
                normalised.push(fields.collect());
            }
        }

        let mut variants = BTreeSet::new();
        for path in paths.into_iter().chain(normalised) {
            let text = self.workspace_id.text(&path).unwrap_or_else(|| workspace.trim().to_owned());
            if self.workspace_id.constant().is_none() {
                variants.insert(PathVariant { workspace: text.to_lowercase(), path: path.clone() });
                variants.insert(PathVariant {
                    workspace: as_integer(&text).to_owned(),
                    path: path.clone(),
                });
            }
            variants.insert(PathVariant { workspace: text, path });
        }

        variants.retain(|other| other.workspace != workspace || other.path != path);
        variants
    }
}

/// `7` for `07`, `+7` and `7.0`. Other text is only trimmed.
fn as_integer(text: &str) -> &str {
    let text = text.trim();
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let is_number = !whole.is_empty()
        && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    match whole.trim_start_matches('0') {
        _ if !is_number => text,
        "" => "0",
        digits => digits,
    }
}

/// The valid workspaces of some path variants, except for the one that was sent.
pub(crate) fn other_workspaces(sent: &str, variants: &BTreeSet<PathVariant>) -> Vec<WorkspaceId> {
    let others = variants.iter().filter(|other| other.workspace != sent);
    let mut others: Vec<WorkspaceId> =
        others.filter_map(|other| WorkspaceId::parse(&other.workspace).ok()).collect();
    others.dedup();
    others
}
