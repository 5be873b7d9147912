//! SIGHUP and `reload` reload the policy and the tokens together, or neither.

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use approval_client::proto::{ApprovalState, GetPolicyRequest};
use approval_engine::auth::tokens;
use approval_policy::file;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use test_support::{
    database::Database,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, binding, id, outcome_and_state, refusal},
    metrics::numbers,
    poll::Wait,
    program::{Dev, approvalctl},
    server::{
        Process, ServerBuilder, log_of, policy_text, program, tokens_text, until, write_deployment,
    },
    snapshot::assert_snapshot,
};
use tokio::{io::AsyncWriteExt, net::unix::pipe};
use tonic::Code;

/// Logged when both files are valid.
const RELOADED_MESSAGE: &str = "reloaded the policy and the tokens";
/// Logged when a file is invalid.
const KEPT_OLD_MESSAGE: &str = "kept the old policy and tokens";

fn digest(policy: &str) -> String {
    file::parse(policy).unwrap().digest().to_owned()
}

fn tokens_with(subject: &str) -> String {
    let token = format!("{subject}-token-for-tests");
    tokens_text() + &tokens::entry(subject, &token, &[]).unwrap()
}

fn tokens_without(subject: &str) -> String {
    let begin = format!("[[tokens]]\nsubject = \"{subject}\"\n");
    let text = tokens_text();
    let (before, after) = text.split_once(&begin).expect(subject);
    let (_, after) = after.split_once("[[tokens]]").unwrap();
    format!("{before}[[tokens]]{after}")
}

async fn active_digest(caller: &Caller) -> String {
    let policy = caller.approvals.clone().get_policy(GetPolicyRequest {}).await;
    policy.unwrap().into_inner().digest
}

/// Reloads the files and waits until they are active.
async fn reload(process: &mut Process) {
    process.signal(Signal::SIGHUP);
    let log = process.logs(RELOADED_MESSAGE).await;
    assert!(!log.iter().any(|line| line.contains("ERROR")), "{log:#?}");
}

/// Reloads the files, and returns the logged errors.
async fn reload_with_errors(process: &mut Process) -> Vec<String> {
    process.signal(Signal::SIGHUP);
    let mut problems = process.logs(KEPT_OLD_MESSAGE).await;
    problems.pop();
    problems.retain(|line| line.contains("ERROR"));
    problems
}

#[tokio::test]
async fn a_new_policy_and_new_tokens_take_effect_without_a_restart() {
    let Fixture { server: mut process, backend, .. } = Fixture::spawn().await;
    let newcomer = process.caller("newcomer").await;
    let refused = newcomer.ask(test_support::harness::request("w1", "secret_write")).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
    assert_eq!(active_digest(&backend).await, digest(&policy_text()));

    let new = policy_text().must_replace("\"tokens:backend-2\"", "\"tokens:newcomer\"");
    process.write("policy.toml", &new);
    process.write("tokens.toml", &tokens_with("newcomer"));
    assert_eq!(active_digest(&backend).await, digest(&policy_text()), "nobody has asked yet");
    reload(&mut process).await;
    assert_eq!(active_digest(&backend).await, digest(&new));
    // On the connection on which it was refused.
    let held = newcomer.require("w1", "secret_write").await;
    assert_eq!(held.approval.unwrap().policy_digest, digest(&new));
    let refused = process.caller("backend-2").await;
    let refused = refused.ask(test_support::harness::request("w1", "secret_write")).await;
    assert_eq!(refusal(&refused.expect_err("bound no more")).1, "ROLE_MISSING");
}

#[tokio::test]
async fn request_keeps_its_terms_under_a_milder_policy() {
    let Fixture { server: mut process, backend, alice, .. } = Fixture::spawn().await;
    let before = backend.require("w1", "secret_write").await.approval.unwrap();
    assert_eq!(before.approvals_required, 1);
    assert_eq!(&before.policy_digest, &digest(&policy_text()));

    let rule = r#"
        [actions.secret_write]
        approvals_required = 2
        pending_ttl = "5m"
"#;
    let new = policy_text().must_replace("[actions.secret_write]", rule);
    process.write("policy.toml", &new);
    reload(&mut process).await;

    // A new request has the new terms.
    let after = backend.require("w2", "secret_write").await.approval.unwrap();
    assert_eq!(after.approvals_required, 2);
    assert_eq!(after.policy_digest, digest(&new));
    let lifetime = after.expire_time.unwrap().seconds - after.create_time.unwrap().seconds;
    assert!((299..=301).contains(&lifetime), "{lifetime} s");

    process.write("policy.toml", &policy_text());
    reload(&mut process).await;
    assert_eq!(backend.require_pending_id("w2", "secret_write").await, after.id);
    assert_eq!(alice.approve(&after.id).await.state(), ApprovalState::Pending);
}

