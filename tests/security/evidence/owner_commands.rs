//! The owner's commands for stops and restores, as the docs show them. The log still verifies.

use std::process::Output;

use approval_api::names::{Namespace, Principal, Text};
use approval_client::proto::{EventType, Outcome, WatchStart, watch_approvals_response::Message};
use approval_store::StoreError;
use test_support::{
    database::Database,
    documents::{recipe, section},
    edit::Edit,
    harness::{Caller, assert_error, assert_stopped, refusal, request},
    poll::eventually,
    requests::{for_person, in_namespace},
    samples::budgets::{refund, use_190},
    server::policy_text,
    watch,
};
use tonic::Code;

use super::{SigningDeployment, one_operation};

/// The heading of the steps in `docs/guides/restore.md`.
const RESTORE: &str = "Restore step by step";

impl SigningDeployment {
    /// Runs the command that contains `words` in a section of the docs. `edit` fills it in.
    async fn run_runbook(
        &self,
        heading: &str,
        words: &str,
        edit: impl Fn(&str) -> String,
    ) -> Output {
        let section = section(heading);
        let mut commands = section.lines().filter(|line| line.contains("=OWNER_FILE "));
        let command = edit(commands.find(|line| line.contains(words)).expect(words))
            .must_replace("OWNER_FILE", "owner_url")
            .must_replace(" FILE", " approval-authority.toml")
            .must_replace(" approval-authority ", " \"$0\" ");
        std::fs::write(self.file("owner_url"), &self.database.owner_url).unwrap();
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", &command, &test_support::program::server_path()]);
        shell.current_dir(self.dir.path()).kill_on_drop(true);
        shell.output().await.unwrap()
    }

    /// Runs `migrate` with an option from the restore guide. Returns its output.
    async fn migrate(&self, option: &str) -> String {
        let ran = self.run_runbook(RESTORE, option, str::to_owned).await;
        assert!(ran.status.success(), "{ran:?}");
        String::from_utf8(ran.stdout).unwrap()
    }

    /// Checks that every event in every log has a valid proof. A server must be running.
    async fn assert_verified(&self) {
        let store = self.database.store();
        let is_signed = async || {
            let trees = store.trees(None).await.unwrap();
            trees.iter().all(|tree| tree.signed_size() == tree.newest)
        };
        eventually("all logs are signed", async || is_signed().await).await;
        let audit = self.run(&["audit"]).await;
        assert_eq!(audit.status.code(), Some(0), "{audit:?}");
    }
}

#[tokio::test]
async fn owner_resumes_a_stop_as_the_runbook_says() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let everybody = "alice bob carol admin";
    let call = for_person(everybody, request("w1", "unlisted"));
    let stopped = alice.stop("", everybody).await.unwrap();
    let other = alice.stop("w2", "").await.unwrap();
    for name in everybody.split(' ') {
        server.caller(name).await.resume(&stopped).await.unwrap_err();
    }
    let force = async |id: &str| {
        let fill = |command: &str| command.must_replace(" STOP ", &format!(" '{id}' "));
        site.run_runbook("A stop that nobody can resume", "force-resume STOP", fill).await
    };

    let as_service = site.run(&["force-resume", &stopped, "--reason", "a test"]).await;
    assert!(String::from_utf8_lossy(&as_service.stderr).contains("owner"), "{as_service:?}");
    let unknown = force("").await;
    assert_eq!(unknown.status.code(), Some(1), "{unknown:?}");
    assert!(String::from_utf8_lossy(&unknown.stderr).contains(&stopped), "{unknown:?}");
    assert_stopped(backend.ask(call.clone()).await);

    let lifted = force(approval_display::short_id(&stopped)).await;
    assert!(lifted.status.success(), "{lifted:?}");
    let remaining: Vec<String> = alice.stops().await.into_iter().map(|stop| stop.id).collect();
    assert_eq!(remaining, [other]);
    eventually("calls are allowed again", async || backend.ask(call.clone()).await.is_ok()).await;
    let mut stream = alice.watch(watch::from(WatchStart::Oldest)).await.unwrap();
    let event = loop {
        match watch::next(&mut stream).await.message {
            Some(Message::Event(event)) if event.r#type() == EventType::Resumed => break event,
            _ => {}
        }
    };
    assert_eq!(event.actor, "database:authority");
    assert_eq!(event.note, "no approver can lift it");
    site.assert_verified().await;
}

