//! Changes during and after a stop.

use approval_api::names::{Namespace, Text};
use uuid::Uuid;

use super::*;

const EARLIER: Timestamp = Timestamp::constant(100, 0);
const LATER: Timestamp = Timestamp::constant(200, 0);

fn active_stop(workspace_id: WorkspaceId) -> Stop {
    Stop {
        id: Uuid::nil(),
        namespace: Namespace::default_namespace(),
        workspace_id,
        requester: None,
        aliases: Vec::new(),
        users: Vec::new(),
        reason: Text::empty(),
        stopped_by: example_principal("alice"),
        stop_time: EARLIER,
        is_resumed: false,
    }
}

fn resumed_stop(workspace: &str, stop_time: Timestamp) -> Arc<Stop> {
    Arc::new(Stop { stop_time, is_resumed: true, ..active_stop(id(workspace)) })
}

fn refusal_during(stop: &Stop, change: &Change) -> Option<Error> {
    send_with_stops(&mut example_tree(), change, &[Arc::new(stop.clone())]).err()
}

#[test]
fn a_stop_refuses_only_a_move_that_leaves_it() {
    let change = put("w1", Some("prod"));
    let stop = active_stop(id("staging"));
    assert_eq!(refusal_during(&stop, &change), Some(Error::stopped(&stop)));
    assert_eq!(refusal_during(&stop, &delete("w1")), None);
    for scope in [id("w1"), id("root"), id("prod"), id("w2"), WorkspaceId::wildcard()] {
        let stop = active_stop(scope);
        assert_eq!(refusal_during(&stop, &change), None, "{stop:?}");
    }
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
