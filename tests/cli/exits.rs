//! Each exit code and its causes.

use std::{os::unix::fs::PermissionsExt, process::Stdio, time::Duration};

use approval_client::proto::RequireApprovalResponse;
use test_support::{
    fake::{Fake, approved_response},
    fixture::Fixture,
    program::{Person, Token, bare, run},
};

use super::pending;

#[tokio::test]
#[ignore = "slow"]
async fn each_outcome_has_its_exit_code() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let open = pending(&server, "w1").await;
    let denied = pending(&server, "w2").await;
    alice.deny(&denied.id).await;
    let nobody = "0198c0de-0000-7000-8000-000000000000";
    let approve = ["approve", &open.id, "--request-hash", &open.request_hash];
    let too_late = ["approve", &denied.id, "--request-hash", &denied.request_hash];
    let own = ["require", "w3", "delete_workspace", "--on-behalf-of", "alice", "-o", "json"];
    let ran = Person::of("backend", server.address).runs(&own).await;
    assert_eq!(ran.code, Some(3), "{ran:?}");
    let own: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
    let text = |field: &str| own["approval"][field].as_str().unwrap().to_owned();
    let own = text("id");
    let own_hash = text("requestHash");

    let too_long = "x".repeat(20_000);
    let table: &[(i32, &str, &[&str], &str)] = &[
        (4, &too_long, &["pending"], "a token that is too long"),
        (0, "alice", &["pending"], ""),
        (0, "backend", &["require", "w1", "list_secrets"], ""),
        (1, "alice", &["show", nobody], "no such approval"),
        (1, "alice", &["show", "what?"], "pending or approved in workspace \"what?\""),
        (2, "alice", &["approve", &open.id], "--request-hash"),
        (2, "backend", &["require", "w1", "No Action"], "action"),
        (2, "backend", &["require", "w1", "a", "--context", "[1]"], "context"),
        (
            2,
            "backend",
            &["require", "w1", "a", "--context", r#"{"x":{"a":1,"a":2}}"#],
            "duplicate field",
        ),
        (2, "backend", &["require", "w1", "a", "--idempotency-key", ""], "--idempotency-key"),
        (2, "backend", &["require", "w1", "a", "--wait", "25h"], "24h"),
        (2, "backend", &["require", "-h/../prod", "list_secrets"], "write -- before"),
        (2, "backend", &["require", "--help", "list_secrets"], "write -- before"),
        (2, "backend", &["require", "w1", "list_secrets", "--help"], "write -- before"),
        (2, "alice", &["pending", "--token", "x"], "--token"),
        (2, "alice", &["watch", "--after", "x"], "cursor"),
        (2, "alice", &["watch", "--after", ""], "--after"),
        (3, "backend", &["require", "w1", "delete_workspace", "--reason", "because"], ""),
        (4, "nobody-knows", &["pending"], "credential"),
        (5, "stranger", &["pending"], "none of your roles"),
        (5, "backend", &["require", "w2", "delete_workspace"], ""),
        (5, "viewer", &approve, "someone else has to decide"),
        (5, "alice", &["approve", &own, "--request-hash", &own_hash], "someone else"),
        (6, "alice", &too_late, "already denied"),
    ];
    for (code, subject, arguments, words) in table {
        let ran = Person::of(subject, server.address).runs(arguments).await;
        assert_eq!(ran.code, Some(*code), "{arguments:?}: {ran:?}");
        assert!(ran.err.contains(words), "{arguments:?}: {ran:?}");
    }

    let address = server.address;
    server.drain().await;
    let gone = Person::of("alice", address).runs(&["pending"]).await;
    assert_eq!(gone.code, Some(7), "{gone:?}");
    assert!(
        gone.err.contains("cannot be reached: Connection refused (os error 111); check --server"),
        "{gone:?}"
    );
    let gone = Person::of("backend", address).runs(&["require", "w1", "delete_workspace"]).await;
    assert_eq!(gone.code, Some(7), "{gone:?}");
    assert!(gone.err.contains("retry with --idempotency-key "), "{gone:?}");
}

