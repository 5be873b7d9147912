//! Approvals are named by their ids, parts of them, and workspaces.

use approval_client::proto::{Approval, ApprovalState};
use test_support::{
    database::Database,
    fake::{Fake, approved_response},
    fixture::Fixture,
    harness::request,
    program::Person,
    samples::history::fill,
};

use super::{asked, pending, short};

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

#[tokio::test]
async fn workspace_cannot_take_over_the_short_id_of_a_closed_request() {
    let Fixture { server, bob, .. } = Fixture::new().await;
    let closed = pending(&server, "w1").await;
    bob.deny(&closed.id).await;
    let decoy = pending(&server, short(&closed)).await;
    let alice = Person::of("alice", server.address);

    let shown = alice.runs(&["show", short(&closed)]).await;
    assert!(shown.out.contains(&closed.id) && !shown.out.contains(&decoy.id), "{shown:?}");
    alice.runs(&["approve", short(&closed), "--request-hash", &decoy.request_hash]).await;
    assert_eq!(bob.state(&decoy.id).await, ApprovalState::Pending);

    let numbered = pending(&server, "20250101").await;
    let shown = alice.runs(&["show", "20250101"]).await;
    assert!(shown.out.contains(&numbered.id), "{shown:?}");
}

/// Adds an expired approval from 2020 whose id ends like this one, and returns its id.
async fn add_old_twin(database: &Database, id: &str) -> String {
    let twin = format!("016f5e66-e800-7000-8000-0001{}", &id[28..]);
    let insert = format!(
        "INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context,
            request_hash, requested_by, on_behalf_of, reason, approvals_required, approved_ttl_ms,
            deny_cooldown_ms, policy_digest, create_time, state, version, expire_time, close_time)
        SELECT a.namespace, '{twin}', a.workspace_id, a.action, a.context, a.request_hash,
            a.requested_by, '', '', 1, 1, 1, '', t.time, 'EXPIRED', 1, t.time, t.time
        FROM approval_authority.approvals AS a, (SELECT timestamptz '2020-01-01Z' AS time) AS t
        WHERE a.id = '{id}'"
    );
    database.execute(&insert).await;
    twin
}

#[tokio::test]
async fn short_id_finds_an_old_approval_but_an_open_one_comes_first() {
    let Fixture { server, database, bob, .. } = Fixture::new().await;
    let open = pending(&server, "w1").await;
    fill(&database, 0).await;
    let twin = add_old_twin(&database, &open.id).await;
    let alice = Person::of("alice", server.address);

    let shown = alice.runs(&["show", short(&open)]).await;
    assert!(shown.out.contains(&open.id), "{shown:?}");

    // More than 500 approvals are newer than the twin.
    for digits in [&twin[24..], &twin[..8]] {
        let shown = alice.runs(&["show", digits]).await;
        assert!(shown.out.contains(&twin), "{shown:?}");
    }

    bob.deny(&open.id).await;
    let ambiguous = alice.runs(&["show", short(&open)]).await;
    assert_eq!(ambiguous.code, Some(2), "{ambiguous:?}");
    assert!(ambiguous.err.contains(&open.id) && ambiguous.err.contains(&twin), "{ambiguous:?}");

    let recent = alice.runs(&["show", &open.id[29..]]).await;
    assert!(recent.out.contains(&open.id), "fewer digits match only the newest: {recent:?}");
}

/// Version 0.2.0 ignores `id_suffix`.
#[tokio::test]
async fn ids_are_compared_even_if_the_server_ignores_the_filter() {
    const IDS: [&str; 3] = [
        "0198c0de-0003-7000-8000-00002233aabb",
        "0198c0de-0002-7000-8000-00002233aabb",
        "0198c0de-0001-7000-8000-000099999999",
    ];
    let approval = |id: &str| Approval {
        id: id.to_owned(),
        state: ApprovalState::Pending.into(),
        ..Default::default()
    };
    let fake = Fake::new(|asked| Ok(approved_response(asked))).await;
    let alice = Person::of("alice", fake.address);

    fake.set_listed(vec![approval(IDS[2])]);
    let nothing = alice.runs(&["show", "2233aabb"]).await;
    assert!(nothing.err.contains("has this short id"), "{nothing:?}");

    fake.set_listed(IDS.into_iter().map(approval).collect());
    let ambiguous = alice.runs(&["show", "2233aabb"]).await;
    assert_eq!(IDS.map(|id| ambiguous.err.matches(id).count()), [1, 1, 0], "{ambiguous:?}");
}
