//! Runs the job and the policy of `examples/opentofu`, verbatim, with OpenTofu.

use std::{env, fs, path::Path};

use approval_client::proto::{Approval, OperationResult, context::context};
use nix::sys::signal::Signal;
use serde_json::Value;
use tempfile::TempDir;
use test_support::{
    documents::{recipe, section},
    edit::Edit,
    fixture::Fixture,
    harness::Caller,
    program::{self, CommandOutput, Person, Terminal, run},
    server::{TestServer, policy_text},
    tool::tool,
};
use tokio::process::Command;

const HEADING: &str = "Apply a plan";
const LONG_HEADING: &str = "Long plans";
const COMMIT: &str = "3f786850e387550fdab836ed7e6dc881de23001b";
const CONFIGURATION: &str = include_str!("pipeline.tf");

fn script(heading: &str) -> String {
    section(heading).split("```").find_map(|block| block.strip_prefix("sh\n")).unwrap().to_owned()
}

struct Pipeline {
    dir: TempDir,
    script: String,
    search_path: String,
    alice: Caller,
    server: TestServer,
}

impl Pipeline {
    async fn new(configuration: &str) -> Self {
        let [tofu, jq] = ["tofu", "jq"]
            .map(|name| Path::new(&tool(name)).parent().unwrap().display().to_string());
        let inherited = env::var("PATH").unwrap();
        let search_path = format!("{}:{tofu}:{jq}:{inherited}", program::directory().display());
        let policy = [policy_text(), recipe(HEADING), recipe(LONG_HEADING)].concat();
        let Fixture { server, alice, .. } = Fixture::with_policy(&policy).await;
        let dir = tempfile::tempdir().unwrap();
        let pipeline = Self { dir, script: script(HEADING), search_path, alice, server };
        pipeline.configure(configuration);
        pipeline
    }

    fn use_job_for_long_plans(&mut self) {
        self.script.truncate(self.script.find("tofu show -no-color").unwrap());
        self.script += &script(LONG_HEADING);
    }

    fn configure(&self, configuration: &str) {
        fs::write(self.dir.path().join("main.tf"), configuration).unwrap();
    }

    fn shell(&self, script: &str) -> Command {
        let mut bash = Command::new("bash");
        bash.args(["-c", script]).current_dir(self.dir.path()).kill_on_drop(true);
        bash.env_clear().env("PATH", &self.search_path).env("HOME", self.dir.path());
        bash.env("PLANS_DIR", self.dir.path()).env("PLANS_URL", "https://plans.example.com");
        bash.env("COMMIT", COMMIT).env("AUTHOR", "sam");
        bash.env("APPROVAL_AUTHORITY_SERVER", self.server.address.to_string());
        bash.env("APPROVAL_AUTHORITY_TOKEN", "backend-token-for-tests");
        bash
    }

    fn job(&self) -> Command {
        // From a file, as CI runners do. With `-c`, Bash would `exec` the last command by itself.
        fs::write(self.dir.path().join("job.sh"), &self.script).unwrap();
        self.shell("exec bash job.sh")
    }

    /// Runs the job without waiting for a decision.
    async fn exits_with(&self, code: i32) -> CommandOutput {
        let mut job = self.job();
        job.env("WAIT", "0s");
        let ran = run(job).await;
        assert_eq!(ran.code, Some(code), "{ran:?}");
        ran
    }

    /// The newest comes first.
    async fn requests(&self) -> Vec<Approval> {
        self.alice.listed().await
    }

    async fn newest(&self) -> Approval {
        self.requests().await.remove(0)
    }

