//! Changes during and after a stop.

use approval_api::names::{Alias, Namespace, OnBehalfOf, Text};
use uuid::Uuid;

use super::*;
use crate::approval::people::{Actor, People, Person};

const EARLIER: Timestamp = Timestamp::constant(100, 0);
const LATER: Timestamp = Timestamp::constant(200, 0);

fn active_stop(workspace_id: WorkspaceId) -> Stop {
    Stop {
        id: Uuid::nil(),
        namespace: Namespace::default_namespace(),
        workspace_id,
        requester: None,
        aliases: Vec::new(),
        people: Vec::new(),
        users: Vec::new(),
        reason: Text::empty(),
        stopped_by: example_principal("alice"),
        stopped_by_alias: None,
        stop_time: EARLIER,
        is_resumed: false,
        is_merged: false,
    }
}

fn resumed_stop(workspace: &str, stop_time: Timestamp) -> Arc<Stop> {
    Arc::new(Stop { stop_time, is_resumed: true, ..active_stop(id(workspace)) })
}

fn refusal_during(stop: &Stop, change: &Change) -> Option<Error> {
    send_with_stops(&mut example_tree(), change, &[Arc::new(stop.clone())]).err()
}

fn stop_in_staging(requester: &str, alias: &str) -> Arc<Stop> {
    Arc::new(Stop {
        requester: Some(OnBehalfOf::parse(requester).unwrap()),
        aliases: vec![alias.to_owned()],
        reason: Text::parse("a secret of staging").unwrap(),
        ..active_stop(id("staging"))
    })
}

/// The stops that `w1` gets when it moves from `staging` to `prod`.
fn carried(stops: &[Arc<Stop>]) -> Vec<Arc<Stop>> {
    let plan = send_with_stops(&mut example_tree(), &put("w1", Some("prod")), stops).unwrap();
    plan.stops.into_iter().map(|stop| Arc::new(stop.with_id(Uuid::from_u128(1)))).collect()
}

#[test]
fn a_move_carries_only_the_active_stops_that_it_leaves() {
    assert_eq!(carried(&[active_stop(id("staging")).into()]).len(), 1);
    assert_eq!(carried(&[resumed_stop("staging", EARLIER)]), []);
    for scope in [id("w1"), id("root"), id("prod"), id("w2"), WorkspaceId::wildcard()] {
        assert_eq!(carried(&[active_stop(scope).into()]), []);
    }
}

#[test]
fn stops_of_one_requester_become_one_with_all_their_aliases() {
    let originals = [stop_in_staging("sam", "jones"), stop_in_staging("sam", "smith")];
    let reason = format!("the workspace was moved out of stop {} and 1 more", Uuid::nil());
    let expected = Stop {
        id: Uuid::from_u128(1),
        workspace_id: id("w1"),
        aliases: vec!["jones".to_owned(), "smith".to_owned()],
        reason: Text::parse(&reason).unwrap(),
        stopped_by: example_principal("admin"),
        stop_time: NOW,
        ..Stop::clone(&originals[0])
    };
    assert_eq!(carried(&originals), [Arc::new(expected)]);
}

#[test]
fn only_an_equivalent_stop_of_the_workspace_replaces_a_carried_one() {
    let original = stop_in_staging("sam", "jones");
    let own = Stop { workspace_id: id("w1"), ..Stop::clone(&original) };
    assert_eq!(carried(&[original.clone(), own.clone().into()]), []);
    for other in [
        Stop { is_resumed: true, ..own.clone() },
        Stop { aliases: Vec::new(), ..own.clone() },
        Stop { requester: None, ..own.clone() },
        Stop { workspace_id: id("prod"), ..own },
    ] {
        assert_eq!(carried(&[original.clone(), other.clone().into()]).len(), 1, "{other:?}");
    }
}

#[test]
fn more_than_ten_requesters_become_one_stop_for_everybody() {
    let stops: Vec<_> = (0..11).map(|n| stop_in_staging(&format!("agent-{n}"), "bot")).collect();
    assert_eq!(carried(&stops[..10]).len(), 10);
    let merged = carried(&stops);
    assert!(matches!(&merged[..], [stop] if stop.requester.is_none()), "{merged:?}");
    assert_eq!(carried(&[stops, merged].concat()), [], "a second move adds no duplicate");
}

