//! Budgets, with the example of the docs: refunds of up to 20, and 200 or 50 calls in 24 hours.

use approval_api::names::Namespace;
use approval_client::proto::{
    BudgetExcessCause, Outcome, PrepareApprovalRequest, RequireApprovalRequest, WatchStart,
    event::Subject, watch_approvals_response::Message,
};
use futures_util::future::join_all;
use jiff::SignedDuration;
use serde_json::json;
use test_support::{
    database::Database,
    documents::recipe,
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, assert_error, refusal, request_with},
    program::{Person, bare, run},
    requests::{for_person, in_namespace},
    samples::budgets::{refund, use_190},
    server::{ServerBuilder, policy_text},
    watch,
};
use tokio::sync::Notify;
use tonic::Code;

const USES: &str = "SELECT count(*) FROM approval_authority.budget_uses WHERE namespace <> '*'";

fn policy() -> String {
    policy_text() + &recipe("Budgets")
}

/// Erases a closed approval, and lets retention delete it at a later time.
pub async fn erase_and_cut(database: &Database, approval: &str, later: &str) {
    let store = database.owners_store();
    let namespace = Namespace::default_namespace();
    database.set_clock_offset(later).await;
    let erased = store.erase(&namespace, approval.parse().unwrap()).await;
    assert_eq!(erased.unwrap(), Ok(()));
    store.prune_log(&namespace, SignedDuration::from_hours(24)).await.unwrap();
    assert_eq!(database.count("SELECT count(*) FROM approval_authority.approvals").await, 0);
}

async fn outcome(caller: &Caller, amount: f64) -> Outcome {
    caller.ask(refund("w1", amount)).await.unwrap().outcome()
}

#[tokio::test]
async fn call_over_budget_needs_approval_and_shows_why() {
    let Fixture { server, backend, .. } = Fixture::with_policy(&policy()).await;
    use_190(&backend).await;
    let held = backend.require_pending(refund("w1", 15.0)).await.id;
    let shown = Person::of("alice", server.address).runs(&["show", &held]).await.out;
    assert!(shown.contains("Over budget: 15 EUR requested, 10 of 200 left."), "{shown}");
    assert_eq!(outcome(&server.caller("backend-2").await, 15.0).await, Outcome::NotRequired);
    let elsewhere = in_namespace("acme", refund("w1", 15.0));
    assert_eq!(backend.ask(elsewhere).await.unwrap().outcome(), Outcome::NotRequired);
    for amount in [9.7, 0.1, 0.1, 0.1] {
        assert_eq!(outcome(&backend, amount).await, Outcome::NotRequired);
    }
    assert_eq!(outcome(&backend, 1e-18).await, Outcome::Pending);

    let mut stream =
        server.caller("viewer").await.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    watch::next(&mut stream).await;
    let first = watch::next(&mut stream).await.message;
    let Some(Message::Event(event)) = first else { panic!("{first:?}") };
    let Some(Subject::BudgetUse(used)) = event.subject else { panic!("a budget use") };
    assert_eq!(
        [event.actor, used.on_behalf_of, used.budget, used.amount],
        ["tokens:backend", "user-0", "small refunds", "19"]
    );
}

#[tokio::test]
async fn denial_and_open_request_take_precedence_over_a_refilled_budget() {
    let Fixture { database, backend, alice, .. } =
        Fixture::with_policy(&policy().set("actions.refund.cases.0.budget.window", "5m")).await;
    use_190(&backend).await;
    let pending = backend.require_pending(refund("w1", 15.0)).await.id;
    alice.deny(&backend.require_pending(refund("w1", 16.0)).await.id).await;

    database.set_clock_offset("6 minutes").await;

    for (amount, expected) in
        [(15.0, Outcome::Pending), (16.0, Outcome::Denied), (17.0, Outcome::NotRequired)]
    {
        let keyed =
            RequireApprovalRequest { idempotency_key: amount.to_string(), ..refund("w1", amount) };
        assert_eq!(backend.ask(keyed).await.unwrap().outcome(), expected);
    }

    alice.approve(&pending).await;
    assert_eq!(outcome(&backend, 15.0).await, Outcome::Approved);

    let named = RequireApprovalRequest { approval_id: pending, ..refund("w1", 15.0) };
    assert_error(backend.ask(named).await, Code::FailedPrecondition, "NOT_APPROVED");

    assert_eq!(database.count(USES).await, 11);
}

