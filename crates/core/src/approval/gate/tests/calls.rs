//! The properties of a call: its mode, placement, path variants and limit.

use approval_api::names::Action;

use super::*;
use crate::approval::{Proxied, workspace::Placement};

fn hash(byte: u8) -> RequestHash {
    RequestHash::from_bytes(&[byte; 32]).unwrap()
}

/// A call whose denial hash, `hash(1)`, differs from its request hash.
fn from_a_proxy(proxied: Proxied) -> Require {
    let operation = Operation { denial_hash: hash(1), ..Operation::example() };
    Require { operation, proxied: Some(proxied), ..Require::example() }
}

fn operation_in(workspace: &str, action: &str) -> Operation {
    Operation {
        workspace_id: WorkspaceId::parse(workspace).unwrap(),
        action: Action::parse(action).unwrap(),
        ..Operation::example()
    }
}

#[test]
fn naming_an_approval_is_independent_of_consuming_it() {
    for named in [None, Some(NEW_ID)] {
        for may_consume in [false, true] {
            let consumes = Consumes::new(named, may_consume);
            assert_eq!((consumes.named(), consumes.may_consume()), (named, may_consume));
        }
    }
}

#[test]
fn a_call_starts_over_if_its_workspace_has_moved_since_its_terms_were_chosen() {
    let below = |parent: &str| Placement {
        path: ["ws-1", parent].map(|id| WorkspaceId::parse(id).unwrap()).into(),
        ..Placement::default()
    };
    let mut call = Require::example();
    call.terms.placement = Some(Arc::new(below("staging")));
    let inputs = |placement| RequireInputs { placement, ..no_inputs() };
    assert!(!has_moved(&call, &inputs(below("staging"))));
    assert!(has_moved(&call, &inputs(below("prod"))));
    assert!(!has_moved(&Require::example(), &inputs(below("prod"))), "its terms apply anywhere");
}

#[test]
fn a_proxied_call_may_be_any_of_its_path_variants() {
    let call = from_a_proxy(Proxied { other_denial_hashes: vec![hash(2)], ..Proxied::default() });
    assert!(call.may_match(&hash(1)));
    assert!(call.may_match(&hash(2)));
    assert!(!call.may_match(&hash(3)));
}

#[test]
fn case_is_ignored_only_if_the_workspace_comes_from_a_proxied_request() {
    assert!(!Require::example().may_ignore_case());
    for may_ignore_case in [false, true] {
        let call = from_a_proxy(Proxied { may_ignore_case, ..Proxied::default() });
        assert_eq!(call.may_ignore_case(), may_ignore_case);
    }
}

#[test]
fn a_call_is_plain_unless_its_route_leaves_a_part_unnamed() {
    assert!(Require::example().is_plain());
    for is_fully_declared in [false, true] {
        let call = from_a_proxy(Proxied { is_fully_declared, ..Proxied::default() });
        assert_eq!(call.is_plain(), is_fully_declared);
    }
}

#[test]
fn a_listed_action_has_its_own_limit_in_each_workspace() {
    let call = Require::example();
    assert!(call.shares_limit_with(&operation_in("ws-1", "delete_workspace").key()));
    assert!(!call.shares_limit_with(&operation_in("ws-1", "deploy").key()));
    assert!(!call.shares_limit_with(&operation_in("ws-2", "delete_workspace").key()));
}

#[test]
fn unlisted_actions_share_one_limit_in_each_workspace() {
    let mut call = Require::example();
    call.terms.listed_actions = Some([Action::parse("deploy").unwrap()].into());
    assert!(call.shares_limit_with(&operation_in("ws-1", "invented").key()));
    assert!(!call.shares_limit_with(&operation_in("ws-1", "deploy").key()));
    assert!(!call.shares_limit_with(&operation_in("ws-2", "invented").key()));
}