#[tokio::test]
async fn approvers_need_their_role_when_they_decide() {
    let Fixture { server: mut process, backend, alice, bob, viewer, .. } = Fixture::spawn().await;
    let carol = process.caller("carol").await;
    let held = backend.require("w1", "secret_write").await;
    // Each of them could see it, and decide.
    for approver in [&alice, &bob, &carol] {
        approver.get(&id(&held)).await.expect("an approver sees it");
    }

    // Bob may decide about something else only, carol about nothing, and alice's token is gone.
    let policy = policy_text()
        .unset("bindings.1.groups")
        .add_key("bindings.1.principals", inline("['tokens:alice']"))
        + &binding("approver", "bob", "workspaces = ['*']")
            .add_key("bindings.0.actions", inline("['org_token_mint']"));
    process.write("policy.toml", &policy);
    process.write("tokens.toml", &tokens_without("alice"));
    reload(&mut process).await;

    let decide = async |caller: &Caller| {
        let decided = caller.decide(&id(&held), approval_client::proto::Decision::Approve).await;
        refusal(&decided.unwrap_err())
    };
    assert_eq!(decide(&bob).await, (Code::PermissionDenied, "NOT_AN_APPROVER".to_owned()));
    assert_eq!(decide(&carol).await, (Code::PermissionDenied, "NOT_AN_APPROVER".to_owned()));
    assert_eq!(decide(&alice).await, (Code::Unauthenticated, "UNAUTHENTICATED".to_owned()));
    let pending = viewer.get(&id(&held)).await.unwrap();
    assert_eq!(pending.state(), ApprovalState::Pending);
    assert_eq!(pending.version, 1);

    // Alice is back.
    process.write("tokens.toml", &tokens_text());
    reload(&mut process).await;
    alice.approve(&id(&held)).await;
    let through = backend.require("w1", "secret_write").await;
    assert_eq!(outcome_and_state(&through).1, ApprovalState::Consumed);
}

#[tokio::test]
async fn an_invalid_file_changes_nothing() {
    let Fixture { server: mut process, backend, .. } = Fixture::spawn().await;
    let newcomer = process.caller("newcomer").await;
    let admin = process.admin().await;
    let series = "approval_authority_failing{component=\"policy_reload\"}";
    let good = policy_text().must_replace("\"tokens:backend-2\"", "\"tokens:newcomer\"");
    let bad = policy_text()
        .set("actions.org_token_mint.approvals_required", 0)
        .set("defaults.max_pending", 0);
    let line_of = |text: &str, words: &str| {
        let before = text.lines().position(|line| line.starts_with(words));
        before.unwrap() + 1
    };
    let policy_errors = ["max_pending", "approvals_required"].map(|key| {
        let line = line_of(&bad, &format!("{key} = 0"));
        format!("policy.toml: line {line}: {key} must be between 1 and 10")
    });
    let bad_tokens = tokens_with("newcomer") + "admin = true\n";
    let token_errors =
        [format!("tokens.toml: line {}: unknown field `admin`", line_of(&bad_tokens, "admin"))];
    let both = [&policy_errors[..], &token_errors[..]].concat();
    let good_tokens = tokens_with("newcomer");

    for (policy, tokens, problems) in [
        (&bad, &good_tokens, &policy_errors[..]),
        (&good, &bad_tokens, &token_errors[..]),
        (&bad, &bad_tokens, &both[..]),
    ] {
        process.write("policy.toml", policy);
        process.write("tokens.toml", tokens);
        let log = reload_with_errors(&mut process).await;
        assert_eq!(log.len(), problems.len(), "{log:#?}");
        for (line, problem) in log.iter().zip(problems) {
            assert!(line.contains(problem), "{problem}: {line}");
        }
        assert_eq!(active_digest(&backend).await, digest(&policy_text()));
        let refused = newcomer.ask(test_support::harness::request("w1", "secret_write")).await;
        assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
    }
    // As read in the middle of a write.
    process.write("policy.toml", "");
    process.write("tokens.toml", "");
    let log = reload_with_errors(&mut process).await;
    for (line, file) in log.iter().zip(["policy.toml", "tokens.toml"]) {
        assert!(line.contains(file) && line.contains("the file is empty"), "{line}");
    }
    assert_eq!(log.len(), 2);
    assert_eq!(active_digest(&backend).await, digest(&policy_text()));
    std::fs::remove_file(process.file("policy.toml")).unwrap();
    let log = reload_with_errors(&mut process).await;
    assert!(log.iter().any(|line| line.contains("policy.toml: cannot be read")), "{log:#?}");
    assert_eq!(active_digest(&backend).await, digest(&policy_text()));
    assert_eq!(numbers(admin).await[series], 1.0);

    process.write("policy.toml", &good);
    process.write("tokens.toml", &good_tokens);
    reload(&mut process).await;
    assert_eq!(numbers(admin).await[series], 0.0);
    assert_eq!(active_digest(&newcomer).await, digest(&good));
}

