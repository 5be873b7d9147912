//! `CheckToolCall` and Envoy's `Check` decide alike. Two servers get the same random steps, one
//! through each call.

use std::collections::BTreeSet;

use approval_api::proto::v1alpha::{CheckToolCallRequest, ToolCallOutcome};
use approval_client::proto::{self, ApprovalState, Decision, ListApprovalsRequest};
use approval_service::proto::envoy::{
    self, AttributeContext, CheckRequest, HeaderValueOption, check_response::HttpResponse,
};
use fastrand::Rng;
use serde_json::{Value, json};
use test_support::{harness::Caller, poll::until_some, server::policy_text};

use super::{GatedTools, call};

const TOOLS: &str = r#"
[actions.refund]
fields = { amount = "number" }
[[actions.refund.cases]]
when = "context.amount == 1"
allow = true
[[actions.refund.cases]]
when = "context.amount > 0 && context.amount <= 20"
allow = true
budget = { name = "small refunds", max_calls = 6, window = "24h" }

[backends.files.mcp]
path = "/mcp"

[[backends.files.tools]]
tool = "refund"
action = "refund"
workspace_id = "shop"
context = { amount = "arguments:/amount" }

[[backends.files.tools]]
tool = "read"
allow = true
"#;

const STEPS: usize = 250;

/// Approvals have their index in [`Side::approvals`], because their ids differ between the servers.
#[derive(Clone, Debug)]
enum Step {
    Check {
        message: String,
        user: &'static str,
        consume: bool,
        named: Option<usize>,
        id: usize,
    },
    Decide(usize, Decision),
    Report(usize),
    /// Stops this user, or everybody if it is empty.
    Stop(&'static str),
    Resume,
}

/// The outcome, the approval, and the text for the model without its numbers.
type Answer = (ToolCallOutcome, Option<usize>, String);

struct Side {
    tools: GatedTools,
    wrapper: Caller,
    is_typed: bool,
    approvals: Vec<String>,
    stop: Option<String>,
}

impl Side {
    async fn new(is_typed: bool) -> Self {
        let tools = GatedTools::with_policy(&(policy_text() + TOOLS)).await;
        let wrapper = tools.server.caller("backend").await;
        Self { tools, wrapper, is_typed, approvals: Vec::new(), stop: None }
    }

    /// Commands on closed approvals fail on both sides, which the final events confirm.
    async fn apply(&mut self, step: Step) -> Option<Answer> {
        let alice = &self.tools.alice;
        match step {
            Step::Check { message, user, consume, named, id } => {
                let request = CheckToolCallRequest {
                    backend: "files".to_owned(),
                    message,
                    on_behalf_of: user.to_owned(),
                    consume,
                    approval_id: named.map(|at| self.approvals[at].clone()).unwrap_or_default(),
                    request_id: id.to_string(),
                    ..Default::default()
                };
                return Some(self.check(request).await);
            }
            Step::Decide(at, decision) => drop(alice.decide(&self.approvals[at], decision).await),
            Step::Report(at) => {
                let approval_id = self.approvals[at].clone();
                let result = proto::OperationResult::Succeeded;
                drop(self.wrapper.report(&approval_id, result, "").await);
            }
            Step::Stop(user) => {
                self.stop = Some(alice.stop("", user).await.unwrap());
                let states = vec![ApprovalState::Pending.into(), ApprovalState::Approved.into()];
                let open = ListApprovalsRequest { states, page_size: 500, ..Default::default() };
                until_some("the stop has closed the user's approvals", async || {
                    let open = alice.list(open.clone()).await.unwrap().approvals;
                    (!open.iter().any(|one| one.on_behalf_of.contains(user))).then_some(())
                })
                .await;
            }
            Step::Resume => alice.resume(&self.stop.take()?).await.unwrap(),
        }
        None
    }

    async fn check(&mut self, request: CheckToolCallRequest) -> Answer {
        let is_call = request.message.contains("tools/call");
        let (outcome, id, text) = if self.is_typed {
            let response = self.wrapper.tool_calls.check_tool_call(request).await;
            let response = response.unwrap().into_inner();
            (response.outcome(), response.approval_id, response.explanation)
        } else {
            let response = self.wrapper.authorization.check(as_envoy(request)).await;
            read(response.unwrap().into_inner().http_response.unwrap())
        };
        if !id.is_empty() && !self.approvals.contains(&id) {
            self.approvals.push(id.clone());
        }
        // Other messages get no tool result.
        let text = if is_call { text.replace(&id, "") } else { String::new() };
        // The two sides have different stop ids and times.
        let text = text.split(" (stop ").next().unwrap().replace(|c: char| c.is_ascii_digit(), "");
        (outcome, self.approvals.iter().position(|known| *known == id), text)
    }

