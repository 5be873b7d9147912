//! Draws workspaces as a tree.

use std::collections::{BTreeMap, HashSet};

use approval_api::escape::{Visible, quoted};
use approval_client::proto::Workspace;

/// The workspaces that are not drawn yet, by the id of their parent.
type Children<'a> = BTreeMap<&'a str, Vec<&'a Workspace>>;

/// A workspace's id with its tags and its name, such as `w1 [eu, sandbox] (Payments)`. The name
/// comes last, so that it cannot imitate a tag.
pub(crate) fn label(workspace: &Workspace) -> String {
    let mut label = quoted(&workspace.id);
    if let Some(tags) = workspace.tags.as_ref().filter(|tags| !tags.names.is_empty()) {
        label += &format!(" [{}]", Visible(&tags.names.join(", ")));
    }
    if !workspace.display_name.is_empty() {
        label += &format!(" ({})", Visible(&workspace.display_name));
    }
    label
}

/// One line for each workspace. It is drawn as a root if the caller cannot see its parent.
pub(super) fn draw(workspaces: &[Workspace]) -> String {
    let ids: HashSet<&str> = workspaces.iter().map(|workspace| workspace.id.as_str()).collect();
    let mut children = Children::new();
    for workspace in workspaces {
        let parent = ids.get(workspace.parent_id.as_str()).copied().unwrap_or_default();
        children.entry(parent).or_default().push(workspace);
    }
    let mut lines = Vec::new();
    // The roots have the empty key, so they come first. Others remain only if moves between two
    // pages of the list make it look like a cycle.
    while let Some((_, roots)) = children.pop_first() {
        for root in roots {
            lines.push(label(root));
            draw_below(&root.id, "", &mut children, &mut lines);
        }
    }
    lines.join("\n") + "\n"
}

fn draw_below(id: &str, indent: &str, children: &mut Children<'_>, lines: &mut Vec<String>) {
    let mut siblings = children.remove(id).unwrap_or_default().into_iter().peekable();
    while let Some(child) = siblings.next() {
        let is_last = siblings.peek().is_none();
        let (branch, trunk) =
            if is_last { ("└── ", "    ") } else { ("├── ", "│   ") };
        lines.push(format!("{indent}{branch}{}", label(child)));
        draw_below(&child.id, &format!("{indent}{trunk}"), children, lines);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(rows: &[[&str; 3]]) -> String {
        let workspaces = rows.iter().map(|row| {
            let [id, parent_id, display_name] = row.map(str::to_owned);
            Workspace { id, parent_id, display_name, ..Default::default() }
        });
        draw(&workspaces.collect::<Vec<_>>())
    }

    #[test]
    fn children_are_drawn_below_their_parents() {
        let rows = [
            ["a", "org", "Team A"],
            ["b", "org", ""],
            ["org", "", ""],
            ["w1", "a", ""],
            ["w2", "b", ""],
            ["w3", "hidden", ""],
        ];
        let expected = "\
org
├── a (Team A)
│   └── w1
└── b
    └── w2
w3
";

        assert_eq!(drawn(&rows), expected);
    }

    #[test]
    fn apparent_cycle_omits_no_workspace() {
        assert_eq!(drawn(&[["a", "b", ""], ["b", "a", ""]]), "b\n└── a\n");
    }

    #[test]
    fn ids_and_names_cannot_imitate_a_branch() {
        let text = drawn(&[["└── w1", "", "a\nb\u{202e}"]]);
        assert!(text.starts_with('"') && text.ends_with("(a\\nb\\u{202e})\n"), "{text}");
    }
}