/// Replaces a file with a FIFO, so that its reader blocks until we write.
fn make_pipe(file: &Path) {
    std::fs::remove_file(file).unwrap();
    let made = std::process::Command::new("mkfifo").arg(file).status().unwrap();
    assert!(made.success());
}

#[tokio::test]
async fn a_signal_during_a_reload_starts_another_one() {
    let Fixture { server: mut process, .. } = Fixture::spawn().await;
    let first = policy_text().set("defaults.pending_ttl", "6h");
    let second = policy_text().set("defaults.pending_ttl", "7h");
    let tokens = process.file("tokens.toml");
    make_pipe(&tokens);
    let read_by_the_program = async || {
        let until = Instant::now() + Duration::from_secs(30);
        // It cannot be opened before somebody reads it.
        let wait = Wait::until("the server reads the pipe");
        loop {
            match pipe::OpenOptions::new().open_sender(&tokens) {
                Ok(pipe) => return pipe,
                Err(error) => assert!(Instant::now() < until, "nobody reads it: {error}"),
            }
            wait.pause().await;
        }
    };

    process.write("policy.toml", &first);
    process.signal(Signal::SIGHUP);
    // It has read the policy and is in the middle of the tokens.
    let mut pipe = read_by_the_program().await;
    process.write("policy.toml", &second);
    process.signal(Signal::SIGHUP);
    pipe.write_all(tokens_text().as_bytes()).await.unwrap();
    drop(pipe);
    let log = process.logs(RELOADED_MESSAGE).await;
    assert!(log.last().is_some_and(|line| line.contains(&digest(&first))), "{log:#?}");

    let mut pipe = read_by_the_program().await;
    pipe.write_all(tokens_text().as_bytes()).await.unwrap();
    drop(pipe);
    let log = process.logs(RELOADED_MESSAGE).await;
    assert!(log.last().is_some_and(|line| line.contains(&digest(&second))), "{log:#?}");
}

#[tokio::test]
async fn a_signal_does_not_end_a_server_that_waits_for_its_database() {
    let dir = tempfile::tempdir().unwrap();
    let nowhere = format!("host={} user=nobody dbname=none", dir.path().display());
    let config = write_deployment(dir.path(), &nowhere, "");
    let mut command = program();
    command.env("RUST_LOG", "approval=info").stderr(Stdio::piped());
    let mut child = command.arg("serve").arg("--config").arg(config).spawn().unwrap();
    let mut log = log_of(&mut child);
    until(&mut log, "the database is failing").await;
    let pid = Pid::from_raw(child.id().unwrap().cast_signed());
    kill(pid, Signal::SIGHUP).unwrap();
    until(&mut log, RELOADED_MESSAGE).await;
    kill(pid, Signal::SIGTERM).unwrap();
    assert_eq!(child.wait().await.unwrap().code(), Some(0));
}

#[tokio::test]
async fn reload_command_succeeds_only_if_the_server_has_the_new_policy() {
    let Fixture { database, server: mut process, backend, .. } = Fixture::spawn().await;
    let admin = process.admin().await.to_string();
    let reload = async |config: &Path| {
        let mut command = program();
        command.env("APPROVAL_AUTHORITY_ADMIN__LISTEN", &admin);
        let output = command.arg("reload").arg("--config").arg(config).output().await;
        let output = output.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.success(), text)
    };
    let config = process.file("approval-authority.toml");
    let backends = r#"
        [backends.wiki]
        mode = "observe"
        [[backends.shop.tools]]
        tool = "*"
        allow = true