    async fn events(&self) -> Vec<String> {
        let all = "SELECT type::text FROM approval_authority.events ORDER BY revision";
        let rows = self.tools.database.connect().await.query(all, &[]).await.unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }
}

fn as_envoy(request: CheckToolCallRequest) -> CheckRequest {
    let headers = [
        ("content-type", "application/json".to_owned()),
        ("content-length", request.message.len().to_string()),
    ];
    let http = envoy::HttpRequest {
        method: "POST".to_owned(),
        path: "/mcp".to_owned(),
        headers: headers
            .map(|(key, value)| envoy::Header { key: key.into(), value: value.into() })
            .into(),
        raw_body: request.message.into(),
        ..Default::default()
    };
    let extensions = [
        ("backend", request.backend),
        ("user", request.on_behalf_of),
        ("consume", request.consume.to_string()),
        ("approval_id", request.approval_id),
        ("request_id", request.request_id),
    ];
    let extensions = extensions.into_iter().filter(|(_, value)| !value.is_empty());
    let attributes = AttributeContext {
        request: Some(envoy::Request { http: Some(http) }),
        context_extensions: extensions.map(|(key, value)| (key.to_owned(), value)).collect(),
        ..Default::default()
    };
    CheckRequest { attributes: Some(attributes) }
}

fn read(response: HttpResponse) -> (ToolCallOutcome, String, String) {
    let header = |headers: &[HeaderValueOption], name: &str| {
        let mut headers = headers.iter().filter_map(|option| option.header.clone());
        headers.find(|header| header.key == name).map(|header| header.value).unwrap_or_default()
    };
    let denied = match response {
        HttpResponse::OkResponse(ok) => {
            return (ToolCallOutcome::Allowed, header(&ok.headers, "x-approval-id"), String::new());
        }
        HttpResponse::DeniedResponse(denied) => denied,
    };
    let outcome = match &*header(&denied.headers, "x-approval-status") {
        "pending_approval" => ToolCallOutcome::Pending,
        "ready" => ToolCallOutcome::Ready,
        "denied" => ToolCallOutcome::Denied,
        _ => ToolCallOutcome::Refused,
    };
    let body: Value = serde_json::from_str(&denied.body).unwrap();
    let text = body["result"]["content"][0]["text"].as_str().unwrap_or_default();
    (outcome, header(&denied.headers, "x-approval-id"), text.to_owned())
}

fn message(rng: &mut Rng) -> String {
    let refund = |arguments| call(1, "refund", arguments).to_string();
    match rng.u64(0..16) {
        0 => call(1, "read", json!({})).to_string(),
        1 => call(1, "unlisted", json!({})).to_string(),
        2 => json!({ "jsonrpc": "2.0", "id": 1, "result": { "action": "accept" } }).to_string(),
        3 => "[]".to_owned(),
        4 => refund(json!({ "amount": 1 })),
        5 => refund(json!({ "amount": 5, "unnamed": true })),
        6 => refund(json!({ "amount": "many" })),
        7..10 => refund(json!({ "amount": rng.u64(5..8) })),
        _ => refund(json!({ "amount": rng.u64(100..130) })),
    }
}

/// `checks`: the earlier checks, each with the approval of its answer.
fn step(rng: &mut Rng, checks: &[(Step, Option<usize>)], is_stopped: bool) -> Step {
    let recent = rng.choice(&checks[checks.len().saturating_sub(4)..]).cloned();
    let id = checks.len();
    let consume = rng.u8(..4) != 0;
    match (rng.u64(0..30), recent) {
        (0..8, _) if is_stopped => Step::Resume,
        (0, _) => Step::Stop(if rng.bool() { "sam" } else { "" }),
        (1..8, Some((_, Some(at)))) => Step::Decide(at, Decision::Approve),
        (8, Some((_, Some(at)))) => Step::Decide(at, Decision::Deny),
        (9..11, Some((_, Some(at)))) => Step::Report(at),
        // Its response was lost, so it has the same request id.
        (11..17, Some((check, _))) => check,
        (17..26, Some((Step::Check { message, user, .. }, approval))) => {
            Step::Check { message, user, consume, named: approval.filter(|_| rng.bool()), id }
        }
        _ => {
            let user = if rng.u8(..3) == 0 { "kim" } else { "sam" };
            Step::Check { message: message(rng), user, consume, named: None, id }
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn typed_call_and_envoy_check_agree_on_random_steps() {
    let mut outcomes = BTreeSet::new();
    let mut events = BTreeSet::<String>::new();
    let wanted = ["CONSUMED", "BUDGET_USED", "DENIED", "STOPPED", "RESULT_REPORTED"];

    for seed in 1..=20 {
        let (mut typed, mut envoy) = tokio::join!(Side::new(true), Side::new(false));
        let mut rng = Rng::with_seed(seed);
        let mut checks = Vec::new();

        for number in 0..STEPS {
            let step = step(&mut rng, &checks, typed.stop.is_some());
            let (one, other) = tokio::join!(typed.apply(step.clone()), envoy.apply(step.clone()));
            assert_eq!(one, other, "seed {seed}, step {number}: {step:?}");
            if let Some((outcome, approval, _)) = one {
                outcomes.insert(outcome);
                checks.push((step, approval));
            }
        }

        assert_eq!(typed.events().await, envoy.events().await, "seed {seed}");
        events.extend(typed.events().await);
        if seed >= 2 && outcomes.len() == 5 && wanted.iter().all(|event| events.contains(*event)) {
            return;
        }
    }

    panic!("some outcomes or events were never reached: {outcomes:?} {events:?}");
}