#[tokio::test]
async fn new_history_warns_about_lost_stops_and_lists_active_ones() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let alice = server.caller("alice").await;
    let kept = alice.stop("payments", "agent-7").await.unwrap();
    let lifted = alice.stop("w1", "").await.unwrap();
    alice.resume(&lifted).await.unwrap();
    server.stop().await;

    let printed = site.migrate("--new-history").await;
    let line = format!(
        "{kept}  default: everything in payments for agent-7, stopped by tokens:alice: an agent runs wild\n"
    );
    let warning = "UTC. Later stops, denials and runs are lost";
    for words in [
        warning,
        &line,
        "may not be stopped",
        "  approval-authority force-resume --restore",
        "--release-budgets",
    ] {
        assert!(printed.contains(words), "{words}: {printed}");
    }
    assert!(!printed.contains(&lifted), "{printed}");
}

async fn call_in(namespace: &str, caller: &Caller, action: &str) -> Result<(), tonic::Status> {
    let call = in_namespace(namespace, request("w1", action));
    caller.ask(call).await.map(drop)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_new_history_starts_with_every_namespace_stopped() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    // Only the database knows `beta`, only the policy names `acme`, and neither has `default`.
    server
        .caller("backend")
        .await
        .in_namespace("beta")
        .require_pending_id("w1", "delete_workspace")
        .await;
    server.stop().await;
    site.migrate("--new-history").await;
    let printed = site.migrate("--new-history").await;

    let server = site.server().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    for namespace in ["acme", "beta", "default"] {
        let line = format!("  {namespace}: everything, stopped by database:");
        assert_eq!(printed.matches(&line).count(), 1, "{namespace}: {printed}");
        for action in ["delete_workspace", "unlisted"] {
            let refused = call_in(namespace, &backend, action).await;
            assert_error(refused, Code::FailedPrecondition, "STOPPED");
        }
    }
    let stop_id = &alice.stops().await[0].id;
    for name in ["alice", "admin"] {
        let refused = server.caller(name).await.resume(stop_id).await.expect_err(name);
        assert_eq!(refusal(&refused), (Code::FailedPrecondition, "STOPPED".to_owned()));
        for words in ["restored or failed over", "force-resume --restore"] {
            assert!(refused.message().contains(words), "{refused:?}");
        }
    }
    let resumed = site.run_runbook(RESTORE, "force-resume --restore", str::to_owned).await;
    assert!(String::from_utf8_lossy(&resumed.stdout).contains("stops: 3\n"), "{resumed:?}");
    eventually("calls are allowed again", async || {
        call_in("default", &backend, "unlisted").await.is_ok()
    })
    .await;
    one_operation(&server, "w1").await;
    site.assert_verified().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn stops_of_a_restore_are_created_and_resumed_together() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let kept = server.caller("alice").await.stop("", "").await.unwrap();
    call_in("t7", &server.caller("backend").await, "delete_workspace").await.unwrap();
    server.stop().await;
    let tenants = (0..508).map(|number| Namespace::parse(format!("t{number}")).unwrap());
    site.database.store().create_logs(&tenants.collect()).await.unwrap();

    let printed = site.migrate("--new-history").await;
    for words in ["approvals cancelled: 1\n", "510 namespaces: everything", &kept] {
        assert!(printed.contains(words), "{words}: {printed}");
    }
    assert!(printed.lines().count() < 40, "{printed}");
    let server = site.server().await;
    let backend = server.caller("backend").await;
    call_in("t99", &backend, "unlisted").await.unwrap_err();

    let resumed = site.run_runbook(RESTORE, "force-resume --restore", str::to_owned).await;
    assert!(String::from_utf8_lossy(&resumed.stdout).contains("stops: 510\n"), "{resumed:?}");
    let active = site.database.store().active_stops().await.unwrap();
    assert_eq!(Vec::from_iter(active.iter().map(|stop| stop.id.to_string())), [kept]);
    eventually("calls are allowed again", async || {
        call_in("t99", &backend, "unlisted").await.is_ok()
    })
    .await;
    let transactions = "SELECT count(DISTINCT batch_id) FROM approval_authority.events
        WHERE actor LIKE 'database:%'";
    assert_eq!(site.database.count(transactions).await, 4);
}