#[tokio::test]
async fn a_key_counts_once_and_asking_counts_nothing() {
    let Fixture { database, server, backend, alice, .. } =
        Fixture::with_policy(&policy().set("actions.refund.cases.0.budget.max_calls", 1)).await;
    let RequireApprovalRequest { workspace_id, action, context, .. } = refund("w1", 5.0);
    let asking = PrepareApprovalRequest { workspace_id, action, context, ..Default::default() };
    let ask = async || {
        backend
            .approvals
            .clone()
            .prepare_approval(asking.clone())
            .await
            .unwrap()
            .into_inner()
            .approval
    };
    assert_eq!(ask().await, None);
    let keyed = |amount| RequireApprovalRequest {
        idempotency_key: "k".to_owned(),
        reason: String::new(),
        ..refund("w1", amount)
    };
    for replayed in [false, true] {
        let reply = backend.require_outcome(keyed(5.0), Outcome::NotRequired).await;
        assert_eq!(reply.outcome(), Outcome::NotRequired);
        assert_eq!(reply.replayed, replayed);
        // The key comes before this request for the same.
        let excess = ask().await.and_then(|held| held.budget_excess).expect("beyond the budget");
        assert_eq!(excess.cause(), BudgetExcessCause::Calls);
    }
    let refused = async |asked| refusal(&backend.ask(asked).await.unwrap_err()).1;
    assert_eq!(refused(keyed(6.0)).await, "IDEMPOTENCY_KEY_REUSED");
    assert_eq!(refused(for_person("sam", keyed(5.0))).await, "IDEMPOTENCY_KEY_REUSED");
    database.set_clock_offset("11 minutes").await;
    assert_eq!(refused(keyed(5.0)).await, "IDEMPOTENCY_KEY_SPENT");

    let stop_id = alice.stop("", "").await.unwrap();
    let other = server.caller("backend-2").await.ask(refund("w1", 1.0)).await;
    assert_error(other, Code::FailedPrecondition, "STOPPED");
    alice.resume(&stop_id).await.unwrap();
    let in_effect =
        "SELECT count(*) FROM approval_authority.stops WHERE resume_time IS NULL OR NOT is_swept";
    database.until_none(in_effect).await;
    assert_eq!(refused(keyed(5.0)).await, "STOPPED_AFTER_USE");
    assert_eq!(database.count(USES).await, 1);
}

