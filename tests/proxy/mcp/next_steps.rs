//! The next step that a model reads at each moment, through the hook, the wrapper and the proxy.

use std::net::SocketAddr;

use approval_api::next_step::NextStep;
use serde_json::{Value, json};
use test_support::{
    documents::read,
    edit::{Edit, inline},
    fixture::Fixture,
    hook,
    http_backend::Backend,
    program::Person,
    reverse_proxy::ReverseProxy,
    server::policy_text,
};

use super::{Peer, call, text, wrapper};

const TOOLS: &str = r#"
[[actions.run_command.refuse]]
when = "context.command.contains('forbidden')"
reason = "use the pipeline"

[backends.files.mcp]
path = "/mcp"

[[backends.files.tools]]
tool = "forbidden"
refuse = "use the pipeline"

[[backends.files.tools]]
tool = "*"
action = "secret_write"
workspace_id = "arguments:/workspace"
"#;

const END_TURN: &str =
    "not repeat it now or work around it; continue with other work, or end your turn.";
const WAIT: &str = "not repeat the call now or work around it; a later, unchanged repeat joins \
    the same request, and runs once that is approved. Give the user this";
const IF_DONE: &str =
    "\"Dump it first\". If you have not done that yet, do it or change the call. If you have, do";
const UNLESS_ASKED: &str = "Do not repeat it unless the user asks you to. Do not work around it.";
const NEVER: &str = "pipeline. Nobody can approve it, so do not repeat it or work around it.";
const TELL_USER: &str = "Tell the user. Do not work around it.";

