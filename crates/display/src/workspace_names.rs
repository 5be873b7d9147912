//! Helps somebody who knows a workspace by its display name, where an id is needed.
//!
//! Names are not unique, and whoever can rename a workspace chooses its name. So even a single
//! match is only offered, and never used in place of the input.

use std::collections::HashMap;

use approval_api::{
    escape::quoted,
    proto::{self, Approval, Workspace},
};

use crate::{quorum::any_of, short_id};

/// How many of a caller's workspaces are searched for a name. Names have no index.
pub const MAX_SEARCHED_WORKSPACES: usize = 10_000;

/// How many matches a sentence lists.
const MAX_LISTED_MATCHES: usize = 10;

const UUID_CHARS: usize = 36;

/// A workspace that somebody may have meant. Its fields are not escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameMatch {
    pub id: String,
    pub name: String,
    /// The parent's display name. Empty if it has none, or the caller may not list the parent.
    pub parent_name: String,
    /// [`find_by_name`] cannot tell, and leaves this false.
    pub is_deleted: bool,
}

/// The workspaces whose titles show `text`: as their name in any case, or as the last digits of
/// their id. Empty if `text` is the id of one of `workspaces`.
pub fn find_by_name(workspaces: &[Workspace], text: &str) -> Vec<NameMatch> {
    let names: HashMap<&str, &str> =
        workspaces.iter().map(|one| (one.id.as_str(), one.display_name.as_str())).collect();
    if names.contains_key(text) {
        return Vec::new();
    }
    let text = text.to_lowercase();
    workspaces
        .iter()
        .filter(|one| is_shown_as(one, &text))
        .map(|one| NameMatch {
            id: one.id.clone(),
            name: one.display_name.clone(),
            parent_name: names.get(one.parent_id.as_str()).copied().unwrap_or_default().to_owned(),
            is_deleted: false,
        })
        .collect()
}

/// `text` is in lower case.
fn is_shown_as(workspace: &Workspace, text: &str) -> bool {
    let is_short_id = short_id(&workspace.id).eq_ignore_ascii_case(text.trim_start_matches('#'));
    match workspace.display_name.as_str() {
        // The page shortens the UUID of an ancestor even if it has no name.
        "" => is_short_id && workspace.id.len() == UUID_CHARS,
        name => is_short_id || name.to_lowercase() == text,
    }
}

/// `prod is not a registered id; did you mean w1 (prod, in Payments)?` It only asks, because an
/// unregistered workspace can have that id. `None` without matches.
pub fn suggest_ids(text: &str, matches: &[NameMatch]) -> Option<String> {
    if matches.is_empty() {
        return None;
    }
    let mut offers = Vec::new();
    for NameMatch { id, name, parent_name, .. } in matches.iter().take(MAX_LISTED_MATCHES) {
        offers.push(match parent_name.as_str() {
            "" => id_with_name(id, name),
            parent if name.is_empty() => format!("{} (in {})", quoted(id), quoted(parent)),
            parent => format!("{} ({}, in {})", quoted(id), quoted(name), quoted(parent)),
        });
    }
    if matches.len() > offers.len() {
        offers.push(format!("one of {} more", matches.len() - offers.len()));
    }
    Some(format!("{} is not a registered id; did you mean {}?", quoted(text), any_of(&offers)))
}

/// `w1 (Payments)`, with the whole id for pasting into a command. `name` can be empty.
pub fn id_with_name(id: &str, name: &str) -> String {
    if name.is_empty() || name.eq_ignore_ascii_case(id) {
        return quoted(id);
    }
    format!("{} ({})", quoted(id), quoted(name))
}

/// The title with the workspace's escaped `label`, for an approval from an event or a command,
/// whose title has only the id. If the id could be a parameter's value, the label is appended
/// instead, so that no value is rewritten.
pub fn title_with_label(approval: &Approval, label: &str) -> String {
    let title = &approval.title;
    let id = quoted(&approval.workspace_id);
    if label == id || !title.contains(&id) {
        return title.clone();
    }

    let is_single_word =
        title.matches(&id).count() == 1 && title.split([' ', ',', ':']).any(|word| word == id);
    let may_be_value = match approval.context.as_ref().map(proto::context::context) {
        Some(Ok(context)) => context.as_str().contains(&approval.workspace_id),
        Some(Err(_)) | None => true,
    };
    if is_single_word && !may_be_value {
        title.replace(&id, label)
    } else {
        format!("{title}, in {label}")
    }
}

#[cfg(test)]
mod tests {
    use approval_api::digest::Context;

    use super::*;

    fn workspace(id: &str, name: &str) -> Workspace {
        Workspace { id: id.to_owned(), display_name: name.to_owned(), ..Default::default() }
    }

    #[test]
    fn name_or_digits_match_unless_the_text_is_an_id() {
        let all = [workspace("1e7fbb13c5af", "Prod"), workspace("w1", ""), workspace("w2", "w1")];
        for (text, count) in [("pROD", 1), ("#bb13c5af", 1), ("pro", 0), ("w1", 0), ("", 0)] {
            assert_eq!(find_by_name(&all, text).len(), count, "{text}");
        }
    }

    #[test]
    fn short_uuid_matches_in_any_case_and_without_a_name() {
        let all = [workspace("C5A80F31-92DE-47B6-8A04-1E7FBB13C5AF", "")];
        assert_eq!(find_by_name(&all, "#BB13C5AF").len(), 1);
    }

    #[test]
    fn label_replaces_only_the_workspace_in_a_title() {
        for (title, context, expected) in [
            ("Delete prod", "{}", "Delete prod (Shop)"),
            ("Rotate keys", "{}", "Rotate keys"),
            ("Drop products", "{}", "Drop products, in prod (Shop)"),
            ("Drop prod", r#"{"table":"prod"}"#, "Drop prod, in prod (Shop)"),
        ] {
            let approval = Approval {
                title: title.to_owned(),
                workspace_id: "prod".to_owned(),
                context: proto::context::object(&Context::from_canonical(context)).ok(),
                ..Approval::default()
            };

            assert_eq!(title_with_label(&approval, "prod (Shop)"), expected);
            assert_eq!(title_with_label(&approval, "prod"), title);
        }
    }

    #[test]
    fn suggestion_counts_the_matches_that_it_omits() {
        let all: Vec<_> = (0..12).map(|number| workspace(&format!("w{number}"), "prod")).collect();
        let text = suggest_ids("prod", &find_by_name(&all, "prod")).unwrap();
        assert!(text.ends_with("w9 (prod) or one of 2 more?"), "{text}");
    }
}
