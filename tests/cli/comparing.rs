//! `policy compare`: its treatment of budgets, and its summary.

use std::fs;

use approval_api::names::Namespace;
use jiff::SignedDuration;
use test_support::{
    edit::Edit,
    fixture::Fixture,
    harness::TestServer,
    program::Person,
    samples::orders::{REFUNDS, refund, start, use_budget, uses},
    server::policy_text,
};

const WHILE_IT_LASTS: &str = "no approval while the budget lasts, then 1 approval";

async fn compare(server: &TestServer, actions: &str, options: &[&str]) -> String {
    compare_as("alice", server, actions, options).await
}

async fn compare_as(name: &str, server: &TestServer, actions: &str, options: &[&str]) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, policy_text() + actions).unwrap();
    let arguments = [&["policy", "compare", file.path().to_str().unwrap()], options].concat();
    let ran = Person::of(name, server.address).runs(&arguments).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    ran.out
}

#[tokio::test]
async fn requests_that_were_over_budget_never_count_as_unchanged() {
    let Fixture { server, backend, .. } = start().await;
    // The budget has room for two of them.
    for order in ["a", "b", "c", "d", "e"] {
        backend.ask(refund("w1", order, 20)).await.unwrap();
    }

    for (old, new, treatment, summary) in [
        ("= 50", "= 1000", WHILE_IT_LASTS, "0 of 2 recorded requests"),
        ("= 50", "= 10", "1 approval", "2 of 2 recorded requests"),
        ("budget =", "# budget =", "no approval", "5 of 5 recorded requests"),
    ] {
        let out = compare(&server, &REFUNDS.must_replace(old, new), &[]).await;
        let row = format!("over budget: 1 approval  {treatment}\n");
        assert_eq!(out.matches(&row).count(), 3, "{out}");
        assert!(out.contains(summary), "{out}");
        assert_eq!(out.contains("not counting 3 over budget"), summary.contains("of 2"), "{out}");
    }
}

#[tokio::test]
async fn changed_limits_of_a_budget_are_named() {
    let Fixture { server, .. } = start().await;
    let unchanged = compare_as("admin", &server, REFUNDS, &[]).await;
    assert!(
        !unchanged.contains("The budget") && !unchanged.contains("not compared"),
        "{unchanged}"
    );

    let larger = REFUNDS.set("actions.refund.cases.0.budget.max_sum", 25000);
    let out = compare_as("admin", &server, &larger, &[]).await;
    let change = out.lines().find(|line| line.starts_with("The budget refunds of refund changes"));
    let is_complete = |line: &str| line.contains("from amount up to 50 ") && line.contains("25000");
    assert!(change.is_some_and(is_complete), "{out}");

    // A new name starts an unused budget.
    let out = compare_as(
        "admin",
        &server,
        &REFUNDS.set("actions.refund.cases.0.budget.name", "small"),
        &[],
    )
    .await;
    assert!(out.contains("refunds of refund is removed") && out.contains("small of refund is new"));

    let out = compare(&server, &larger, &[]).await;
    assert!(out.contains("The limits of budgets are not compared"), "{out}");
}

#[tokio::test]
async fn new_budget_says_that_no_approval_is_needed() {
    let Fixture { server, backend, .. } = start().await;
    for (order, amount) in [("small", 30), ("large", 60)] {
        backend.ask(refund("w1", order, amount)).await.unwrap();
    }
    let out =
        compare(&server, &REFUNDS.set("actions.refund.cases.0.when", "context.amount <= 100"), &[])
            .await;
    assert!(out.contains(&format!("small in w1  1 approval  {WHILE_IT_LASTS}")), "{out}");
    assert!(out.contains("1 of 2 recorded requests") && !out.contains("over budget"), "{out}");
}

#[tokio::test]
async fn summary_says_what_was_left_out() {
    let Fixture { database, server, backend, .. } = start().await;
    use_budget(&backend, refund("w1", "deleted", 1)).await;
    database.set_clock_offset("10 days").await;
    use_budget(&backend, refund("w1", "erased", 1)).await;
    let namespace = Namespace::default_namespace();
    let store = database.owners_store();
    store.prune_log(&namespace, SignedDuration::from_hours(24)).await.unwrap();
    let id = uses(&server.caller("viewer").await).await.remove(0).id.parse().unwrap();
    assert_eq!(store.erase(&namespace, id).await.unwrap(), Ok(()));

    let out = compare(&server, REFUNDS, &[]).await;
    for expected in [
        "namespace default, since ",
        "retention has deleted",
        "Another 1 cannot be compared",
        "Roles are not",
    ] {
        assert!(out.contains(expected), "{expected}: {out}");
    }
    let out = compare(&server, REFUNDS, &["--namespace", "acme", "--since", "50000d"]).await;
    assert!(out.contains("namespace acme, since 1 Jan 1970 00:00."), "{out}");
    assert!(!out.contains("retention"), "{out}");
}
