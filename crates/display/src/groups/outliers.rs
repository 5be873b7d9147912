//! The flag [`UNUSUAL`] of a pending request, which must outlast the approval of its neighbours.

use std::collections::BTreeMap;

use approval_api::{
    escape::{exact, quoted},
    proto::Approval,
};

use super::{Mark, Rarity, UNUSUAL, WORKSPACE_FIELD, WORKSPACE_NAME_FIELD, marks, with_workspace};
use crate::summary::{Summary, Value};

/// How many of the differing fields a flag names.
const MAX_NAMED_FIELDS: usize = 2;

/// A flag leaves out a longer value, because its beginning alone could look harmless.
const MAX_VALUE_CHARS: usize = 40;

/// A request and its parameters.
pub type Compared<'a> = (&'a Approval, &'a Summary);

/// A request that stands out in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outlier {
    pub rarity: Rarity,
    /// `Unlike the rest: workspace orders-prod`. It is escaped.
    pub label: String,
}

/// For each pending request, whether it stands out among its requester's for that action.
///
/// The requests are compared twice: as the inbox groups them, and then together with those of high
/// severity and the `approved` ones. Either comparison can flag a request, so approving the others
/// keeps a flag, and no approval removes one.
pub fn outliers(pending: &[Compared<'_>], approved: &[Compared<'_>]) -> Vec<Option<Outlier>> {
    let all = [pending, approved].concat();
    let mut groups: BTreeMap<[&str; 3], Vec<usize>> = BTreeMap::new();
    for (index, (approval, _)) in all.iter().enumerate() {
        let Approval { action, requested_by, on_behalf_of, .. } = approval;
        groups
            .entry([action, requested_by, on_behalf_of].map(String::as_str))
            .or_default()
            .push(index);
    }

    let mut found = vec![None; all.len()];
    for members in groups.values() {
        let mut grouped = members.clone();
        grouped.retain(|&index| index < pending.len() && !all[index].0.has_high_severity());

        add_outliers(&all, &grouped, &mut found);
        if grouped.len() < members.len() {
            add_outliers(&all, members, &mut found);
        }
    }
    found.truncate(pending.len());
    found
}

/// Compares the requests at the indexes `members`, and keeps what was found before.
fn add_outliers(all: &[Compared<'_>], members: &[usize], found: &mut [Option<Outlier>]) {
    let fields: Vec<_> = members.iter().map(|&index| with_workspace(all[index])).collect();
    for (&index, mark) in members.iter().zip(marks(&fields)) {
        if mark.rarity.is_unusual() && found[index].is_none() {
            found[index] = Some(Outlier { rarity: mark.rarity, label: label(all[index], mark) });
        }
    }
}

fn label(request: Compared<'_>, mark: Mark<'_>) -> String {
    let mut paths = mark.paths;
    if paths.contains(&WORKSPACE_FIELD) {
        paths.retain(|path| *path != WORKSPACE_NAME_FIELD);
    }

    let named: Vec<String> =
        paths.iter().take(MAX_NAMED_FIELDS).map(|path| describe_field(request, path)).collect();
    match paths.len() - named.len() {
        0 => format!("{UNUSUAL}: {}", named.join(", ")),
        more => format!("{UNUSUAL}: {} and {more} more", named.join(", ")),
    }
}

fn describe_field((approval, parameters): Compared<'_>, path: &str) -> String {
    let (name, value) = match path {
        WORKSPACE_NAME_FIELD if !approval.workspace_name().is_empty() => {
            ("workspace", Some(quoted(approval.workspace_name())))
        }
        WORKSPACE_FIELD | WORKSPACE_NAME_FIELD => {
            ("workspace", Some(exact(&approval.workspace_id)))
        }
        _ if !is_short(path) => return "a parameter".to_owned(),
        _ => match parameters.fields().get(path).map(Value::text) {
            Some(text) => (path, text),
            None => return format!("no {path}"),
        },
    };

    match value.filter(|value| is_short(value)) {
        Some(value) => format!("{name} {value}"),
        None => name.to_owned(),
    }
}

fn is_short(text: &str) -> bool {
    text.chars().count() <= MAX_VALUE_CHARS && !text.contains('\n')
}

#[cfg(test)]
mod tests {
    use approval_api::{digest::Context, proto::ActionPolicy};

    use super::*;

    fn request(workspace: &str, context: &str) -> (Approval, Summary) {
        let approval = Approval { workspace_id: workspace.to_owned(), ..Default::default() };
        (approval, Summary::new(&Context::from_canonical(context), &ActionPolicy::default()))
    }

    fn requests(workspaces: &[&str]) -> Vec<(Approval, Summary)> {
        workspaces.iter().map(|workspace| request(workspace, "{}")).collect()
    }

    /// What the flags say after their common beginning.
    fn flags(pending: &[(Approval, Summary)], approved: &[(Approval, Summary)]) -> Vec<String> {
        let pending: Vec<_> = pending.iter().map(|(one, summary)| (one, summary)).collect();
        let approved: Vec<_> = approved.iter().map(|(one, summary)| (one, summary)).collect();
        let found = outliers(&pending, &approved).into_iter().flatten();
        found.map(|outlier| outlier.label.replace("Unlike the rest: ", "")).collect()
    }

    #[test]
    fn flag_outlasts_the_approval_of_the_other_requests() {
        let pending = requests(&["orders-prod", "preview-4"]);
        let mut approved = requests(&["preview-1", "preview-2", "preview-3"]);
        assert!(flags(&pending, &[]).is_empty());
        assert_eq!(flags(&pending, &approved), ["workspace orders-prod"]);

        for (approval, _) in &mut approved {
            approval.on_behalf_of = "another agent".to_owned();
        }
        assert!(flags(&pending, &approved).is_empty());
    }

    #[test]
    fn approved_requests_never_remove_a_flag() {
        let pending = requests(&["preview-1", "orders-prod", "preview-2"]);
        let approved = requests(&["orders-prod"; 10]);
        assert!(flags(&pending, &approved).contains(&"workspace orders-prod".to_owned()));
    }

    #[test]
    fn flag_names_what_differs() {
        let usual = r#"{"a":1,"force":false}"#;
        let long = format!(r#"{{"a":1,"force":"{}"}}"#, "x".repeat(MAX_VALUE_CHARS + 1));

        for (workspace, context, expected) in [
            ("w1", r#"{"a":1,"force":true}"#, "force true"),
            ("w1", r#"{"a":1}"#, "no force"),
            ("w1", long.as_str(), "force"),
            ("pr\u{202e}od", usual, r"workspace pr\u{202e}od"),
            ("prod", r#"{"a":900,"force":true}"#, "workspace prod, a 900 and 1 more"),
        ] {
            let pending = [request("w1", usual), request(workspace, context), request("w1", usual)];
            assert_eq!(flags(&pending, &[]), [expected]);
        }
    }
}