#[tokio::test]
#[ignore = "slow"]
async fn locked_log_keeps_only_its_own_namespace_stopped_after_a_restore() {
    let site = SigningDeployment::new().await;
    site.migrate("--new-history").await;
    let session = site.database.connect().await;
    let lock =
        "BEGIN; SELECT FROM approval_authority.log_locks WHERE namespace = 'acme' FOR UPDATE";
    session.batch_execute(lock).await.unwrap();
    let resume = async || site.run_runbook(RESTORE, "force-resume --restore", str::to_owned).await;
    let partly = resume().await;
    assert_eq!(partly.status.code(), Some(1), "{partly:?}");
    assert!(String::from_utf8_lossy(&partly.stderr).contains("event log: acme;"), "{partly:?}");
    let active = site.database.store().active_stops().await.unwrap();
    assert_eq!(Vec::from_iter(active.iter().map(|stop| stop.namespace.as_str())), ["acme"]);

    session.batch_execute("ROLLBACK").await.unwrap();
    let rest = resume().await;
    assert!(String::from_utf8_lossy(&rest.stdout).contains("No stops are active"), "{rest:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn resuming_a_restore_gives_up_if_all_logs_are_locked() {
    let database = Database::new().await;
    let store = database.owners_store();
    let tenants: Vec<_> = (0..7).map(|n| Namespace::parse(format!("t{n}")).unwrap()).collect();
    let owner = Principal::parse("database:owner").unwrap();
    let reason = Text::parse("a restore").unwrap();
    store.stop_namespaces(&tenants, &owner, &reason).await.unwrap();
    let stops = store.active_stops().await.unwrap();
    let session = database.connect().await;
    let lock = "BEGIN; SELECT FROM approval_authority.log_locks FOR UPDATE";
    session.batch_execute(lock).await.unwrap();
    let resumed = store.resume_namespaces(&stops, &owner, &reason).await;
    assert!(matches!(resumed, Err(StoreError::Busy(_))), "{resumed:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn released_budgets_allow_operations_and_still_count_known_uses() {
    let site = SigningDeployment::new().await;
    let policy = policy_text() + &recipe("Budgets");
    let server = site.server_with(&policy).await;
    use_190(&server.caller("backend").await).await;
    server.stop().await;
    site.migrate("--new-history").await;
    site.run_runbook(RESTORE, "force-resume --restore", str::to_owned).await;
    let server = site.server_with(&policy).await;
    let backend = server.caller("backend").await;
    let outcome = async |amount| backend.ask(refund("w1", amount)).await.unwrap().outcome();
    assert_eq!(outcome(1.0).await, Outcome::Pending);

    let as_service = site.run(&["migrate", "--release-budgets"]).await;
    assert_eq!(as_service.status.code(), Some(1), "{as_service:?}");
    assert_eq!(outcome(2.0).await, Outcome::Pending);

    site.migrate("--release-budgets").await;
    assert_eq!(outcome(3.0).await, Outcome::NotRequired);
    assert_eq!(outcome(15.0).await, Outcome::Pending);
    site.assert_verified().await;
}