#[tokio::test]
async fn cases_share_a_total_by_its_name_and_the_next_case_applies_beyond_it() {
    let credits = r#"
        [actions.credit]
        approvals_required = 2
        fields = { euros = "number" }
        cases = [
            { when = "true", allow = true, budget = { name = "small refunds", sum = "euros", max_sum = 200, max_calls = 50, window = "24h" } },
            { when = "context.euros == 11", allow = true, budget = { name = "spare", max_calls = 1, window = "1h" } },
            { when = "context.euros > 10", approvals_required = 1 },
        ]
"#;
    let Fixture { backend, .. } = Fixture::with_policy(&(policy() + credits)).await;
    use_190(&backend).await;

    for (context, quorum) in [
        (json!({ "euros": -50 }), Some(2)),
        (json!({ "euros": 1, "times": 1000 }), Some(2)),
        (json!({ "euros": 11 }), None),
        (json!({ "euros": 11 }), Some(1)),
        (json!({ "euros": 10 }), None),
        (json!({ "euros": 1 }), Some(2)),
    ] {
        let reply = backend.ask(request_with("w1", "credit", context.clone())).await.unwrap();
        assert_eq!(reply.approval.map(|held| held.approvals_required), quorum, "{context}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_calls_use_exactly_the_budget_while_one_of_two_servers_is_killed() {
    let database = Database::new().await;
    let policy = policy().unset("actions.refund.cases.0.budget.max_calls");
    let mut doomed = ServerBuilder::new(&database.url).policy(&policy).spawn().await;
    let other = ServerBuilder::new(&database.url).policy(&policy).spawn().await;
    let servers = [doomed.caller("backend").await, other.caller("backend").await];
    let near_the_end = Notify::new();

    // Each asks until it is held, and repeats a call without a response at the other server.
    let callers = join_all((0..64).map(async |caller| {
        let mut allowed = 0;
        loop {
            let idempotency_key = format!("{caller}-{allowed}");
            let asked =
                RequireApprovalRequest { idempotency_key, ..refund(&format!("w{caller}"), 0.7) };
            let reply = match servers[caller % 2].ask(asked.clone()).await {
                Ok(reply) => reply,
                Err(_) => servers[1].ask(asked).await.unwrap(),
            };
            if reply.outcome() == Outcome::Pending {
                return allowed;
            }
            allowed += 1;
            if allowed == 4 {
                near_the_end.notify_one();
            }
        }
    }));

    let kill = async {
        near_the_end.notified().await;
        doomed.child.kill().await.unwrap();
    };

    let (allowed, ()) = tokio::join!(callers, kill);
    assert_eq!((allowed.iter().sum::<i64>(), database.count(USES).await), (285, 285), "200 / 0.7");
}

#[tokio::test]
async fn after_a_restore_each_budget_is_used_up_for_one_window() {
    // The backup is older than the namespace.
    let database = Database::new().await;
    let started = database.owners_store().begin_new_history().await.unwrap();
    started.end().await.unwrap();
    let server = ServerBuilder::new(&database.url).policy(&policy()).start().await;
    let backend = server.caller("backend").await;
    database.set_clock_offset("23 hours").await;
    let held = backend.ask(refund("w1", 1.0)).await.unwrap().approval.unwrap();
    assert_eq!(held.budget_excess.unwrap().cause(), BudgetExcessCause::Restore);
    database.set_clock_offset("24 hours").await;
    assert_eq!(outcome(&backend, 2.0).await, Outcome::NotRequired);
}

#[tokio::test]
async fn only_retention_deletes_a_use_and_only_after_its_window() {
    let Fixture { database, backend, .. } =
        Fixture::with_policy(&policy().set("actions.refund.cases.0.budget.window", "7d")).await;
    use_190(&backend).await;

    let thief = test_support::database::connect(&database.url).await;
    thief.batch_execute("DELETE FROM approval_authority.budget_uses").await.unwrap_err();

    let cut = async |after| {
        database.set_clock_offset(after).await;
        let store = database.store();
        let day = SignedDuration::from_hours(24);
        let events = store.prune_log(&Namespace::default_namespace(), day).await.unwrap();
        (events, database.count(USES).await)
    };

    assert_eq!(cut("3 days").await, (10, 10));
    assert_eq!(outcome(&backend, 10.0).await, Outcome::NotRequired);
    assert_eq!(cut("8 days").await, (1, 1));

    let samples = "SELECT count(*) FROM approval_authority.budget_uses WHERE namespace = '*'";
    assert!(database.count(samples).await > 0);
}

#[tokio::test]
async fn explain_and_compare_say_that_they_ignore_the_use_of_a_budget() {
    let Fixture { server, .. } = Fixture::spawn_with(|server| server.policy(&policy())).await;
    use_190(&server.caller("backend").await).await;
    let mut explain = bare(&["policy", "explain", "--action", "refund", "--workspace", "w1"]);
    explain.args(["--context", r#"{"amount": 15, "currency": "EUR"}"#, "--config"]);
    explain.arg(server.file("approval-authority.toml"));
    let explained = run(explain).await.out;
    assert!(explained.starts_with("allow: refund in w1, within a budget"), "{explained}");
    assert!(explained.contains("unused"), "{explained}");
    let file = server.file("policy.toml").display().to_string();
    let compared = Person::of("alice", server.address).runs(&["policy", "compare", &file]).await;
    assert!(compared.out.contains("cannot predict"), "{}", compared.out);
}

#[test]
fn each_budget_error_is_reported() {
    let other = "
        [[actions.tip.cases]]
        when = 'true'
        allow = true
        budget = { name = 'small refunds', max_calls = 1, window = '1h' }
        [actions.refund]
";

    for (right, wrong, problem) in [
        ("allow = true", "approvals_required = 1", "budget requires allow = true"),
        ("small refunds", "", "name must have"),
        ("max_sum = 200, ", "", "needs sum and max_sum"),
        ("sum = \"amount\"", "sum = \"currency\"", "must be a number field"),
        ("max_sum = 200", "max_sum = -1", "max_sum must be"),
        ("max_calls = 50", "max_calls = 0", "max_calls must be"),
        ("24h", "0s", "window must be"),
        ("[actions.refund]", other, "must have the same"),
    ] {
        let problems = approval_policy::file::parse(&recipe("Budgets").must_replace(right, wrong))
            .expect_err(problem);
        assert!(problems.iter().any(|one| one.message.contains(problem)), "{problems:?}");
    }
}
