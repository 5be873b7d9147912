//! `erase --all`: nothing personal stays or comes back, and the log still verifies.

use std::process::Output;

use approval_api::names::Namespace;
use approval_client::proto::{ApprovalState, Outcome};
use approval_core::approval::stop::Stop;
use jiff::SignedDuration;
use test_support::{
    database::{FAIL_UPDATES, connect},
    harness::{assert_error, request},
    poll::eventually,
    program::RESUME_RESTORE,
    requests::in_namespace,
    samples::orders::{REFUNDS, refund, use_budget, uses},
    server::{Process, policy_text, program},
};
use tonic::Code;

use super::{SigningDeployment, one_operation};

const ERASE: [&str; 5] = ["erase", "--namespace", "default", "--all", "--yes"];

const PRIVATE_TEXTS: [&str; 12] = [
    "stopper@example.com",
    "resumer@example.com",
    "sam@example.com",
    ",sam,",
    "mallory",
    "kept-by-the-stop",
    "tokens:alice",
    "tokens:admin",
    "Payroll",
    "order-",
    "arrived broken",
    "runs wild",
];

struct Tenant {
    site: SigningDeployment,
    server: Process,
    denied: String,
    open: String,
    /// Names, reasons, contexts and unsalted hashes.
    private: Vec<String>,
}

impl Tenant {
    async fn new() -> Self {
        let site = SigningDeployment::new().await;
        let listed = "\n[[people]]\nname = 'mallory'\naliases = ['kept-by-the-stop']\n";
        let server = site.server_with(&(policy_text() + REFUNDS + listed)).await;
        let backend = server.caller("backend").await;
        let alice = server.caller("alice").await;
        server.caller("admin").await.put_tagged("w1", "", &["trial"]).await.unwrap();
        alice.stop("", "mallory@example.com").await.unwrap();
        alice.resume(&alice.stop("w9", "").await.unwrap()).await.unwrap();
        site.stop_and_resume_with_aliases().await;
        use_budget(&backend, refund("w1", "order-1", 20)).await;
        one_operation(&server, "w1").await;
        let denied = backend.require_pending(refund("w1", "order-2", 500)).await.id;
        alice.deny(&denied).await;
        let open = backend.require_pending(refund("w1", "order-3", 500)).await.id;

        let owner = site.database.connect().await;
        let rename =
            "UPDATE approval_authority.workspaces SET display_name = 'Payroll' WHERE id = 'w1'";
        owner.batch_execute(rename).await.unwrap();
        owner.batch_execute("ANALYZE").await.unwrap();
        let hashes = "SELECT encode(hash, 'hex') FROM (
            SELECT unnest(ARRAY[request_hash, denial_hash, series_hash]) FROM approval_authority.approvals
            UNION SELECT request_hash FROM approval_authority.budget_uses WHERE namespace <> '*')
            AS h (hash) WHERE hash IS NOT NULL";
        let rows = owner.query(hashes, &[]).await.unwrap();
        let mut private: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
        private.extend(PRIVATE_TEXTS.map(str::to_owned));
        assert_eq!(site.stored_among(&private).await, private);
        Self { site, server, denied, open, private }
    }
}

impl SigningDeployment {
    fn owner_command(&self, arguments: &[&str]) -> tokio::process::Command {
        std::fs::write(self.file("owner_url"), &self.database.owner_url).unwrap();
        let mut command = program();
        command.current_dir(self.dir.path()).args(arguments).stdin(std::process::Stdio::null());
        command.env("APPROVAL_AUTHORITY_DATABASE__OWNER_URL_FILE", "owner_url");
        command
    }

