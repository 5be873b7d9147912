//! Examples of the rules in docs/guides/workspaces.md.

mod roles;
mod stops;

use approval_api::names::Tag;

use super::*;
use crate::{
    approval::workspace::WorkspaceEventKind::{Created, Deleted, Moved, TagsChanged},
    test_util::example_principal,
};

const NOW: Timestamp = Timestamp::constant(1_000, 0);

fn id(name: &str) -> WorkspaceId {
    WorkspaceId::parse(name).unwrap()
}

fn tags(names: &[&str]) -> Tags {
    names.iter().map(|name| Tag::parse(name).unwrap()).collect()
}

fn change(workspace: &str, kind: ChangeKind) -> Change {
    Change { id: id(workspace), kind, actor: example_principal("admin"), actor_alias: None }
}

fn put_row(workspace: &str, parent: Option<&str>, name: &str, tags: Option<Tags>) -> Change {
    let parent_id = parent.map(id);
    change(workspace, ChangeKind::Put { parent_id, display_name: name.to_owned(), tags })
}

fn put(workspace: &str, parent: Option<&str>) -> Change {
    put_row(workspace, parent, "", None)
}

fn put_tags(workspace: &str, parent: Option<&str>, names: &[&str]) -> Change {
    put_row(workspace, parent, "", Some(tags(names)))
}

fn rename_w1(name: &str) -> Change {
    put_row("w1", Some("staging"), name, None)
}

fn delete(workspace: &str) -> Change {
    change(workspace, ChangeKind::Delete { force: false })
}

/// Plans and applies a change as an admin of all workspaces.
fn send_with_stops(tree: &mut Tree, change: &Change, stops: &[Arc<Stop>]) -> Result<Plan, Error> {
    let plan = tree.plan(change, stops, &|_| true, NOW)?;
    tree.apply(&plan);
    Ok(plan)
}

#[track_caller]
fn send(tree: &mut Tree, change: &Change) -> Plan {
    send_with_stops(tree, change, &[]).unwrap()
}

fn refusal(tree: &Tree, change: &Change) -> Option<Error> {
    tree.plan(change, &[], &|_| true, NOW).err()
}

/// `root > staging > w1` and `root > prod > w2`.
fn example_tree() -> Tree {
    let mut tree = Tree::default();
    send(&mut tree, &put("root", None));
    for (team, workspace) in [("staging", "w1"), ("prod", "w2")] {
        send(&mut tree, &put(team, Some("root")));
        send(&mut tree, &put(workspace, Some(team)));
    }
    tree
}

fn events(plan: &Plan) -> Vec<(WorkspaceEventKind, &str)> {
    let events = plan.updates.iter().filter_map(|update| update.event.as_ref());
    events.map(|event| (event.kind, event.workspace_id.as_str())).collect()
}

fn cancelled(plan: &Plan) -> Option<(CancelCause, Vec<&str>)> {
    let (command, workspaces) = plan.cancel.as_ref()?;
    let Command::Cancel { cause, .. } = command else { panic!("{command:?}") };
    Some((*cause, workspaces.iter().map(WorkspaceId::as_str).collect()))
}

#[test]
fn a_workspace_inherits_the_tags_of_its_ancestors() {
    let mut tree = example_tree();
    send(&mut tree, &put_tags("root", None, &["small-team"]));
    send(&mut tree, &put_tags("w1", Some("staging"), &["scratch"]));
    let placement = tree.placement(&id("w1"));
    assert_eq!(placement.path, ["w1", "staging", "root"].map(id));
    assert_eq!(placement.tags, tags(&["scratch", "small-team"]));
    assert_eq!(tree.placement(&id("staging")).tags, tags(&["small-team"]));
}

#[test]
fn an_unregistered_workspace_has_no_placement() {
    assert_eq!(example_tree().placement(&id("new")), Placement::default());
}

#[test]
fn every_change_but_a_rename_needs_the_subtree() {
    let mut tree = example_tree();
    send(&mut tree, &delete("w2"));
    assert!(!tree.needs_subtree(&rename_w1("Payments")));
    assert!(!tree.needs_subtree(&put_tags("w1", Some("staging"), &[])));
    for change in [
        put("new", None),
        put("w1", Some("prod")),
        put_tags("w1", Some("staging"), &["scratch"]),
        delete("w1"),
        put("w2", Some("prod")),
    ] {
        assert!(tree.needs_subtree(&change), "{change:?}");
    }
}

#[test]
fn registering_escalates_to_the_parent_and_cancels_nothing() {
    let plan = send(&mut example_tree(), &put("new", Some("prod")));
    assert_eq!(events(&plan), [(Created, "new")]);
    assert_eq!(plan.registered_under, Some(id("prod")));
    assert_eq!(cancelled(&plan), None);
}

#[test]
fn a_new_root_has_an_event_only_if_it_has_tags() {
    let mut tree = Tree::default();
    assert_eq!(events(&send(&mut tree, &put("plain", None))), []);
    let plan = send(&mut tree, &put_tags("tagged", None, &["scratch"]));
    assert_eq!(events(&plan), [(Created, "tagged")]);
}