"#;
    let new = policy_text() + backends;

    process.write("policy.toml", &new.must_replace("observe", "obsreve"));
    let (is_success, text) = reload(&config).await;
    assert!(!is_success && text.contains("policy.toml: line "), "{text}");

    // Whoever knows the policy, but not the tokens, cannot activate it.
    process.write("policy.toml", &new);
    let other = tempfile::tempdir().unwrap();
    let other_config = write_deployment(other.path(), &database.url, "");
    std::fs::write(other.path().join("policy.toml"), &new).unwrap();
    std::fs::write(other.path().join("tokens.toml"), tokens_with("guess")).unwrap();
    let (is_success, text) = reload(&other_config).await;
    assert!(!is_success && text.contains("kept its old policy"), "{text}");
    assert_eq!(active_digest(&backend).await, digest(&policy_text()));

    let (is_success, text) = reload(&config).await;
    let expected = format!("digest {}\nshop: enforced\nwiki: only observed\n", digest(&new));
    assert!(is_success && text.contains(&expected), "{text}");
    assert_eq!(active_digest(&backend).await, digest(&new));

    let help = program().args(["reload", "--help"]).output().await.unwrap().stdout;
    let help = String::from_utf8(help).unwrap();
    assert!(help.contains("restart") && !text.contains("restart"), "{help}{text}");

    process.child.kill().await.unwrap();
    let (is_success, text) = reload(&config).await;
    assert!(!is_success && text.contains("is not confirmed"), "{text}");
}

#[tokio::test]
async fn unknown_names_are_reported_by_check_reload_and_serve() {
    let policy = "\
distrusted = ['token:alice', 'tokens:Bob', 'tokens:deleted', 'corp:carol', 'sso:carol']
[[bindings]]
role = 'viewer'
principals = ['tokens:alice', 'tokens:alcie', 'passkeys:dave', 'mtls:backend']
groups = ['sso:staff', 'idp:staff']
workspaces = ['*']
[actions.deploy]
approvers_from = ['idp:security']
";
    let issuer = "
        [auth.jwt.sso]
        issuer = 'https://a.test'
        audience = 'a'
        jwks = 'http://127.0.0.1:1/keys'
        [auth.jwt.idp]
        issuer = 'https://b.test'
        audience = 'a'
        jwks = 'http://127.0.0.1:1/keys'
        groups_claim = 'groups'
";
    let database = Database::new().await;
    let mut process = ServerBuilder::new(&database.url).policy(policy).config(issuer).spawn().await;
    let admin = process.admin().await.to_string();
    let mut outputs = vec![process.logs("accepting up to").await.join("\n")];
    let mut check = approvalctl();
    check.args(["policy", "check"]);
    let mut reload = program();
    reload.arg("reload").env("APPROVAL_AUTHORITY_ADMIN__LISTEN", admin);
    for mut command in [check, reload] {
        command.arg("--config").arg(process.file("approval-authority.toml"));
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        outputs.push(String::from_utf8(output.stdout).unwrap());
    }
    outputs.push(process.logs(RELOADED_MESSAGE).await.join("\n"));

    let warnings = |output: &str| {
        let lines = output.lines().filter_map(|line| line.split_once("policy.toml: line "));
        lines.map(|(_, warning)| format!("line {warning}\n")).collect::<String>()
    };
    assert_snapshot!("unknown_names", warnings(&outputs[0]));
    for output in &outputs {
        assert_eq!(warnings(output), warnings(&outputs[0]), "{output}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn sample_policy_of_dev_has_no_unknown_names() {
    let dev = Dev::start_fresh().await;
    let mut reload = program();
    let output = reload.args(["reload", "--config"]).arg(dev.dir.join("dev.toml")).output().await;
    let printed = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(printed.starts_with("reloaded") && !printed.contains("warning"), "{printed}");
}

#[tokio::test]
async fn metrics_name_only_the_loaded_policy() {
    let Fixture { mut server, .. } = Fixture::spawn().await;
    let admin = server.admin().await;
    let exported = async || {
        let names = numbers(admin).await.into_keys();
        names.filter(|name| name.starts_with("approval_authority_policy_info")).collect::<Vec<_>>()
    };
    let series = |policy: &str| {
        let digest = file::parse(policy).unwrap().digest().to_owned();
        let version = env!("CARGO_PKG_VERSION");
        format!("approval_authority_policy_info{{digest=\"{digest}\",version=\"{version}\"}}")
    };
    assert_eq!(exported().await, [series(&policy_text())]);

    let changed = policy_text().add_key("actions.deploy", inline("{}"));
    server.write("policy.toml", &changed);
    server.signal(Signal::SIGHUP);
    server.logs(RELOADED_MESSAGE).await;
    assert_eq!(exported().await, [series(&changed)]);
}