#[tokio::test]
async fn a_script_continues_only_with_an_approval() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let backend = Person::of("backend", server.address);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), r#"{"force": true}"#).unwrap();
    let context = format!("@{}", file.path().display());
    let ask = ["require", "w1", "delete_workspace", "--context", &context, "--reason", "why not"];
    let held = backend.runs(&ask).await;
    assert_eq!(held.code, Some(3), "{held:?}");
    let listed = alice.listed().await;
    let approval = &listed[0];
    assert!(held.out.starts_with(&format!("held: {}  ", approval.id)), "{held:?}");
    alice.approve(&approval.id).await;

    let key = [&ask[..], &["--idempotency-key", "one"]].concat();
    let other = backend.runs(&["require", "w1", "delete_workspace"]).await;
    assert_eq!(other.code, Some(3), "another context: {other:?}");
    for words in ["execute it now, once", "allowed before"] {
        let through = backend.runs(&key).await;
        assert_eq!(through.code, Some(0), "{through:?}");
        assert!(through.out.contains(words), "{through:?}");
    }
    assert_eq!(backend.runs(&ask).await.code, Some(3), "once");
}

#[tokio::test]
async fn requester_can_use_the_id_that_it_was_given() {
    let Fixture { server, alice, .. } = Fixture::new().await;
    let backend = Person::of("backend", server.address);
    let id = |text: &str| text.split(' ').nth(1).unwrap().to_owned();
    let require = ["require", "w1", "delete_workspace"];

    let held = id(&backend.runs(&require).await.out);
    let withdrawn = backend.runs(&["withdraw", &held, "--reason", "a mistake"]).await;
    assert_eq!(withdrawn.code, Some(0), "{withdrawn:?}");

    alice.approve(&id(&backend.runs(&require).await.out)).await;
    let allowed = id(&backend.runs(&require).await.out);
    let report = ["report-result", &allowed, "--result", "succeeded", "--reason", "checked"];
    let reported = backend.runs(&report).await;
    assert_eq!(reported.code, Some(0), "{reported:?}");

    let job = async || {
        let mut command = backend.command(&["run", "w1", "delete_workspace"]);
        command.args(["--", "true"]);
        id(&run(command).await.err)
    };
    let held = job().await;
    alice.approve(&held).await;
    assert_eq!(job().await, held);

    alice.deny(&id(&backend.runs(&require).await.out)).await;
    let denied = backend.runs(&require).await;
    assert!(denied.out.contains("; you can ask again from "), "{denied:?}");
}

#[tokio::test]
async fn a_token_is_required_and_is_never_an_argument_or_printed() {
    let Fixture { server, .. } = Fixture::new().await;
    let address = server.address.to_string();

    let with = |variables: &[(&str, &str)], arguments: &[&str]| {
        let mut command = bare(arguments);
        command.env("APPROVAL_AUTHORITY_SERVER", &address);
        let variables =
            variables.iter().map(|(name, value)| (format!("APPROVAL_AUTHORITY_{name}"), value));
        command.envs(variables);
        run(command)
    };

    let token = ("TOKEN", "alice-token-for-tests");
    let none = with(&[], &["pending"]).await;
    assert_eq!(none.code, Some(4), "{none:?}");
    assert!(none.err.contains("--token-file"), "{none:?}");

    // The commands ignore the server's configuration.
    let of_the_server = ("DATABASE__URL", "postgres://nowhere");
    for arguments in [&["pending"][..], &["pending", "--output", "json"], &["show", "ffffffff"]] {
        let ran = with(&[token, of_the_server], arguments).await;
        assert_ne!(ran.code, Some(4), "{ran:?}");
        assert!(!ran.out.contains(token.1) && !ran.err.contains(token.1), "{ran:?}");
    }

    let acme = with(&[token, ("NAMESPACE", "acme")], &["pending"]).await;
    assert_eq!(acme.code, Some(0), "{acme:?}");

    let wrong = with(&[("TOKEN", "nobody-knows-this-token")], &["pending"]).await;
    assert_eq!(wrong.code, Some(4), "{wrong:?}");
    assert!(!wrong.err.contains("nobody-knows"), "{wrong:?}");

    for broken in ["/nowhere", "/dev/null"] {
        let ran = with(&[token, ("TOKEN_FILE", broken)], &["pending"]).await;
        assert_eq!(ran.code, Some(4), "{ran:?}");
        assert!(ran.err.contains(broken), "{ran:?}");
    }

    let alice = Token::of("alice");
    let file = alice.path().display().to_string();
    let ran =
        with(&[("TOKEN", "nobody-knows-this-token")], &["pending", "--token-file", &file]).await;
    assert_eq!(ran.code, Some(0), "a file goes before the variable: {ran:?}");
}

#[tokio::test]
async fn a_token_file_that_others_can_read_or_change_is_reported() {
    let Fixture { server, .. } = Fixture::new().await;
    let alice = Person::of("alice", server.address);
    for (mode, is_reported) in [(0o600, false), (0o640, false), (0o644, true), (0o602, true)] {
        std::fs::set_permissions(alice.token.path(), PermissionsExt::from_mode(mode)).unwrap();
        let ran = alice.runs(&["pending"]).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert_eq!(ran.err.contains("chmod 600 "), is_reported, "{mode:o}: {ran:?}");
    }
}

