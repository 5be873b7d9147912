//! Series, with the example of the docs: a request is stale once another operation has run.

use approval_client::proto::{
    Approval, ApprovalState, BudgetExcessCause, OperationResult, Outcome, RequireApprovalRequest,
    WatchStart, watch_approvals_response::Message,
};
use futures_util::future::join_all;
use test_support::{
    database::Database,
    documents::recipe,
    edit::Edit,
    harness::{Caller, TestServer, assert_error, id, request},
    program::Person,
    samples::series::{
        HEADING, WARNING, approve_as_shown, deploy, execute, held, review_and_approve,
    },
    server::{ServerBuilder, policy_text, tokens_text},
    watch,
};
use tonic::Code;

use super::budgets::erase_and_cut;

const TWO_APPROVERS: &str = "approvals_required = 2\n";

/// Versions from 100 on are an autoscaler's, and each principal has 200 of them in an hour.
const BUDGET: &str = r#"
[[actions.deploy.cases]]
when = "context.version >= 100"
extra_fields = ["service"]
allow = true
budget = { name = "deploys", max_calls = 200, window = "1h" }
"#;

struct Series {
    server: TestServer,
    backend: Caller,
    alice: Caller,
    bob: Caller,
    database: Database,
}

impl Series {
    /// `more` continues the table of the recipe.
    async fn with(more: &str) -> Self {
        Self::on(Database::new().await, more).await
    }

    async fn on(database: Database, more: &str) -> Self {
        let policy = policy_text() + &recipe(HEADING) + more;
        let server = ServerBuilder::new(&database.url).policy(&policy).start().await;
        let alice = server.caller("alice").await;
        let bob = server.caller("bob").await;
        Self { backend: server.caller("backend").await, server, alice, bob, database }
    }

    async fn get(&self, id: &str) -> Approval {
        self.alice.get(id).await.unwrap()
    }

    /// Requests a version, and returns the request as an approver sees it.
    async fn request(&self, version: usize) -> Approval {
        self.get(&held(&self.backend, deploy("api", version)).await).await
    }

    /// Runs a version on an approval, with as many approvers as it needs.
    async fn run(&self, version: usize) -> Approval {
        let id = self.request(version).await.id;
        if review_and_approve(&self.alice, &id).await.state() == ApprovalState::Pending {
            review_and_approve(&self.bob, &id).await;
        }
        self.expect(version, Outcome::Approved).await;
        self.get(&id).await
    }

    async fn expect(&self, version: usize, outcome: Outcome) {
        let answer = self.backend.ask(deploy("api", version)).await.unwrap();
        assert_eq!(answer.outcome(), outcome, "{version}: {answer:?}");
    }

    async fn assert_refused_as_stale(&self, shown: &Approval) {
        let status = approve_as_shown(&self.bob, shown).await;
        assert_error(status, Code::Aborted, "APPROVAL_STALE");
    }
}

#[tokio::test]
async fn run_makes_all_other_open_requests_of_its_series_stale() {
    let series = Series::with("").await;
    let Series { backend, alice, .. } = &series;
    let other_backend = series.server.caller("backend-2").await;
    let approved = held(&other_backend, deploy("api", 40)).await;
    alice.approve(&approved).await;
    let earlier = series.request(41).await.id;
    let elsewhere = RequireApprovalRequest { workspace_id: "test".to_owned(), ..deploy("api", 41) };
    let unaffected = [
        held(backend, elsewhere).await,
        held(backend, deploy("web", 41)).await,
        held(&other_backend, deploy("api", 42)).await,
    ];
    series.request(42).await;
    let later = series.request(43).await.id;

    let ran = series.run(42).await;
    let revoked = series.get(&approved).await;
    assert_eq!(revoked.state(), ApprovalState::Revoked);
    assert!(revoked.close_reason.contains("ask again"), "{revoked:?}");
    for id in [earlier, later] {
        let stale = series.get(&id).await;
        assert_eq!(stale.state(), ApprovalState::Pending);
        assert_eq!(stale.stale_time(), ran.consume_time);
        assert_eq!(stale.last_run().unwrap().approval_id, ran.id);
    }
    for id in unaffected {
        assert_eq!(series.get(&id).await.version, 1);
    }
    for (version, is_stale) in [(40, true), (42, false), (44, false)] {
        assert_eq!(series.request(version).await.stale_time().is_some(), is_stale, "{version}");
    }
    // After a rollback that somebody wants, the operation starts afresh.
    series.run(41).await;
    assert_eq!(series.request(41).await.stale_time(), None);
    let unnamed = backend.ask(request("prod", "deploy")).await;
    assert_error(unnamed, Code::InvalidArgument, "FIELD_INVALID");
}

