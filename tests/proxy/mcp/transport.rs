//! The lines between client and server, and the server's process.

use approval_api::proto::v1alpha::{
    CheckToolCallRequest,
    ToolCallOutcome::{Allowed, Pending, Ready, Refused},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use test_support::{
    edit::Edit,
    poll::until_some,
    program::{Token, bare, run},
};

use super::{GatedTools, Peer, call, text, wrapper};

/// Nothing listens here. Only tool calls need the authority.
const NO_AUTHORITY: &str = "127.0.0.1:1";

#[tokio::test]
async fn only_complete_single_messages_are_forwarded_byte_for_byte() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&[]);
    let unusual = r#" {"params": {"name":"\u0077rite", "arguments":{"n":1.50}}, "id":1.0,"method":"tools\/call","jsonrpc":"2.0"} "#;
    client.send(format!("{unusual}\r")).await;
    tools.alice.approve(&tools.pending("1.50").await.id).await;
    assert_eq!(client.line().await, format!("{unusual}\r\n"));

    let read = call(2, "read_file", json!({})).to_string();
    for (line, id) in [
        (format!("{read}{read}"), Value::Null),
        (format!("[{read}]"), Value::Null),
        (read.replace(',', ",\r"), json!(2)),
        (read.must_replace("{}", r#"{"a":1,"a":2}"#), json!(2)),
        (read.must_replace(r#""id":2,"#, ""), Value::Null),
        // The id of the approved call, which has no response yet.
        (read.must_replace(r#""id":2"#, r#""id":1"#), Value::Null),
        (read[..20].to_owned(), Value::Null),
    ] {
        let refusal = client.exchange(&line).await;
        assert_eq!(refusal["error"]["code"], json!(-32600), "{line}");
        assert_eq!(&refusal["id"], &id, "{line}");
    }
    // More than `proxy.max_body_bytes`, which does not apply.
    let large = |id, kib: usize| call(id, "read_file", json!({ "a": "x".repeat(kib * 1024) }));
    client.passes(&large(3, 499)).await;
    assert!(text(&client.exchange(large(4, 500)).await).contains("shorter than 500 KiB"));
}

#[tokio::test]
async fn server_gets_the_environment_without_our_credential() {
    let script = r#"echo "$OTHER ${APPROVAL_AUTHORITY_TOKEN-no} ${APPROVAL_AUTHORITY_TOKEN_FILE-no}"; echo log >&2"#;
    let mut command =
        bare(&["mcp", "--backend", "files", "--user", "sam", "--", "sh", "-c", script]);
    let token = Token::of("backend");
    command.env("OTHER", "kept").env("APPROVAL_AUTHORITY_TOKEN", "secret");
    command.env("APPROVAL_AUTHORITY_TOKEN_FILE", token.path());
    let done = run(command).await;
    assert_eq!(done.code, Some(0));
    assert_eq!(done.out, "kept no no\n");
    assert_eq!(done.err, "log\n");
}

#[tokio::test]
async fn wrapper_does_not_start_without_a_user() {
    let done = run(bare(&["mcp", "--backend", "files", "--", "echo", "started"])).await;
    assert!(done.code == Some(2) && done.err.contains("--user is required"), "{done:?}");
    assert_eq!(done.out, "");
}

#[tokio::test]
async fn wrapper_never_uses_the_login_of_a_person() {
    let command = bare(&["mcp", "--backend", "files", "--user", "sam", "--", "echo", "started"]);
    let done = run(command).await;
    assert!(done.code == Some(2) && done.err.contains("--token-file is required"), "{done:?}");
    assert_eq!(done.out, "");
}

#[tokio::test]
#[ignore = "slow"]
async fn calls_beyond_the_backlog_are_refused_until_others_end() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&["--wait", "1h"]);
    // Large arguments would keep an unoptimised server busy for longer than the call's timeout.
    let padding = " ".repeat(490 * 1024);
    let small = |id, tool| call(id, tool, json!({ "path": format!("{id}.txt") }));
    let large = |id, tool| format!("{}{padding}", small(id, tool));
    for id in 1..=4 {
        client.send(large(id, "write_file")).await;
    }
    assert!(text(&client.exchange(large(5, "write_file")).await).contains("too many calls"));
    client.passes(&json!({ "jsonrpc": "2.0", "id": 6, "method": "ping" })).await;

    tools.alice.deny(&tools.pending("1.txt").await.id).await;
    assert_eq!(client.receive().await["id"], 1);
    for id in 7..=8 {
        assert_eq!(client.exchange(large(id, "read_file")).await, small(id, "read_file"));
    }
}

#[tokio::test]
async fn lines_for_a_server_that_does_not_read_are_limited() {
    let token = Token::of("backend");
    // It ends up to a second after the wrapper, which closes the pipe. With a redirection of only
    // the loop, the shell would keep a copy of the test's stderr open until then.
    let server = ["sh", "-c", "exec 2>/dev/null; while echo; do sleep 1; done"];
    let mut client = Peer::start(wrapper(NO_AUTHORITY, &token, &[], &server));

    let params = json!({ "a": "x".repeat(1536 * 1024) });
    for id in 1..=3 {
        client
            .send(json!({ "jsonrpc": "2.0", "id": id, "method": "ping", "params": params }))
            .await;
    }

    let refusal = until_some("a JSON line arrives", async || {
        serde_json::from_str::<Value>(&client.line().await).ok()
    });
    let refusal = refusal.await;
    assert!(refusal["id"] == 3 && refusal.to_string().contains("not reading"), "{refusal}");
}

#[tokio::test]
async fn documented_policy_allows_reads_and_shows_the_paths_of_a_padded_call() {
    let tools = GatedTools::new().await;
    let mut client = tools.around_cat(&["--wait", "0s"]);
    for (id, tool) in (1..).zip(["search_files", "directory_tree", "get_file_info"]) {
        client.passes(&call(id, tool, json!({ "path": "." }))).await;
    }
    let padded = json!({ "source": "a.txt", "destination": "b.txt", "a": "x".repeat(70_000) });
    assert!(text(&client.exchange(call(4, "move_file", padded)).await).contains("is pending"));
    assert_eq!(tools.pending("a.txt").await.id, tools.pending("b.txt").await.id);
}

#[tokio::test]
async fn wrapper_ends_with_its_server() {
    let token = Token::of("backend");
    let start = |server: &[&str]| Peer::start(wrapper(NO_AUTHORITY, &token, &[], server));
    assert_eq!(start(&["sh", "-c", "exit 3"]).exit_code().await, Some(3), "although stdin is open");

    let mut client = start(&["cat"]);
    client.passes(&json!({ "jsonrpc": "2.0", "id": 1, "method": "ping" })).await;
    let wrapper_id = Pid::from_raw(client.child.id().unwrap() as i32);
    kill(wrapper_id, Signal::SIGTERM).unwrap();
    assert_eq!(client.exit_code().await, Some(128 + 15), "the signal has ended `cat`");

    let missing = run(wrapper(NO_AUTHORITY, &token, &[], &["/nowhere/server"])).await;
    assert!(missing.code == Some(1) && missing.err.contains("cannot start"), "{missing:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn large_result_is_not_held_in_memory() {
    const RESULT_KIB: usize = 16 * 1024;
    // This server waits for any line, and then prints a result that consists of zeros.
    let script = format!(
        r#"echo ready; read go; printf '{{"id":1,"result":{{"content":"%0{}d"}}}}\n' 0; cat"#,
        RESULT_KIB * 1024
    );
    let token = Token::of("backend");
    let mut client = Peer::start(wrapper(NO_AUTHORITY, &token, &[], &["sh", "-c", &script]));
    let status = format!("/proc/{}/status", client.child.id().unwrap());

    let peak_kib = || -> usize {
        let status = std::fs::read_to_string(&status).unwrap();
        let peak = status.split("VmHWM:").nth(1).and_then(|rest| rest.split_whitespace().next());
        peak.and_then(|kib| kib.parse().ok()).unwrap()
    };

    client.line().await;
    let before = peak_kib();
    // This is the line that the server waits for.
    client.send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" })).await;

    assert!(client.line().await.len() > RESULT_KIB * 1024);
    assert!(peak_kib() < before + RESULT_KIB / 2, "{before} KiB, then {}", peak_kib());
}

#[tokio::test]
async fn check_with_the_same_request_id_can_be_retried_but_not_without_consuming() {
    let tools = GatedTools::new().await;
    let backend = tools.server.caller("backend").await;

    let check = async |approval_id: &str, request_id: &str, consume| {
        let request = CheckToolCallRequest {
            backend: "files".to_owned(),
            message: call(1, "write", json!({ "path": "a.txt" })).to_string(),
            on_behalf_of: "sam".to_owned(),
            consume,
            approval_id: approval_id.to_owned(),
            request_id: request_id.to_owned(),
            ..Default::default()
        };
        let response = backend.tool_calls.clone().check_tool_call(request).await;
        response.unwrap().into_inner().outcome()
    };

    assert_eq!(check("", "", true).await, Pending);
    let id = tools.alice.approve(&tools.pending("a.txt").await.id).await.id;
    assert_eq!(check("", "", false).await, Ready);

    for (request_id, consume, expected) in [
        ("r1", true, Allowed),
        ("r1", true, Allowed),
        ("r1", false, Refused),
        ("r2", true, Refused),
    ] {
        assert_eq!(check(&id, request_id, consume).await, expected, "{request_id} {consume}");
    }
    assert_eq!(tools.alice.listed().await.len(), 1);
}