/// A model would follow this advice.
const OPERATOR_ADVICE: [&str; 5] =
    ["--server", "--namespace", "approvalctl approve", "approvalctl stops", "seconds"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Entrance {
    Hook,
    Wrapper,
    Proxy,
}

const ENTRANCES: [Entrance; 3] = [Entrance::Hook, Entrance::Wrapper, Entrance::Proxy];

/// An agent whose token can request only in the workspace `team`.
struct Agent {
    authority: SocketAddr,
    person: Person,
    proxy: ReverseProxy,
    backend: Backend,
}

impl Agent {
    async fn start(authority: SocketAddr) -> Self {
        let backend = Backend::start(None).await;
        let to = format!("http://{}", backend.address);
        let arguments = ["--backend", "files", "--to", &to, "--user", "sam"];
        let proxy = ReverseProxy::with(authority, &arguments).await;
        Self { authority, person: Person::of("backend", authority), proxy, backend }
    }

    /// Makes a call that must not run, and returns what the model reads.
    async fn refusal(&self, entrance: Entrance, workspace: &str, name: &str) -> String {
        let arguments = json!({ "workspace": workspace, "through": format!("{entrance:?}") });
        let tool_call = call(1, name, arguments);
        let message = match entrance {
            Entrance::Hook => {
                let command = self.person.command(&["hook", "--workspace", workspace, "--wait=0s"]);
                let ran = hook::hook(command, &hook::call(&format!("dropdb {name}"), "t1")).await;
                assert_eq!(ran.code, Some(2), "{ran:?}");
                ran.err.trim_end().to_owned()
            }
            Entrance::Wrapper => {
                let authority = self.authority.to_string();
                let command = wrapper(&authority, &self.person.token, &["--wait=0s"], &["cat"]);
                tool_error(&Peer::start(command).exchange(tool_call).await)
            }
            Entrance::Proxy => {
                let headers = [("content-type", "application/json")];
                let answer = self.proxy.send("POST /mcp", &headers, &tool_call.to_string()).await;
                assert_eq!(answer.status, 200, "{answer:?}");
                assert_eq!(self.backend.count(), 0);
                tool_error(&answer.json())
            }
        };

        assert!(!OPERATOR_ADVICE.iter().any(|advice| message.contains(advice)), "{message}");
        message
    }
}

fn tool_error(response: &Value) -> String {
    assert_eq!(response["id"], 1);
    assert_eq!(response["result"]["isError"], true);
    text(response).to_owned()
}

fn policy() -> String {
    let policy = policy_text().set("bindings.0.workspaces", inline("['team']"));
    format!("{policy}\n{}{TOOLS}", hook::actions())
}

#[tokio::test]
async fn each_moment_has_one_next_step_through_every_entrance() {
    let Fixture { server, alice, .. } =
        Fixture::start_with(|server| server.policy(&policy()).inbox()).await;
    let agent = Agent::start(server.address).await;

    // The moment, and what the hook and MCP say. A stop comes last, because it stays.
    for (moment, hook_step, mcp_step) in [
        ("pending", format!("Held. Do {END_TURN}"), format!("Do {WAIT} link: http")),
        ("question", format!("{IF_DONE} {END_TURN}"), format!("{IF_DONE} {WAIT} link: http")),
        ("denied", UNLESS_ASKED.to_owned(), UNLESS_ASKED.to_owned()),
        ("forbidden", NEVER.to_owned(), NEVER.to_owned()),
        ("role", TELL_USER.to_owned(), TELL_USER.to_owned()),
        ("stopped", TELL_USER.to_owned(), TELL_USER.to_owned()),
    ] {
        if moment == "stopped" {
            alice.stop("", "").await.unwrap();
        }

        for entrance in ENTRANCES {
            let workspace = if moment == "role" { "other" } else { "team" };
            if matches!(moment, "question" | "denied") {
                agent.refusal(entrance, workspace, moment).await;
                let id = alice.newest().await.id;
                match moment {
                    "question" => alice.ask_for_change(&id, "Dump it first").await,
                    _ => alice.deny(&id).await,
                };
            }

            let message = agent.refusal(entrance, workspace, moment).await;

            let step = if entrance == Entrance::Hook { &hook_step } else { &mcp_step };
            assert!(message.contains(step), "{moment}, {entrance:?}: {message}");
            if matches!(moment, "pending" | "question") {
                let link_end = format!("/approvals/{}", alice.newest().await.id);
                assert!(message.lines().next().unwrap().ends_with(&link_end), "{message}");
            }
            if moment == "role" {
                for detail in ["needs the role requester", "can request in team"] {
                    assert_eq!(message.contains(detail), entrance != Entrance::Proxy, "{message}");
                }
            }
        }
    }
}

#[tokio::test]
async fn without_a_page_the_model_gets_the_id_and_no_command() {
    let Fixture { server, alice, .. } = Fixture::with_policy(&policy()).await;
    let agent = Agent::start(server.address).await;

    for entrance in [Entrance::Wrapper, Entrance::Proxy] {
        let message = agent.refusal(entrance, "team", "write").await;

        let id = alice.newest().await.id;
        assert!(message.ends_with(&format!("Do {WAIT} id: {id}")), "{message}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn in_an_outage_the_model_tells_the_user_and_programs_still_get_503() {
    let Fixture { mut server, .. } = Fixture::spawn_with(|server| server.policy(&policy())).await;
    let agent = Agent::start(server.address).await;
    server.child.kill().await.unwrap();

    let messages: [String; 3] = tokio::join!(
        agent.refusal(Entrance::Hook, "team", "write"),
        agent.refusal(Entrance::Wrapper, "team", "write"),
        agent.refusal(Entrance::Proxy, "team", "write"),
    )
    .into();

    for message in messages {
        assert!(message.contains("cannot be reached") && message.ends_with(TELL_USER), "{message}");
    }
    let listing = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/list" }).to_string();
    assert_eq!(agent.proxy.send("POST /mcp", &[], &listing).await.outcome(), "503 unavailable");
}

#[test]
fn python_and_typescript_have_the_same_steps_for_a_denial_and_a_stop() {
    let conformance: Value = serde_json::from_str(&read("clients/conformance/gate.json")).unwrap();
    let cases = conformance["cases"].as_array().unwrap();

    for (name, step) in [
        ("another user was denied the same", NextStep::RepeatOnlyIfAsked),
        ("the denial allows a retry", NextStep::AddressReason),
        ("STOPPED", NextStep::TellUser),
    ] {
        let case = cases.iter().find(|case| case["name"] == name).unwrap();
        assert!(case["model_message"].as_str().unwrap().ends_with(&step.to_string()), "{case}");
    }
}