#[tokio::test]
async fn run_on_an_approval_voids_every_verdict() {
    let series = Series::with(TWO_APPROVERS).await;
    let old = series.request(41).await.id;
    for version in [42, 43] {
        assert_eq!(review_and_approve(&series.alice, &old).await.verdicts.len(), 1);
        series.run(version).await;
        assert_eq!(series.get(&old).await.verdicts, []);
    }
    assert_eq!(review_and_approve(&series.bob, &old).await.state(), ApprovalState::Pending);
    assert_eq!(review_and_approve(&series.alice, &old).await.state(), ApprovalState::Approved);
    series.run(44).await;
    assert_eq!(series.get(&old).await.state(), ApprovalState::Revoked);
}

#[tokio::test]
async fn run_on_a_budget_voids_only_verdicts_from_before_the_request_was_stale() {
    let series = Series::with(&[TWO_APPROVERS, BUDGET].concat()).await;
    let pending = series.request(41).await.id;
    let approved = series.request(42).await.id;
    for (approver, id) in
        [(&series.alice, &pending), (&series.alice, &approved), (&series.bob, &approved)]
    {
        approver.approve(id).await;
    }

    series.expect(100, Outcome::NotRequired).await;

    assert_eq!(series.get(&approved).await.state(), ApprovalState::Revoked);
    let shown = series.get(&pending).await;
    assert!(shown.verdicts.is_empty() && shown.stale_time().is_some(), "{shown:?}");

    for (approver, version) in [(&series.alice, 101), (&series.bob, 102)] {
        approve_as_shown(approver, &shown).await.expect("only a budget was used since");
        series.expect(version, Outcome::NotRequired).await;
    }

    series.expect(41, Outcome::Approved).await;
}

#[tokio::test]
async fn stale_request_is_approved_only_by_naming_a_current_run() {
    let series = Series::with(BUDGET).await;
    series.run(40).await;
    let without_warning = series.request(41).await;
    series.expect(100, Outcome::NotRequired).await;
    series.assert_refused_as_stale(&without_warning).await;
    let mut shown = series.get(&without_warning.id).await;
    series.assert_refused_as_stale(&Approval { series: None, ..shown.clone() }).await;
    series.run(42).await;
    series.assert_refused_as_stale(&shown).await;
    let status = shown.series.as_mut().unwrap();
    status.last_run.as_mut().unwrap().id.insert(0, '9');
    series.assert_refused_as_stale(&shown).await;
    review_and_approve(&series.bob, &shown.id).await;

    let denied = series.request(43).await.id;
    series.expect(41, Outcome::Approved).await;
    assert_eq!(series.bob.deny(&denied).await.state(), ApprovalState::Denied);
}

#[tokio::test]
async fn new_request_continues_one_that_closed_within_a_day() {
    let series = Series::with("").await;
    let expired = series.request(40).await;
    let withdrawn = series.request(41).await;
    let forgotten = series.request(39).await;

    series.backend.withdraw(&forgotten.id).await.unwrap();
    series.database.set_clock_offset("2 hours").await;
    series.backend.withdraw(&withdrawn.id).await.unwrap();
    series.database.set_clock_offset("25 hours").await;

    series.run(42).await;

    for (version, first) in [(39, None), (40, expired.create_time), (41, withdrawn.create_time)] {
        let again = series.request(version).await;
        let status = again.series.unwrap();
        assert_eq!(status.first_request_time, first, "{version}");
        assert_eq!(status.stale_time.is_some(), first.is_some(), "{version}");
    }
}

#[tokio::test]
async fn no_budget_allows_a_stale_operation_even_after_erase() {
    let series = Series::with(&BUDGET.set("actions.deploy.cases.0.budget.max_calls", 1)).await;
    series.expect(100, Outcome::NotRequired).await;
    let over_budget = series.request(101).await.id;
    series.run(42).await;
    series.backend.withdraw(&over_budget).await.unwrap();
    let namespace = approval_api::names::Namespace::default_namespace();
    let id = over_budget.parse();
    let erased = series.database.owners_store().erase(&namespace, id.unwrap()).await;
    assert_eq!(erased.unwrap(), Ok(()));
    series.database.set_clock_offset("2 hours").await;
    let excess = series.request(101).await.budget_excess.unwrap();
    assert_eq!(excess.cause(), BudgetExcessCause::Stale);
    series.expect(102, Outcome::NotRequired).await;
}

