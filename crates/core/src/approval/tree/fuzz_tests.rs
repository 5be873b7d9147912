//! A backend changes its tree at random, and some of its calls are lost or arrive late.

use std::cmp::Reverse;

use approval_api::names::Tag;
use proptest::{collection::vec, option, prelude::*};

use super::*;
use crate::test_util::example_principal;

#[derive(Clone, Debug)]
enum Delivery {
    OnTime,
    Lost,
    /// A retry also arrives, after all other calls.
    Repeated,
}

fn ids() -> impl Strategy<Value = WorkspaceId> {
    (0..8u8).prop_map(|number| WorkspaceId::parse(format!("w{number}")).unwrap())
}

fn calls() -> impl Strategy<Value = (WorkspaceId, ChangeKind, Delivery)> {
    let tags = vec("[ab]", 0..3)
        .prop_map(|names| names.iter().map(|name| Tag::parse(name).unwrap()).collect::<Tags>());
    let put = (option::weighted(0.8, ids()), "[xy]", option::of(tags)).prop_map(
        |(parent_id, display_name, tags)| ChangeKind::Put { parent_id, display_name, tags },
    );
    let kinds = prop_oneof![5 => put, 1 => Just(ChangeKind::Delete { force: true })];
    let deliveries = prop_oneof![
        80 => Just(Delivery::OnTime),
        15 => Just(Delivery::Lost),
        5 => Just(Delivery::Repeated),
    ];
    (ids(), kinds, deliveries)
}

fn send(tree: &mut Tree, id: &WorkspaceId, kind: &ChangeKind) -> Result<(), Error> {
    let change = Change {
        id: id.clone(),
        kind: kind.clone(),
        actor: example_principal("admin"),
        actor_alias: None,
    };
    let plan = tree.plan(&change, &[], &|_| true, Timestamp::UNIX_EPOCH)?;
    tree.apply(&plan);
    Ok(())
}

/// The live workspaces, each as the put of its whole row.
fn rows(tree: &Tree) -> BTreeMap<WorkspaceId, ChangeKind> {
    let live = tree.0.clone().into_iter().filter(|(_, node)| !node.is_deleted);
    live.map(|(id, Node { parent_id, display_name, tags, .. })| {
        (id, ChangeKind::Put { parent_id, display_name, tags: Some(tags) })
    })
    .collect()
}

/// The recipe in docs/guides/workspaces.md.
fn reconcile(mirror: &mut Tree, backend: &Tree) -> Result<(), Error> {
    let wanted = rows(backend);
    let mut extra: Vec<_> =
        rows(mirror).into_keys().filter(|id| !wanted.contains_key(id)).collect();
    extra.sort_by_key(|id| Reverse(mirror.path(id).len()));
    let mut puts = Vec::from_iter(wanted);
    puts.sort_by_key(|(id, _)| backend.path(id).len());
    for (id, put) in &puts {
        send(mirror, id, put)?;
    }
    extra.iter().try_for_each(|id| send(mirror, id, &ChangeKind::Delete { force: false }))
}

proptest! {
    #[test]
    fn reconciling_converges_after_lost_and_late_calls(history in vec(calls(), 0..120)) {
        let mut backend = Tree::default();
        let mut mirror = Tree::default();
        let mut retries = Vec::new();

        for (id, kind, delivery) in &history {
            if send(&mut backend, id, kind).is_err() {
                continue;
            }
            // The backend has no tombstones.
            backend.0.retain(|_, node| !node.is_deleted);
            match delivery {
                Delivery::Lost => continue,
                Delivery::Repeated => retries.push((id, kind)),
                Delivery::OnTime => {}
            }
            // Once the trees differ, the mirror refuses some calls.
            let _ = send(&mut mirror, id, kind);
        }

        for (id, kind) in retries {
            let _ = send(&mut mirror, id, kind);
        }

        prop_assert_eq!(reconcile(&mut mirror, &backend), Ok(()));
        prop_assert_eq!(rows(&mirror), rows(&backend));
    }
}
