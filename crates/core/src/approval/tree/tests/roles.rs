//! The roles that each change needs.

use super::*;

/// Whether an admin of these subtrees, but not of all workspaces, may make a change.
fn permits(tree: &Tree, subtrees: &[&str], change: &Change) -> bool {
    let is_permitted = |path: &[WorkspaceId]| subtrees.iter().any(|root| path.contains(&id(root)));
    match tree.plan(change, &[], &is_permitted, NOW) {
        Ok(_) => true,
        Err(Error::RoleMissing) => false,
        Err(error) => panic!("{change:?}: {error:?}"),
    }
}

#[test]
fn renaming_and_deleting_need_the_role_for_the_workspace_alone() {
    let tree = example_tree();
    for change in [rename_w1("Payments"), delete("w1")] {
        assert!(permits(&tree, &["w1"], &change), "{change:?}");
        assert!(!permits(&tree, &["prod"], &change), "{change:?}");
    }
}

#[test]
fn a_move_needs_the_role_for_both_parents() {
    let tree = example_tree();
    let change = put("w1", Some("prod"));
    assert!(permits(&tree, &["staging", "prod"], &change));
    assert!(!permits(&tree, &["staging"], &change));
    assert!(!permits(&tree, &["w1", "prod"], &change));
}

#[test]
fn registering_needs_the_role_for_the_new_id_and_the_parent() {
    let tree = example_tree();
    let change = put("new", Some("prod"));
    assert!(permits(&tree, &["new", "prod"], &change));
    assert!(!permits(&tree, &["new"], &change));
    assert!(!permits(&tree, &["prod"], &change));
}

#[test]
fn reviving_needs_the_role_for_the_parent() {
    let mut tree = example_tree();
    send(&mut tree, &delete("w1"));
    let change = put("w1", Some("staging"));
    assert!(permits(&tree, &["staging"], &change));
    assert!(!permits(&tree, &["w1"], &change));
}

#[test]
fn making_a_root_needs_the_role_for_all_workspaces() {
    let tree = example_tree();
    assert!(!permits(&tree, &["root"], &put("w2", None)));
    assert_eq!(refusal(&tree, &put("w2", None)), None);
}

#[test]
fn changing_own_or_inherited_tags_needs_the_role_for_all_workspaces() {
    let mut tree = example_tree();
    let tag_staging = put_tags("staging", Some("root"), &["scratch"]);
    send(&mut tree, &tag_staging);
    assert!(permits(&tree, &["staging"], &tag_staging), "unchanged tags need no other role");
    for change in [
        put_tags("prod", Some("root"), &["scratch"]),
        put_tags("staging", Some("root"), &[]),
        put("w2", Some("staging")),
        put("w1", Some("prod")),
    ] {
        assert!(!permits(&tree, &["root"], &change), "{change:?}");
        assert_eq!(refusal(&tree, &change), None, "{change:?}");
    }
}