#[tokio::test]
async fn every_request_shows_the_last_run_and_its_result_to_approvers() {
    let series = Series::with("").await;
    let stale = series.request(41).await.id;
    let approval_id = series.run(42).await.id;
    let slow_build = series.request(7).await.id;
    series.backend.report(&approval_id, OperationResult::Failed, "").await.unwrap();

    let bob = Person::of("bob", series.server.address);
    for (id, parts) in [
        (&stale, [WARNING, "after this was requested. It failed."]),
        (&slow_build, ["Last run for this service: Deploy api v42 to prod, at ", "It failed."]),
    ] {
        for command in [&["show", id][..], &["pending"]] {
            let out = bob.runs(command).await.out;
            let out = out.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(parts.iter().all(|part| out.contains(part)), "{out}");
        }
    }
    assert_eq!(series.backend.get(&stale).await.unwrap().last_run(), None);
    for (subscriber, sees_it) in [(&series.alice, true), (&series.backend, false)] {
        let mut stream = subscriber.watch(watch::from(WatchStart::Pending)).await.unwrap();
        let first = watch::next(&mut stream).await.message;
        let Some(Message::PendingApproval(first)) = first else { panic!("{first:?}") };
        assert_eq!(first.last_run().is_some(), sees_it);
    }
}

#[tokio::test]
async fn last_run_survives_erase_and_retention_without_its_title() {
    let series = Series::with("").await;
    let ran = series.run(42).await;
    erase_and_cut(&series.database, &ran.id, "3 days").await;
    let run = series.request(7).await.last_run().cloned().unwrap();
    assert_eq!(run.time, ran.consume_time);
    assert_eq!(run.title, "");
}

#[tokio::test]
async fn request_warns_of_a_failover() {
    let series = Series::with("").await;
    series.run(40).await;

    series.database.change_timeline().await;

    let status = series.request(41).await.series.unwrap();
    assert!(status.last_run.is_some() && status.restore_time.is_some(), "{status:?}");
    series.run(41).await;
    assert_eq!(series.request(43).await.series.and_then(|status| status.restore_time), None);
}

#[tokio::test]
async fn series_without_a_known_run_warns_of_a_failover_for_30_days() {
    let series = Series::with("").await;
    series.database.change_timeline().await;

    for (version, offset, warns) in
        [(1, "0 days", true), (2, "29 days", true), (3, "31 days", false)]
    {
        series.database.set_clock_offset(offset).await;

        let restore_time = series.request(version).await.series.and_then(|it| it.restore_time);

        assert_eq!(restore_time.is_some(), warns, "{offset}");
    }
}