    pub(super) async fn run_as_owner(&self, arguments: &[&str]) -> String {
        let output = self.owner_command(arguments).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    async fn erase_with_answer(&self, answer: &str) -> Output {
        std::fs::write(self.file("answer"), answer).unwrap();
        let answer = std::fs::File::open(self.file("answer")).unwrap();
        self.owner_command(&ERASE[..4]).stdin(answer).output().await.unwrap()
    }

    /// Returns the strings in `texts` that occur in any table, or in its statistics.
    pub(super) async fn stored_among(&self, texts: &[String]) -> Vec<String> {
        let owner = self.database.connect().await;
        let tables =
            "SELECT tablename::text FROM pg_tables WHERE schemaname = 'approval_authority'";
        let mut dump = String::new();
        for table in owner.query(tables, &[]).await.unwrap() {
            let select =
                format!("SELECT t::text FROM approval_authority.{} AS t", table.get::<_, &str>(0));
            for row in owner.query(&select, &[]).await.unwrap() {
                dump.push_str(row.get::<_, &str>(0));
            }
        }
        let statistics =
            "SELECT s::text FROM pg_stats AS s WHERE schemaname = 'approval_authority'";
        for row in owner.query(statistics, &[]).await.unwrap() {
            dump.push_str(row.get::<_, &str>(0));
        }
        texts.iter().filter(|text| dump.contains(text.as_str())).cloned().collect()
    }

    async fn assert_every_leaf_verifies(&self) {
        let store = self.database.store();
        let tree = self.until_signed().await;
        let counts = self.audit(&store, &tree).await.unwrap();
        assert!(counts.erased > 0 && counts.without_leaf + counts.unsigned == 0, "{counts:?}");
    }

    async fn assert_erased(&self, private: &[String]) {
        assert_eq!(self.stored_among(private).await, Vec::<String>::new());
        self.assert_every_leaf_verifies().await;
        for table in ["budget_uses", "first_requests"] {
            let samples =
                format!("SELECT count(*) FROM approval_authority.{table} WHERE namespace = '*'");
            assert!(self.database.count(&samples).await > 0, "{table} has lost its samples");
        }
    }
}

fn assert_fails(output: &Output, why: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(why), "{output:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn erasure_needs_the_owner_and_the_name() {
    let Tenant { site, server, private, .. } = Tenant::new().await;
    assert_fails(&site.run(&ERASE).await, "owner's login");
    assert_fails(&site.run(&["erase", "--all", "--yes"]).await, "--namespace");
    let unknown = ["erase", "--namespace", "typo", "--all", "--yes"];
    assert_fails(&site.owner_command(&unknown).output().await.unwrap(), "no namespace typo");
    for answer in ["", "yes\n"] {
        assert_fails(&site.erase_with_answer(answer).await, "nothing was changed");
    }
    let owner = site.database.owners_store();
    let namespace = Namespace::default_namespace();
    owner.erase_namespace(&namespace, |_| {}).await.unwrap_err();
    let ordinary = owner.active_stops_in(&namespace).await.unwrap().remove(0);
    let forged = Stop { id: Stop::PERMANENT_ID, requester: None, ..ordinary };
    site.database.store().stop(forged).await.expect_err("the service's login cannot");
    assert_eq!(server.caller("alice").await.stops().await.len(), 1);
    assert_eq!(site.stored_among(&private).await, private);
    assert!(!site.file("removals.jsonl").exists());

    let erased = site.erase_with_answer("default\n").await;
    let printed = String::from_utf8_lossy(&erased.stdout);
    assert!(printed.contains("3 (1 open)") && printed.contains("approvals: 3 of 3"), "{erased:?}");
    site.assert_erased(&private).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn erasure_fails_if_a_restore_could_not_repeat_it() {
    let Tenant { site, server, private, .. } = Tenant::new().await;
    std::fs::create_dir(site.file("removals.jsonl")).unwrap();
    assert_fails(&site.owner_command(&ERASE).output().await.unwrap(), "database.removals_file");
    assert_eq!(server.caller("alice").await.stops().await.len(), 1);
    assert_eq!(site.stored_among(&private).await, private);
}

#[tokio::test]
#[ignore = "slow"]
async fn nothing_resumes_an_erased_namespace_or_adds_a_name_to_it() {
    let Tenant { site, server, denied, open, private } = Tenant::new().await;
    site.run_as_owner(&ERASE).await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let admin = server.caller("admin").await;
    assert_eq!(alice.state(&open).await, ApprovalState::Cancelled);

    let permanent = Stop::PERMANENT_ID.to_string();
    let mut force = site.owner_command(&["force-resume", &permanent, "--reason", "a test"]);
    assert_fails(&force.output().await.unwrap(), "cannot be resumed");
    site.run_as_owner(&["force-resume", "--restore", "--reason", "a test"]).await;
    let thief = connect(&site.database.url).await;
    let update = "UPDATE approval_authority.stops SET resume_time = stop_time";
    let refused = thief.batch_execute(update).await.unwrap_err();
    assert!(format!("{refused:?}").contains("stops_permanent_check"), "{refused:?}");
    for refused in [
        alice.resume(&permanent).await,
        alice.stop("w1", "").await.map(drop),
        admin.put_workspace("w2", "w1").await,
        admin.delete_workspace("w1", true).await,
        backend.ask(refund("w1", "order-2", 500)).await.map(drop),
        backend.ask(refund("w1", "order-4", 1)).await.map(drop),
    ] {
        assert_error(refused, Code::FailedPrecondition, "STOPPED");
    }
    alice.lift(&denied).await.expect("it changes nothing");
    site.assert_erased(&private).await;

    let other = in_namespace("globex", request("w1", "delete_workspace"));
    assert_eq!(backend.ask(other).await.unwrap().outcome(), Outcome::Pending);
}

#[tokio::test]
#[ignore = "slow"]
async fn killed_erasure_leaves_a_valid_log_and_can_be_repeated() {
    let Tenant { site, server, private, .. } = Tenant::new().await;
    let backend = server.caller("backend").await;
    // More than one transaction erases these.
    for number in 0..120 {
        backend.ask(refund(&format!("many-{number}"), "order-5", 500)).await.unwrap();
    }
    let lock = site.database.connect().await;
    lock.batch_execute("BEGIN; SELECT 1 FROM approval_authority.budget_uses FOR UPDATE")
        .await
        .unwrap();
    let mut erase = site.owner_command(&ERASE).spawn().unwrap();
    let left = "SELECT count(*) FROM approval_authority.approvals WHERE erase_time IS NULL";
    eventually("the erasure has ended, or erased every approval", async || {
        erase.try_wait().unwrap().is_some() || site.database.count(left).await == 0
    })
    .await;
    erase.kill().await.unwrap();
    lock.batch_execute("ROLLBACK").await.unwrap();
    assert!(!site.stored_among(&private).await.is_empty());
    site.assert_every_leaf_verifies().await;

    let viewer = server.caller("viewer").await;
    let mut erase_times = Vec::new();
    for _ in 0..2 {
        site.run_as_owner(&ERASE).await;
        site.assert_erased(&private).await;
        erase_times.push(uses(&viewer).await[0].erase_time.unwrap());
    }
    assert_eq!(erase_times[0], erase_times[1]);
    let removals = std::fs::read_to_string(site.file("removals.jsonl")).unwrap();
    assert_eq!(removals.lines().count(), 1, "{removals}");
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_repeats_the_erasure_and_the_stop() {
    let Tenant { site, server, private, .. } = Tenant::new().await;
    server.stop().await;
    let backup = site.database.copy().await;
    site.run_as_owner(&ERASE).await;
    site.database.replace_by(backup).await;
    assert_eq!(site.stored_among(&private).await, private);

    site.run_as_owner(&["migrate", "--new-history"]).await;
    site.run_as_owner(&["force-resume", "--restore", "--reason", "a test"]).await;
    let server = site.server().await;
    let refused = server.caller("backend").await.ask(request("w1", "delete_workspace")).await;
    assert_error(refused, Code::FailedPrecondition, "STOPPED");
    site.assert_erased(&private).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_skips_an_erasure_only_if_its_data_is_damaged() {
    let site = SigningDeployment::new().await;
    let server = site.server().await;
    let damaged = one_operation(&server, "w1").await;
    let intact = in_namespace("acme", request("w1", "delete_workspace"));
    server.caller("backend").await.ask(intact).await.unwrap();
    server.stop().await;
    let backup = site.database.copy().await;
    site.run_as_owner(&["erase", &damaged]).await;
    site.run_as_owner(&ERASE).await;
    site.run_as_owner(&["erase", "--namespace", "acme", "--all", "--yes"]).await;
    site.database.replace_by(backup).await;
    let owner = site.database.connect().await;
    let alter = async |statement: &str| owner.batch_execute(statement).await.expect(statement);
    let restore =
        async || site.owner_command(&["migrate", "--new-history"]).output().await.unwrap();
    let set_person = |name: &str| {
        format!(
            "UPDATE approval_authority.approvals SET on_behalf_of = '{name}' WHERE id = '{damaged}'"
        )
    };
    alter("SET session_replication_role = replica").await;
    alter(&set_person("mallory")).await;

    let table = "ALTER TABLE approval_authority.approvals";
    alter(&format!("{table} ADD CONSTRAINT other_error CHECK (erase_time IS NULL)")).await;
    assert_fails(&restore().await, "other_error");
    alter(&format!("{table} DROP CONSTRAINT other_error")).await;

    let restored = restore().await;
    assert!(restored.status.success(), "{restored:?}");
    let warnings = String::from_utf8_lossy(&restored.stderr);
    assert_eq!(warnings.matches("remain readable").count(), 2, "{warnings}");
    for command in [&format!("erase {damaged} --namespace default"), &ERASE[..4].join(" ")] {
        assert!(warnings.contains(command), "{command}: {warnings}");
    }
    let readable = "SELECT count(*) FROM approval_authority.approvals WHERE erase_time IS NULL";
    assert_eq!(site.database.count(readable).await, 1);
    site.run_as_owner(RESUME_RESTORE).await;
    let server = site.server().await;
    let refused = server.caller("backend").await.ask(request("w1", "delete_workspace")).await;
    assert_error(refused, Code::FailedPrecondition, "STOPPED");

    alter(&set_person("sam@example.com")).await;
    site.run_as_owner(&ERASE).await;
    assert_eq!(site.database.count(readable).await, 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn stops_and_uses_that_outlive_their_events_are_erased() {
    let Tenant { site, server: _server, private, .. } = Tenant::new().await;
    site.until_signed().await;
    site.database.set_clock_offset("3 days").await;
    let owner = site.database.owners_store();
    owner.prune_log(&Namespace::default_namespace(), SignedDuration::from_hours(24)).await.unwrap();
    site.run_as_owner(&ERASE).await;
    site.assert_erased(&private).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn lifted_denial_that_outlives_its_approval_is_erased() {
    let Tenant { site, server: _server, private, .. } = Tenant::new().await;
    // Retention leaves such a row if the cooldown is longer than the log's maximum age.
    let insert = "INSERT INTO approval_authority.lifted_denials (namespace, denial_hash, approval_id, lifted_by, end_time)
        VALUES ('default', '', gen_random_uuid(), 'tokens:alice', now() + interval '7 days')";
    site.database.execute(insert).await;
    site.run_as_owner(&ERASE).await;
    site.assert_erased(&private).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn audit_reports_a_stop_that_was_erased_without_its_namespace() {
    let Tenant { site, server, .. } = Tenant::new().await;
    let tree = site.until_signed().await;
    server.stop().await;
    let original = site.database.copy().await;
    site.run_as_owner(&ERASE).await;
    let select = "SELECT encode(private_hash, 'hex') FROM approval_authority.events WHERE type = 'STOPPED' AND requester IS NOT NULL";
    let hash: String = site.database.connect().await.query_one(select, &[]).await.unwrap().get(0);
    site.database.replace_by(original).await;

    for (name, expected) in
        [("erased:erased", "but its namespace was not"), ("tokens:bob", "STOPPED was altered")]
    {
        let alter = format!(
            "UPDATE approval_authority.events SET private_hash = decode('{hash}', 'hex'), salt = NULL, note = NULL, stop_aliases = NULL,
                actor = '{name}', requester = '{name}' WHERE type = 'STOPPED' AND requester IS NOT NULL;
            UPDATE approval_authority.stops SET reason = '', aliases = '{{}}', stopped_by = '{name}', requester = '{name}' WHERE requester IS NOT NULL"
        );
        let why = site.audit_altered(&tree, &alter).await.unwrap_err().to_string();
        assert!(why.contains(expected), "{why}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn repeated_erasure_of_one_approval_is_recorded_once() {
    let site = SigningDeployment::new().await;
    let approval = one_operation(&site.server().await, "w1").await;
    let erase = ["erase", &approval];
    site.run_as_owner(&erase).await;
    assert_fails(&site.owner_command(&erase).output().await.unwrap(), "already erased");
    let removals = std::fs::read_to_string(site.file("removals.jsonl")).unwrap();
    assert_eq!(removals.lines().count(), 1, "{removals}");
}

#[tokio::test]
async fn failed_erasure_says_that_the_namespace_is_stopped() {
    let Tenant { site, .. } = Tenant::new().await;
    site.database.execute(FAIL_UPDATES).await;
    let failed = site.owner_command(&ERASE).output().await.unwrap();
    assert_fails(&failed, "default is stopped permanently, but not fully erased");
    assert!(!String::from_utf8_lossy(&failed.stderr).contains("changed nothing"), "{failed:?}");
}