#[tokio::test]
async fn repeating_a_decision_succeeds_unless_it_has_been_undone() {
    let Fixture { server, .. } = Fixture::new().await;
    let one = pending(&server, "w1").await;
    let two = pending(&server, "w2").await;
    let alice = Person::of("alice", server.address);
    let approve = ["approve", &one.id, "--request-hash", &one.request_hash];
    for _ in 0..2 {
        assert_eq!(alice.runs(&approve).await.code, Some(0));
    }
    // As when the answer to the first is lost, and the command asks again.
    for message in ["revoked: ", "revoked already: "] {
        let revoked = alice.runs(&["revoke", &one.id, "--reason", "x"]).await;
        assert_eq!(revoked.code, Some(0), "{revoked:?}");
        assert!(revoked.out.starts_with(message), "{revoked:?}");
    }
    let approved = alice.runs(&approve).await;
    assert_eq!(approved.code, Some(6), "{approved:?}");
    assert!(approved.err.contains("it is now revoked"), "{approved:?}");

    let backend = Person::of("backend", server.address);
    let backend_2 = Person::of("backend-2", server.address);
    let others = backend_2.runs(&["withdraw", &two.id]).await;
    assert_eq!(others.code, Some(1), "it is not there for those that did not ask: {others:?}");
    let unasked = alice.runs(&["withdraw", &two.id]).await;
    assert_eq!(unasked.code, Some(5), "{unasked:?}");
    assert!(unasked.err.contains("only the requester can withdraw it"), "{unasked:?}");
    for message in ["withdrawn: ", "withdrawn already: "] {
        let withdrawn = backend.runs(&["withdraw", &two.id]).await;
        assert_eq!(withdrawn.code, Some(0), "{withdrawn:?}");
        assert!(withdrawn.out.starts_with(message), "{withdrawn:?}");
    }
    let other = backend.runs(&["withdraw", &one.id]).await;
    assert_eq!(other.code, Some(6), "{other:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_exit_code_reports_the_outcome_even_if_the_output_fails() {
    let Fixture { server, .. } = Fixture::new().await;
    let full = || std::fs::File::options().write(true).open("/dev/full").expect("Linux has it");
    let mut unreachable = bare(&["pending", "--server", "127.0.0.1:1"]);
    unreachable.env("APPROVAL_AUTHORITY_TOKEN", "a-token").stderr(full());
    let code = unreachable.status().await.unwrap().code();
    assert_eq!(code, Some(7));

    let backend = Person::of("backend", server.address);
    let mut ungated = backend.command(&["require", "w1", "list_secrets"]);
    let child = ungated.stdout(full()).stderr(Stdio::piped()).spawn().unwrap();
    let ran = child.wait_with_output().await.unwrap();
    assert_eq!(ran.status.code(), Some(1));
    let message = String::from_utf8_lossy(&ran.stderr).into_owned();
    assert!(message.contains("retry with --idempotency-key "), "{message}");
}

/// Simulates a mount that has disappeared.
#[tokio::test]
#[ignore = "slow"]
async fn a_command_ends_if_its_token_file_hangs() {
    let Fixture { server, .. } = Fixture::new().await;
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("token");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status().unwrap();
    assert!(made.success());
    let writer = pipe.clone();
    let writing = std::thread::spawn(move || std::fs::write(writer, "alice-token-for-tests"));
    let mut command = bare(&["status", "--token-file", &pipe.display().to_string()]);
    command.arg("--server").arg(server.address.to_string());
    let ran = tokio::time::timeout(Duration::from_secs(30), run(command)).await;
    let ran = ran.unwrap();
    assert_eq!(ran.code, Some(7), "{ran:?}");
    writing.join().unwrap().unwrap();
}

#[tokio::test]
async fn a_repeated_response_is_reported_only_with_a_given_key() {
    let fake = Fake::new(|asked| {
        Ok(RequireApprovalResponse { replayed: true, ..approved_response(asked) })
    });
    let fake = fake.await;
    let backend = Person::of("backend", fake.address);
    let ask = ["require", "w1", "delete_workspace"];
    for (key, words) in
        [(&[][..], "execute it now, once"), (&["--idempotency-key", "k"], "allowed before")]
    {
        let ran = backend.runs(&[&ask[..], key].concat()).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert!(ran.out.contains(words), "{ran:?}");
    }
}