#[test]
fn a_rename_keeps_the_tags_and_approvals_and_has_no_event() {
    let mut tree = example_tree();
    send(&mut tree, &put_tags("w1", Some("staging"), &["scratch"]));
    let plan = send(&mut tree, &rename_w1("Payments"));
    assert_eq!(tree.node(&id("w1")).display_name, "Payments");
    assert_eq!(tree.node(&id("w1")).tags, tags(&["scratch"]));
    assert_eq!(events(&plan), []);
    assert_eq!(cancelled(&plan), None);
}

#[test]
fn a_name_is_cleaned_and_shortened_to_200_characters() {
    let mut tree = example_tree();
    let mut stored = |name: &str| {
        send(&mut tree, &rename_w1(name));
        tree.node(&id("w1")).display_name
    };
    assert_eq!(stored("a\tb\nc"), "a b c");
    assert_eq!(stored(&"é".repeat(200)), "é".repeat(200));
    assert_eq!(stored(&"é".repeat(201)), format!("{}…", "é".repeat(199)));
}

#[test]
fn a_move_cancels_the_approvals_of_the_subtree() {
    let mut tree = example_tree();
    let plan = send(&mut tree, &put("staging", Some("prod")));
    assert_eq!(tree.path(&id("w1")), ["w1", "staging", "prod", "root"].map(id));
    assert_eq!(events(&plan), [(Moved, "staging")]);
    assert_eq!(cancelled(&plan), Some((CancelCause::WorkspaceMoved, vec!["staging", "w1"])));
    assert_eq!(plan.updates.len(), 1, "the descendants need no update: {plan:?}");
}

#[test]
fn changing_tags_cancels_the_approvals_of_the_subtree() {
    let plan = send(&mut example_tree(), &put_tags("prod", Some("root"), &["small-team"]));
    assert_eq!(events(&plan), [(TagsChanged, "prod")]);
    assert_eq!(cancelled(&plan), Some((CancelCause::WorkspaceTagsChanged, vec!["prod", "w2"])));
}

#[test]
fn a_repeated_change_has_no_effect() {
    let mut tree = example_tree();
    for change in [put_tags("w1", Some("prod"), &["scratch"]), delete("w1")] {
        send(&mut tree, &change);
        let plan = send(&mut tree, &change);
        assert!(plan.updates.is_empty() && plan.cancel.is_none(), "{plan:?}");
    }
}

#[test]
fn a_parent_must_be_a_live_workspace_outside_the_subtree() {
    let mut tree = example_tree();
    send(&mut tree, &delete("w2"));
    for (parent, error) in [
        ("staging", Error::WorkspaceCycle),
        ("w1", Error::WorkspaceCycle),
        ("unknown", Error::ParentNotFound),
        ("w2", Error::WorkspaceDeleted),
    ] {
        assert_eq!(refusal(&tree, &put("staging", Some(parent))), Some(error), "{parent}");
    }
}

#[test]
fn a_tree_has_at_most_100_levels_including_tombstones() {
    let mut tree = example_tree();
    send(&mut tree, &put("level1", None));
    for level in 2..=100 {
        let parent = format!("level{}", level - 1);
        send(&mut tree, &put(&format!("level{level}"), Some(parent.as_str())));
    }
    assert_eq!(refusal(&tree, &put("new", Some("level100"))), Some(Error::TreeTooDeep));
    send(&mut tree, &delete("w1"));
    assert_eq!(refusal(&tree, &put("staging", Some("level98"))), None);
    assert_eq!(refusal(&tree, &put("staging", Some("level99"))), Some(Error::TreeTooDeep));
}

#[test]
fn only_live_children_prevent_a_deletion() {
    let mut tree = example_tree();
    assert_eq!(refusal(&tree, &delete("staging")), Some(Error::WorkspaceHasChildren));
    send(&mut tree, &delete("w1"));
    assert_eq!(events(&send(&mut tree, &delete("staging"))), [(Deleted, "staging")]);
}

#[test]
fn a_forced_deletion_takes_children_first_and_leaves_tombstones_in_place() {
    let mut tree = example_tree();
    let plan = send(&mut tree, &change("prod", ChangeKind::Delete { force: true }));
    assert_eq!(events(&plan), [(Deleted, "w2"), (Deleted, "prod")]);
    assert_eq!(cancelled(&plan), Some((CancelCause::WorkspaceDeleted, vec!["prod", "w2"])));
    assert!(tree.node(&id("w2")).is_deleted);
    assert_eq!(tree.path(&id("w2")), ["w2", "prod", "root"].map(id));
}

#[test]
fn reviving_ends_old_idempotency_keys_and_is_also_a_move_under_another_parent() {
    for (parent, expected) in
        [("staging", vec![(Created, "w1")]), ("prod", vec![(Moved, "w1"), (Created, "w1")])]
    {
        let mut tree = example_tree();
        send(&mut tree, &delete("w1"));
        assert_eq!(events(&send(&mut tree, &put("w1", Some(parent)))), expected);
        assert!(!tree.node(&id("w1")).is_deleted);
        assert_eq!(tree.node(&id("w1")).replay_cutoff, Some(NOW));
    }
}