    fn provisioner_runs(&self) -> usize {
        fs::read_to_string(self.dir.path().join("runs")).unwrap_or_default().lines().count()
    }
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn rerun_uses_a_late_approval_and_then_skips_the_empty_plan() {
    let pipeline = Pipeline::new(CONFIGURATION).await;
    let held = pipeline.exits_with(3).await;
    assert!(held.err.contains(COMMIT), "{held:?}");
    pipeline.alice.approve(&pipeline.newest().await.id).await;
    pipeline.exits_with(0).await;
    assert_eq!(pipeline.newest().await.result(), OperationResult::Succeeded);
    pipeline.exits_with(0).await;
    assert_eq!(pipeline.requests().await.len(), 1);
    assert_eq!(pipeline.provisioner_runs(), 1);

    pipeline.configure(&CONFIGURATION.must_replace("hunter22", "hunter23"));
    pipeline.exits_with(3).await;
    let id = pipeline.newest().await.id;
    let shown =
        Person::of("alice", pipeline.server.address).runs(&["show", &id, "--full"]).await.out;
    let is_marked = |line: &str| line.contains("!|") && line.contains("must be replaced");
    assert!(shown.lines().any(is_marked) && !shown.contains("hunter2"), "{shown}");
    assert!(shown.find("argv: ").unwrap() < shown.find("plan:").unwrap(), "{shown}");
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn denial_covers_a_rerun_but_not_a_changed_provisioner() {
    let pipeline = Pipeline::new(CONFIGURATION).await;
    pipeline.exits_with(3).await;
    pipeline.alice.deny(&pipeline.newest().await.id).await;
    pipeline.exits_with(5).await;
    pipeline.configure(&CONFIGURATION.must_replace("echo applied", "echo changed"));
    pipeline.exits_with(3).await;
    assert_eq!(pipeline.requests().await.len(), 2);
    assert_eq!(pipeline.provisioner_runs(), 0);
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn stale_plan_is_not_applied() {
    let pipeline = Pipeline::new(CONFIGURATION).await;
    let mut job = Terminal::start(pipeline.job());
    job.shows("waiting: ").await;
    let other = run(pipeline.shell("tofu apply -auto-approve -target=terraform_data.cache")).await;
    assert_eq!(other.code, Some(0), "{other:?}");
    pipeline.alice.approve(&pipeline.newest().await.id).await;
    let (code, screen) = job.ends().await;
    assert!(code == Some(8) && screen.contains("Saved plan is stale"), "{code:?}: {screen}");
    assert_eq!(pipeline.newest().await.result(), OperationResult::Failed);
    assert_eq!(pipeline.provisioner_runs(), 0);
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn signal_to_the_jobs_shell_ends_the_wait() {
    let pipeline = Pipeline::new(CONFIGURATION).await;
    let mut job = Terminal::start(pipeline.job());
    job.shows("waiting: ").await;
    job.signal(Signal::SIGTERM);
    job.shows("the command did not run").await;
    assert_eq!(job.ends().await.0, Some(1));
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn terminated_apply_has_an_unknown_result() {
    let endless = "echo half way | tr a-z A-Z; while test -e main.tf; do sleep 0.05; done";
    let pipeline = Pipeline::new(&CONFIGURATION.must_replace("echo applied >>runs", endless)).await;
    let mut job = Terminal::start(pipeline.job());
    job.shows("waiting: ").await;
    pipeline.alice.approve(&pipeline.newest().await.id).await;
    job.shows("HALF WAY").await;
    job.signal(Signal::SIGTERM);
    let (code, screen) = job.ends().await;
    assert!(code == Some(9) && screen.contains("code 1 after SIGTERM"), "{code:?}: {screen}");
    assert_eq!(pipeline.newest().await.result(), OperationResult::Unknown);
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn newer_deployment_makes_an_older_request_stale() {
    let pipeline = Pipeline::new(CONFIGURATION).await;
    pipeline.exits_with(3).await;
    let older = pipeline.newest().await;
    pipeline.configure(&CONFIGURATION.must_replace("echo applied", "echo newer"));
    pipeline.exits_with(3).await;
    pipeline.alice.approve(&pipeline.newest().await.id).await;
    pipeline.exits_with(0).await;
    let older = pipeline.alice.get(&older.id).await.unwrap();
    assert!(older.series.is_some_and(|series| series.last_run.is_some()));
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn failed_apply_is_reported_and_needs_a_new_approval() {
    let pipeline = Pipeline::new(&CONFIGURATION.must_replace(">>runs", ">>runs; false")).await;
    pipeline.exits_with(3).await;
    pipeline.alice.approve(&pipeline.newest().await.id).await;
    pipeline.exits_with(8).await;
    assert_eq!(pipeline.newest().await.result(), OperationResult::Failed);
    pipeline.exits_with(3).await;
    assert_eq!(pipeline.provisioner_runs(), 1);
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn failed_show_ends_the_job_before_anybody_is_asked() {
    let pipeline = Pipeline::new(CONFIGURATION).await;
    // The output stays valid, so only the exit code can end the job.
    let wrapper = r#"tofu() { command tofu "$@" || return; [ "$1 $2" != "$FAIL" ] || return 42; }"#;
    fs::write(pipeline.dir.path().join("wrapper"), wrapper).unwrap();
    for failing in ["show -json", "show -no-color"] {
        let mut job = pipeline.job();
        job.env("BASH_ENV", "./wrapper").env("FAIL", failing).env("WAIT", "0s");
        let ran = run(job).await;
        assert_eq!(ran.code, Some(42), "{failing}: {ran:?}");
    }
    assert_eq!(pipeline.requests().await.len(), 0);
    assert_eq!(pipeline.provisioner_runs(), 0);
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn plan_with_only_an_import_or_an_output_needs_approval() {
    let import = r#"
        resource "terraform_data" "app" {}
        import {
          to = terraform_data.app
          id = "app"
        }"#;
    let pipeline = Pipeline::new(import).await;
    pipeline.exits_with(3).await;
    // jq 1.6 reads these as the same number.
    for number in ["9007199254740992", "9007199254740993"] {
        pipeline.configure(&format!("output \"id\" {{ value = {number} }}"));
        pipeline.exits_with(3).await;
    }
    assert_eq!(pipeline.requests().await.len(), 3);
}

fn field(approval: &Approval, name: &str) -> String {
    let sent = context(approval.context.as_ref().unwrap()).unwrap();
    sent.as_str().parse::<Value>().unwrap()[name].as_str().unwrap().to_owned()
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn long_plan_fails_with_advice_and_runs_under_its_own_action() {
    let mut pipeline = Pipeline::new(CONFIGURATION).await;
    pipeline.exits_with(3).await;
    let short = pipeline.newest().await;
    pipeline.configure(
        r#"resource "terraform_data" "padding" {
          count = 100
          input = format("%0700d", count.index)
        }"#,
    );
    let failed = pipeline.exits_with(2).await.err;
    assert!(failed.contains("64 KiB") && failed.contains("do not truncate"), "{failed}");
    assert_eq!(pipeline.requests().await.len(), 1);

    pipeline.use_job_for_long_plans();
    pipeline.exits_with(3).await;
    let long = pipeline.newest().await;
    assert!(long.title.contains("details omitted"), "{}", long.title);
    assert_eq!(field(&long, "changes").matches("]: create").count(), 100);
    let file = field(&long, "whole_plan").replace("https://plans.example.com/", "");
    assert!(fs::read_to_string(pipeline.dir.path().join(file)).unwrap().contains("100 to add"));

    pipeline.alice.approve(&long.id).await;
    pipeline.exits_with(0).await;
    assert!(pipeline.alice.get(&short.id).await.unwrap().stale_time().is_some());
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn summary_of_a_long_plan_has_deletions_imports_moves_and_outputs() {
    let mut pipeline = Pipeline::new(CONFIGURATION).await;
    let applied = run(pipeline.shell("tofu init && tofu apply -auto-approve")).await;
    assert_eq!(applied.code, Some(0), "{applied:?}");

    pipeline.configure(
        r#"resource "terraform_data" "database" {
          lifecycle { create_before_destroy = true }
        }
        resource "terraform_data" "imported" {}
        import {
          to = terraform_data.imported
          id = "imported"
        }
        resource "terraform_data" "renamed" {}
        moved {
          from = terraform_data.cache
          to = terraform_data.renamed
        }
        output "id" { value = 1 }"#,
    );
    pipeline.use_job_for_long_plans();

    pipeline.exits_with(3).await;

    let request = pipeline.newest().await;
    let expected = [
        "terraform_data.app: delete",
        "terraform_data.database: create, delete",
        "terraform_data.imported: import",
        "terraform_data.renamed: move",
        "output.id: create",
    ];
    assert_eq!(field(&request, "changes"), expected.join("\n"));
    assert_eq!(request.highlights().iter().map(|found| found.count).sum::<i32>(), 2);
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn second_job_in_the_checkout_does_not_replace_the_approved_plan() {
    for is_long in [false, true] {
        let mut pipeline = Pipeline::new(CONFIGURATION).await;
        if is_long {
            pipeline.use_job_for_long_plans();
        }
        let mut job = Terminal::start(pipeline.job());
        job.shows("waiting: ").await;
        let seen = pipeline.newest().await;
        pipeline.configure(&CONFIGURATION.must_replace("echo applied", "echo replaced"));
        pipeline.exits_with(3).await;

        pipeline.alice.approve(&seen.id).await;
        let (code, screen) = job.ends().await;
        assert_eq!(code, Some(0), "{screen}");
        assert_eq!(fs::read_to_string(pipeline.dir.path().join("runs")).unwrap(), "applied\n");
    }
}

#[tokio::test]
#[ignore = "needs OpenTofu"]
async fn equal_plan_in_another_directory_has_its_own_approval_and_series() {
    let pipeline = Pipeline::new(CONFIGURATION).await;
    pipeline.exits_with(3).await;
    let staging = pipeline.newest().await;
    pipeline.alice.approve(&staging.id).await;

    let script = "mkdir production && cd production && cp ../main.tf . && WAIT=0s bash ../job.sh";
    let ran = run(pipeline.shell(script)).await;
    assert_eq!(ran.code, Some(3), "{ran:?}");
    let production = pipeline.newest().await;
    assert_eq!(field(&production, "sha256"), field(&staging, "sha256"));

    pipeline.exits_with(0).await;
    assert_eq!(pipeline.alice.get(&production.id).await.unwrap().stale_time(), None);
}
