//! Approvals are named by their ids, parts of them, and workspaces.

use approval_client::proto::Approval;

use super::{asked, pending, short};
use crate::{fixture::Fixture, harness::request, program::Person};

#[tokio::test]
async fn unique_id_prefix_or_suffix_is_accepted() {
    let Fixture { server, bob, .. } = Fixture::new().await;
    let one = pending(&server, "w1").await;
    let two = pending(&server, "w2").await;
    let alice = Person::of("alice", server.address);
    let beginning = &one.id[..24];
    let upper = one.id.to_uppercase();
    for name in [&one.id, beginning, short(&one), upper.as_str(), &one.id.replace('-', "")] {
        let shown = alice.runs(&["show", name]).await;
        assert_eq!(shown.code, Some(0), "{name}: {shown:?}");
        assert!(shown.out.contains(&one.id), "{name}: {shown:?}");
    }
    // Both were created within a minute, so their ids share a prefix.
    let ambiguous = alice.runs(&["show", &one.id[..6]]).await;
    assert_eq!(ambiguous.code, Some(2), "{ambiguous:?}");
    for Approval { id, workspace_id, .. } in [&one, &two] {
        let line = format!("{}  pending  Delete workspace {workspace_id}, 24 h left", &id[28..]);
        assert!(ambiguous.err.contains(&line), "{ambiguous:?}");
    }
    let hash = &one.request_hash;
    let blind = alice.runs(&["approve", &one.id[..6], "--request-hash", hash]).await;
    assert_eq!(blind.code, Some(2), "{blind:?}");
    let nothing = alice.runs(&["show", "ffffffff"]).await;
    assert_eq!(nothing.code, Some(1), "{nothing:?}");
    assert!(nothing.err.contains("has this short id"), "{nothing:?}");

    // A pending approval takes precedence over a closed one. Closed ones can still be named.
    bob.deny(&two.id).await;
    let shown = alice.runs(&["show", &one.id[..6]]).await;
    assert!(shown.out.contains(&one.id), "{shown:?}");
    let over = alice.runs(&["approve", short(&two), "--request-hash", &two.request_hash]).await;
    assert_eq!(over.code, Some(6), "{over:?}");
    assert!(over.err.contains("already denied"), "{over:?}");
}

#[tokio::test]
async fn a_workspace_names_its_only_approval() {
    let Fixture { server, bob, .. } = Fixture::new().await;
    let approval = pending(&server, "payments-staging").await;
    let alice = Person::of("alice", server.address);
    let shown = alice.runs(&["show", "payments-staging"]).await;
    assert!(shown.out.contains(&approval.id), "{shown:?}");

    // With a second one there, nothing is decided, whichever hash is given.
    let second = asked(&server, request("payments-staging", "secret_write")).await;
    let approve = ["approve", "payments-staging", "--request-hash", &approval.request_hash];
    let refused = alice.runs(&approve).await;
    assert_eq!(refused.code, Some(2), "{refused:?}");
    for one in [&approval, &second] {
        let line = format!("\n{}  pending  {}, ", short(one), one.title);
        assert!(refused.err.contains(&line), "{refused:?}");
    }
    bob.deny(&second.id).await;
    let approved = alice.runs(&approve).await;
    assert_eq!(approved.code, Some(0), "a closed one does not count: {approved:?}");
    let nothing = alice.runs(&approve).await;
    assert_eq!(nothing.code, Some(1), "{nothing:?}");
    assert!(nothing.err.contains("pending in workspace payments-staging"), "{nothing:?}");
}

#[tokio::test]
async fn id_takes_precedence_over_a_workspace_of_the_same_name() {
    let Fixture { server, .. } = Fixture::new().await;
    let one = pending(&server, "w1").await;
    let alice = Person::of("alice", server.address);
    for name in [&one.id, short(&one)] {
        let other = pending(&server, name).await;
        let shown = alice.runs(&["show", name]).await;
        assert!(shown.out.contains(&one.id) && !shown.out.contains(&other.id), "{shown:?}");
    }
    // A shorter prefix is ambiguous.
    pending(&server, &one.id[32..]).await;
    let ambiguous = alice.runs(&["show", &one.id[32..]]).await;
    assert_eq!(ambiguous.code, Some(2), "{ambiguous:?}");

    // Many workspaces have UUIDs.
    let workspace = "0198c0de-0000-7000-8000-000000000000";
    let other = pending(&server, workspace).await;
    let shown = alice.runs(&["show", workspace]).await;
    assert!(shown.out.contains(&other.id), "{shown:?}");
}