#[test]
fn only_a_merged_stop_of_the_workspace_replaces_a_merged_one() {
    let plain = Arc::new(active_stop(id("w1")));
    let many = (0..11).map(|n| stop_in_staging(&format!("agent-{n}"), "bot"));
    let merged_earlier = Arc::new(Stop { is_merged: true, ..active_stop(id("staging")) });
    for originals in [many.collect(), vec![merged_earlier]] {
        let stops = [originals, vec![plain.clone()]].concat();
        let merged = carried(&stops);
        assert!(matches!(&merged[..], [stop] if stop.is_merged), "{merged:?}");
        assert_eq!(carried(&[stops, merged].concat()), []);
    }
    assert!(!carried(&[active_stop(id("staging")).into()])[0].is_merged);
}

#[test]
fn carried_stop_keeps_the_people_of_its_originals() {
    let sam = Person {
        name: Alias::parse("sam").unwrap(),
        principals: vec![example_principal("sjones")],
        aliases: Vec::new(),
    };
    let without_people = stop_in_staging("sam", "sam");
    let with_people = Arc::new(Stop { people: vec![sam], ..Stop::clone(&without_people) });
    // The workspace's own stop of that name is no substitute.
    let own = Arc::new(Stop { workspace_id: id("w1"), ..Stop::clone(&without_people) });

    let copies = carried(&[without_people, with_people.clone(), with_people.clone(), own]);

    assert_eq!(copies[0].people, with_people.people);
}

#[test]
fn only_a_merged_stop_bars_the_targets_of_other_stops() {
    let named = Stop::clone(&stop_in_staging("tokens:stan", "stan"));
    let plain = active_stop(id("w1"));
    let merged = Stop { is_merged: true, ..plain.clone() };
    let stan = Actor::example("stan");
    let olivia = Actor::example("olivia");

    let check = |stop: &Stop, resumer, others: &[Stop]| {
        let active = [others, std::slice::from_ref(stop)].concat();
        stop.check_resumer(resumer, &active, &People::default())
    };

    let others = std::slice::from_ref(&named);
    for barred in [Some(&stan), None] {
        assert_eq!(check(&named, barred, &[]), Err(Error::OwnStop));
        assert_eq!(check(&merged, barred, others), Err(Error::OwnMergedStop));
        assert_eq!(check(&merged, barred, &[]), Ok(()));
        assert_eq!(check(&plain, barred, others), Ok(()));
    }

    assert_eq!(check(&merged, Some(&olivia), others), Ok(()));
}

#[test]
fn a_carried_stop_is_not_older_than_its_original() {
    let ahead = Stop { stop_time: Timestamp::MAX, ..active_stop(id("staging")) };
    assert_eq!(carried(&[ahead.into()])[0].stop_time, Timestamp::MAX);
}

#[test]
fn an_erased_namespace_refuses_every_change() {
    let stop = Stop { id: Stop::PERMANENT_ID, ..active_stop(WorkspaceId::wildcard()) };
    for change in [put("new", None), rename_w1("Payments"), delete("w1")] {
        assert_eq!(refusal_during(&stop, &change), Some(Error::stopped(&stop)), "{change:?}");
    }
}

#[test]
fn a_moved_subtree_remembers_the_latest_stop_that_it_ever_left() {
    let mut tree = example_tree();
    let cutoffs = |tree: &Tree| ["staging", "w1"].map(|name| tree.node(&id(name)).replay_cutoff);
    let stops =
        [resumed_stop("root", EARLIER), resumed_stop("root", LATER), resumed_stop("new", EARLIER)];
    send(&mut tree, &put("new", None));

    send_with_stops(&mut tree, &put("staging", Some("prod")), &stops).unwrap();
    assert_eq!(cutoffs(&tree), [None; 2], "it is still below the root");

    send_with_stops(&mut tree, &put("staging", Some("new")), &stops).unwrap();
    assert_eq!(cutoffs(&tree), [Some(LATER); 2]);

    send_with_stops(&mut tree, &put("staging", None), &stops).unwrap();
    assert_eq!(cutoffs(&tree), [Some(LATER); 2], "leaving an older stop revives no key");
}