#[tokio::test]
async fn request_warns_of_a_restore_until_its_series_runs_again() {
    let series = Series::with("").await;
    series.run(40).await;
    let before = series.request(39).await;
    assert_eq!(before.series.and_then(|status| status.restore_time), None);
    // A new history begins only once nothing is open.
    series.alice.revoke(&before.id, "not needed").await.unwrap();
    let restored = series.database.restore_dump().await;
    let owner = restored.owners_store();
    owner.begin_new_history().await.unwrap().end().await.unwrap();
    owner.release_budgets().await.unwrap();

    let series = Series::on(restored, "").await;
    let bob = Person::of("bob", series.server.address);
    let shown = async |id: &str| {
        bob.runs(&["show", id]).await.out.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let out = shown(&series.request(41).await.id).await;
    assert!(out.contains("was restored or failed over since the last known run"), "{out}");
    let mut stream = series.alice.watch(watch::from(WatchStart::Pending)).await.unwrap();
    let first = watch::next(&mut stream).await.message;
    let Some(Message::PendingApproval(first)) = first else { panic!("{first:?}") };
    assert!(first.series.and_then(|status| status.restore_time).is_some());

    series.run(41).await;
    assert_eq!(series.request(43).await.series.and_then(|status| status.restore_time), None);
    // All runs of another series may have come after the backup.
    let out = shown(&held(&series.backend, deploy("web", 1)).await).await;
    assert!(out.contains("The database was restored or failed over at"), "{out}");
    let outside = held(&series.backend, request("w1", "delete_workspace")).await;
    assert_eq!(series.get(&outside).await.series, None);
}

#[tokio::test]
async fn prompt_from_before_the_warning_cannot_approve() {
    let series = Series::with("").await;
    let older = series.request(41).await;
    let bob = Person::of("bob", series.server.address);

    for (is_outdated, exit) in [(true, 6), (false, 0)] {
        let mut terminal = bob.types(&["approve", &older.id]);
        terminal.shows("[y/N]").await;
        if is_outdated {
            series.run(42).await;
            let by_hash = ["approve", &older.id, "--request-hash", &older.request_hash];
            assert_eq!(bob.runs(&by_hash).await.code, Some(6));
        }

        terminal.types("y\n");
        let (code, screen) = terminal.ends().await;
        assert_eq!(code, Some(exit), "{screen}");
        assert_eq!(screen.contains(WARNING), !is_outdated, "{screen}");
    }
}

#[tokio::test]
async fn hotfix_revokes_an_approved_deploy_of_the_shared_series() {
    let emergency = recipe("Emergency deployments").unset("actions.emergency_deploy.confirm");
    let series = Series::with(&emergency).await;
    let old = series.request(41).await.id;
    series.alice.approve(&old).await;
    let hotfix =
        RequireApprovalRequest { action: "emergency_deploy".to_owned(), ..deploy("api", 42) };
    execute(&series.backend, &series.alice, hotfix).await;
    assert_eq!(series.get(&old).await.state(), ApprovalState::Revoked);
    let again = series.request(41).await;
    assert!(again.stale_time().is_some());
    assert!(again.last_run().unwrap().title.contains("without a second person"));
}

#[test]
fn actions_of_one_series_need_the_same_series_key() {
    let policy = recipe(HEADING) + &recipe("Emergency deployments");
    let parse = approval_policy::file::parse;
    parse(&policy).expect("the recipes agree");
    for (right, wrong, error) in [
        ("series_key = [\"service\"]   #", "series_key = []   #", "need the same series_key"),
        ("series_key = [\"service\"]   #", "#", "need the same series_key"),
        ("series_key = [\"service\"]\n", "", "need the same series_key"),
        ("series_key = ", "# ", "needs series_key"),
    ] {
        let errors = parse(&policy.must_replace(right, wrong)).expect_err(wrong);
        assert!(errors.iter().any(|one| one.message.contains(error)), "{errors:?}");
    }
}

#[tokio::test]
async fn approval_from_before_a_reload_added_the_series_does_not_run_over_a_later_run() {
    let series = Series::with("").await;
    let with_series = policy_text() + &recipe(HEADING);
    series.server.reload(&with_series.must_replace("series_key = ", "# "), &tokens_text()).await;
    let old = series.request(41).await.id;
    series.alice.approve(&old).await;
    series.server.reload(&with_series, &tokens_text()).await;
    series.run(42).await;
    let named = RequireApprovalRequest { approval_id: old.clone(), ..deploy("api", 41) };
    assert_error(series.backend.ask(named).await, Code::FailedPrecondition, "NOT_APPROVED");
    assert!(series.request(41).await.stale_time().is_some());
    assert_eq!(series.get(&old).await.state(), ApprovalState::Revoked);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn simultaneous_calls_of_one_series_all_get_an_answer_and_one_approval_runs() {
    const CALLS: usize = 128;
    let more = format!(
        r#"
        max_pending = 1000
        {}
"#,
        BUDGET.set("actions.deploy.cases.0.when", "context.version >= 1000")
    );
    let series = Series::with(&more).await;
    let policy = policy_text() + &recipe(HEADING) + &more;
    let other = ServerBuilder::new(&series.database.url).policy(&policy).start().await;
    let backends = [series.backend.clone(), other.caller("backend").await];

    let count = async |version: fn(usize) -> usize, outcome| {
        let calls = (0..CALLS).map(|n| backends[n % 2].ask(deploy("api", version(n))));
        let answers = join_all(calls).await.into_iter().map(|answer| answer.unwrap());
        answers.filter(|answer| answer.outcome() == outcome).collect::<Vec<_>>()
    };

    let requests = count(|n| n, Outcome::Pending).await;
    assert_eq!(requests.len(), CALLS);

    for request in &requests {
        series.alice.approve(&id(request)).await;
    }

    assert_eq!(count(|n| n, Outcome::Approved).await.len(), 1);

    assert_eq!(count(|_| 1000, Outcome::NotRequired).await.len(), CALLS);
    assert_eq!(count(|n| 1000 + n % 64, Outcome::NotRequired).await.len(), 200 - CALLS);
}
