//! A failover cancels or loses the open requests. Callers that were waiting for one ask again.

use approval_api::ask_again::NOTICE;
use approval_client::proto::{Approval, ApprovalState, CancellationCause};
use test_support::{
    hook::{actions, hook, tool_call},
    port::unused_address,
    program::{Person, Terminal},
    server::{ServerBuilder, policy_text},
};

use super::*;

/// The runbook's planned switchover. Returns the old primary and the new one.
async fn switch_over(pair: Pair, name: &Relay) -> (Cluster, Cluster) {
    pair.until_replicated().await;
    let (old, new) = pair.promote().await;
    name.redirect(&database_of(&new).url);
    super::switchover::make_read_only(&database_of(&old)).await;
    (old, new)
}

/// Waits for a pending request in the workspace, other than those in `earlier`.
async fn until_requested(approver: &Caller, workspace: &str, earlier: &[Approval]) -> Approval {
    until_some(&format!("{workspace} has a new request"), async || {
        let listed = approver.list(Default::default()).await.ok()?.approvals;
        listed.into_iter().find(|one| {
            one.workspace_id == workspace
                && one.state() == ApprovalState::Pending
                && earlier.iter().all(|old| old.id != one.id)
        })
    })
    .await
}

async fn waiting_command(person: &Person, line: &str) -> Terminal {
    let mut command = person.command(&line.split(' ').collect::<Vec<_>>());
    command.kill_on_drop(true);
    let mut terminal = Terminal::start(command);
    terminal.shows("waiting: ").await;
    terminal
}

#[tokio::test]
async fn commands_ask_again_after_a_switchover_unless_they_were_given_a_key() {
    let pair = Pair::start_asynchronous().await;
    let name = name_of(&pair).await;
    let server = ServerBuilder::new(&name.url).start().await;
    let alice = server.caller("alice").await;
    let backend = Person::of("backend", server.address);
    let run = backend.starts_pipeline("w1").await;
    let require = waiting_command(&backend, "require --wait 10m w2 delete_workspace").await;
    let with_key = "require --wait 10m --idempotency-key k1 w3 delete_workspace";
    let with_key = waiting_command(&backend, with_key).await;
    let before = alice.listed().await;

    let _clusters = switch_over(pair, &name).await;

    for (workspace, command, runs) in [("w1", run, 1), ("w2", require, 0)] {
        alice.approve(&until_requested(&alice, workspace, &before).await.id).await;
        let (code, screen) = command.ends().await;
        assert!(code == Some(0) && screen.contains(NOTICE), "{code:?}: {screen}");
        assert_eq!(screen.lines().filter(|line| line.trim() == "ran").count(), runs);
    }
    let (code, screen) = with_key.ends().await;
    assert!(code == Some(6) && screen.contains("may have executed"), "{code:?}: {screen}");

    assert_eq!(alice.listed().await.len(), before.len() + 2);
    for old in before {
        let cause = alice.get(&old.id).await.unwrap().cancellation.unwrap().cause();
        assert_eq!(cause, CancellationCause::Restore);
    }
}

#[tokio::test]
async fn command_asks_again_if_the_standby_never_got_its_request() {
    let pair = Pair::start_asynchronous().await;
    pair.until_replicated().await;
    let (old, new) = pair.promote().await;
    let address = unused_address();
    let listen = address.to_string();
    let serve = |cluster: &Cluster| {
        let variables = [("APPROVAL_AUTHORITY_SERVER__LISTEN", listen.as_str())];
        ServerBuilder::new(&database_of(cluster).url).variables(&variables).spawn()
    };
    let mut crashing = serve(&old).await;
    let backend = Person::of("backend", address);
    let require = waiting_command(&backend, "require --wait 10m w1 delete_workspace").await;

    crashing.child.kill().await.unwrap();
    let server = serve(&new).await;

    let alice = server.caller("alice").await;
    alice.approve(&until_requested(&alice, "w1", &[]).await.id).await;
    let (code, screen) = require.ends().await;
    assert!(code == Some(0) && screen.contains(NOTICE), "{code:?}: {screen}");
    assert_eq!(alice.listed().await.len(), 1);
}

#[tokio::test]
async fn hook_asks_again_after_a_switchover_and_wake_tells_the_agent_to() {
    let pair = Pair::start_asynchronous().await;
    let name = name_of(&pair).await;
    let policy = format!("{}\n{}", policy_text(), actions());
    let server = ServerBuilder::new(&name.url).policy(&policy).start().await;
    let alice = server.caller("alice").await;
    let agent = Person::of("backend", server.address);
    let state = tempfile::tempdir().unwrap();
    let run_hook = async |arguments: &str, event: &str| {
        let mut command = agent.command(&arguments.split(' ').collect::<Vec<_>>());
        command.env("XDG_STATE_HOME", state.path()).kill_on_drop(true);
        hook(command, event).await
    };
    let mut call = tool_call("Bash", serde_json::json!({ "command": "echo hello" }));
    call["session_id"] = "s1".into();
    let call = call.to_string();
    run_hook("hook --all --workspace held --wait 0s", &call).await;

    let switch_and_approve = async {
        let first = until_requested(&alice, "waiting", &[]).await;
        let clusters = switch_over(pair, &name).await;
        alice.approve(&until_requested(&alice, "waiting", &[first]).await.id).await;
        clusters
    };
    let (allowed, woken, _clusters) = tokio::join!(
        run_hook("hook --all --workspace waiting --wait 10m", &call),
        run_hook("hook wake claude", r#"{"session_id": "s1"}"#),
        switch_and_approve
    );

    assert!(allowed.code == Some(0) && allowed.err.contains(NOTICE), "{allowed:?}");
    assert!(woken.code == Some(2) && woken.err.contains("Repeat the call if"), "{woken:?}");
    assert!(woken.err.contains("for held"), "{woken:?}");
}
