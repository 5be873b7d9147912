//! Budget uses are recorded with their context, and listed beside approvals.

use approval_api::names::Namespace;
use approval_client::proto::{
    BudgetUses, GetPolicyRequest, ListApprovalsRequest, Outcome, RequireApprovalRequest,
    WatchStart, event::Subject, watch_approvals_response::Message,
};
use approval_display::record::context_json;
use jiff::SignedDuration;
use test_support::{
    documents::recipe,
    edit::Edit,
    fixture::Fixture,
    harness::assert_error,
    program::Person,
    requests::for_person,
    samples::orders::{REFUNDS, refund, start, use_budget, uses},
    server::policy_text,
    watch,
};
use tonic::Code;

#[tokio::test]
async fn use_is_listed_with_its_context_but_never_as_an_approval() {
    let Fixture { server, backend, alice, .. } = start().await;
    use_budget(&backend, refund("w1", "A-17", 15)).await;
    let held = backend.require_pending(refund("w1", "A-18", 500)).await.id;
    let policy = alice.approvals.clone().get_policy(GetPolicyRequest {}).await.unwrap();
    let [used] = &uses(&alice).await[..] else { panic!("one use") };
    let context = context_json(used.context.as_ref()).unwrap();
    assert_eq!(
        [&used.title, &context, &used.reason, &used.policy_digest],
        [
            "Refund order A-17 in w1",
            r#"{"amount":15,"order":"A-17"}"#,
            "arrived broken",
            &policy.into_inner().digest
        ]
    );

    let page = alice.list(ListApprovalsRequest::default()).await.unwrap();
    assert_eq!(page.approvals.len(), 1);
    assert_eq!(page.budget_uses.len(), 0);
    assert_error(alice.get(&used.id).await, Code::NotFound, "APPROVAL_NOT_FOUND");
    let named = RequireApprovalRequest { approval_id: used.id.clone(), ..refund("w1", "A-17", 15) };
    assert_error(backend.ask(named).await, Code::NotFound, "APPROVAL_NOT_FOUND");

    let person = Person::of("alice", server.address);
    for (filter, has_use, has_approval) in [
        (&[][..], true, true),
        (&["--state", "allowed"], true, false),
        (&["--state", "pending"], false, true),
        (&["--state", "allowed", "--state", "pending", "--person", "SAM"], true, true),
        (&["--person", "nobody"], false, false),
        (&["--action", "secret_write"], false, false),
        (&["--workspace", "w2"], false, false),
    ] {
        let out = person.runs(&[&["list"], filter].concat()).await.out;
        let shown =
            ["allowed    Refund order A-17", "within the budget refunds, amount 15", &context];
        assert_eq!(shown.map(|text| out.contains(text)), [has_use; 3], "{filter:?}: {out}");
        assert_eq!(out.contains(&held[28..]), has_approval, "{filter:?}: {out}");
    }
}

#[tokio::test]
async fn amount_of_a_use_is_listed_as_money() {
    let Fixture { server, .. } = Fixture::with_policy(&(policy_text() + &recipe("Budgets"))).await;
    use_budget(
        &server.caller("backend").await,
        test_support::samples::budgets::refund("w1", 14.99),
    )
    .await;
    let out = Person::of("alice", server.address).runs(&["list"]).await.out;
    assert!(out.contains("amount 14.99 EUR"), "{out}");
}

#[tokio::test]
async fn requester_watches_its_own_uses_only() {
    let Fixture { server, backend, .. } = start().await;
    use_budget(&server.caller("backend-2").await, refund("w1", "theirs", 1)).await;
    use_budget(&backend, refund("w1", "mine", 1)).await;
    let mut stream = backend.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    watch::next(&mut stream).await;
    let first = watch::next(&mut stream).await.message;
    let listed = uses(&server.caller("viewer").await).await.remove(0);
    assert_eq!(listed.title, "Refund order mine in w1");
    let Some(Message::Event(event)) = first else { panic!("{first:?}") };
    assert_eq!(&event.actor, &listed.requested_by);
    assert_eq!(event.time, listed.use_time);
    assert_eq!(event.subject, Some(Subject::BudgetUse(listed)));
}

#[tokio::test]
async fn policy_compare_reports_uses_that_would_need_approval() {
    let Fixture { server, backend, .. } = start().await;
    use_budget(&backend, refund("w1", "small", 5)).await;
    use_budget(&backend, refund("w1", "large", 15)).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for stricter in [
        REFUNDS.set("actions.refund.cases.0.when", "context.amount <= 10"),
        REFUNDS.set("actions.refund.cases.0.budget.max_sum", 10),
    ] {
        std::fs::write(&file, policy_text() + &stricter).unwrap();
        let compare = ["policy", "compare", file.path().to_str().unwrap()];
        let out = Person::of("alice", server.address).runs(&compare).await.out;
        assert!(out.contains("Refund order large in w1  within a budget  1 approval"), "{out}");
        assert!(out.contains("1 of 2 recorded requests"), "{out}");
    }
}

#[tokio::test]
async fn use_is_listed_until_retention_and_can_be_erased_while_it_still_counts() {
    let Fixture { database, backend, viewer, .. } = start().await;
    let store = database.owners_store();
    let namespace = Namespace::default_namespace();
    use_budget(&backend, refund("w1", "A-17", 20)).await;
    database.set_clock_offset("10 days").await;
    use_budget(&backend, refund("w1", "A-18", 20)).await;
    let first = uses(&viewer).await.remove(1).id.parse().unwrap();
    store.prune_log(&namespace, SignedDuration::from_hours(24)).await.unwrap();
    assert_eq!(uses(&viewer).await.len(), 1);
    assert_eq!(store.erase(&namespace, first).await.unwrap(), Ok(()));
    let named = "SELECT count(on_behalf_of) FROM approval_authority.budget_uses";
    assert_eq!(database.count(named).await, 1);
    let over = backend.require_outcome(refund("w1", "A-19", 20), Outcome::Pending).await;
    assert_eq!(over.outcome(), Outcome::Pending);

    // The end of its window does not remove a use from the record.
    database.set_clock_offset("50 days").await;
    store.prune_log(&namespace, SignedDuration::from_hours(90 * 24)).await.unwrap();
    assert_eq!(uses(&viewer).await.len(), 1);
}

#[tokio::test]
async fn on_behalf_of_selects_exactly_one_users_approvals_and_uses() {
    use approval_client::proto::ApprovalState;

    let Fixture { backend, viewer, .. } = start().await;
    for user in ["1", "12", ""] {
        for amount in [1, 500] {
            let call = refund("w1", &format!("order-{user}-{amount}"), amount);
            backend.ask(for_person(user, call)).await.unwrap();
        }
    }
    for workspace_ids in [Vec::new(), vec!["w1".to_owned()]] {
        for states in [Vec::new(), vec![i32::from(ApprovalState::Pending)]] {
            let request = ListApprovalsRequest {
                on_behalf_of: "1".to_owned(),
                workspace_ids: workspace_ids.clone(),
                states,
                budget_uses: BudgetUses::Included.into(),
                ..Default::default()
            };
            let page = viewer.list(request).await.unwrap();
            let approvals = page.approvals.iter().map(|one| one.on_behalf_of.as_str());
            let used = page.budget_uses.iter().map(|one| one.on_behalf_of.as_str());
            assert_eq!(approvals.chain(used).collect::<Vec<_>>(), ["1", "1"]);
        }
    }
}
