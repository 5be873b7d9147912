//! Reads the cases of `clients/conformance/`, and builds the server that they script.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::LazyLock,
    time::Duration,
};

use approval_api::digest::Context;
use approval_client::proto::{RequireApprovalRequest, WatchApprovalsRequest, context::context};
use approval_service::proto::DESCRIPTORS;
use prost::{Message, Name};
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use test_support::{
    documents::read,
    fake::{Fake, LOST, SILENCE, approved_response, error_page},
};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// `gate.json`: what a gate must do for each behaviour of the server.
#[derive(Deserialize)]
pub struct Gates {
    pub operation: Map<String, Value>,
    pub deadline: u64,
    pub cases: Vec<GateCase>,
}

#[derive(Clone, Deserialize)]
pub struct GateCase {
    pub name: String,
    #[serde(default)]
    pub operation: Map<String, Value>,
    #[serde(default = "default_endpoints")]
    pub endpoints: Vec<String>,
    server: Vec<Step>,
    pub gate: String,
    pub reason: Option<String>,
    pub retry_after: Option<u64>,
    pub deadline: Option<u64>,
    #[serde(default)]
    pub approval_id: String,
    #[serde(default = "default_attempts")]
    pub attempts: usize,
    #[serde(default)]
    pub own_key: bool,
    pub replayed: Option<Vec<bool>>,
    #[serde(default)]
    pub url: String,
    #[serde(default)]
    pub blocked_reason: String,
    pub message: Option<String>,
    pub requested_change: Option<String>,
    pub cancellation_cause: Option<String>,
}

/// `subscription.json`: what a subscriber must receive.
#[derive(Deserialize)]
pub struct Subscriptions {
    pub cases: Vec<SubscriptionCase>,
}

#[derive(Clone, Deserialize)]
pub struct SubscriptionCase {
    pub name: String,
    pub request: Value,
    server: Vec<Stream>,
    pub cursors: Vec<String>,
    pub snapshot_counts: Option<Vec<usize>>,
    pub ends: Option<String>,
}

#[derive(Clone, Deserialize)]
struct Stream {
    expects: Value,
    messages: Vec<Value>,
    then: Step,
}

/// What the server does with a call.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    /// The response that allows the operation, with these changes (RFC 7396).
    Response(Value),
    Error {
        code: String,
        #[serde(default)]
        reason: String,
        retry_after: Option<String>,
        message: Option<String>,
        #[serde(default)]
        metadata: HashMap<String, String>,
    },
    /// A load balancer answers with this HTTP status and a text.
    Page(u16),
    /// The same without a body.
    EmptyPage(u16),
    /// The call stays open.
    Silence,
    /// The connection breaks.
    Lost,
    /// The stream ends without an error.
    End,
}

fn default_endpoints() -> Vec<String> {
    vec!["server".to_owned()]
}

fn default_attempts() -> usize {
    1
}

pub fn cases<T: DeserializeOwned>(file: &str) -> T {
    let text = read(&format!("clients/conformance/{file}"));
    serde_json::from_str(&text).unwrap_or_else(|why| panic!("{file}: {why}"))
}

/// A server for the cases of both files. A request names its case in `workspace_id`.
pub async fn server() -> Fake {
    let gates = cases::<Gates>("gate.json").cases;
    let gates: HashMap<_, _> = gates.into_iter().map(|case| (case.name.clone(), case)).collect();
    let mut attempts = HashMap::new();
    let gate = move |asked: &RequireApprovalRequest| {
        let case = gates.get(&asked.workspace_id).ok_or_else(|| Status::not_found("no case"))?;
        let at = next(&mut attempts, asked)?.min(case.server.len() - 1);
        match &case.server[at] {
            Step::Response(change) => {
                let mut answer = json(&approved_response(asked));
                merge(&mut answer, change);
                Ok(message(answer))
            }
            other => Err(other.status()),
        }
    };
    let streams = cases::<Subscriptions>("subscription.json").cases;
    let mut opened: HashMap<String, usize> = HashMap::new();
    let watch = move |asked: &WatchApprovalsRequest| {
        let Some(case) = streams.iter().find(|case| asked.workspace_ids == [case.name.as_str()])
        else {
            return (Vec::new(), Status::invalid_argument("no case"));
        };
        let at = opened.entry(case.name.clone()).or_default();
        // Each test of a suite subscribes again, and starts from the first stream.
        let stream = &case.server[*at % case.server.len()];
        *at += 1;
        let expected = WatchApprovalsRequest {
            workspace_ids: asked.workspace_ids.clone(),
            ..message(stream.expects.clone())
        };
        if *asked != expected {
            return (Vec::new(), Status::invalid_argument(format!("not expected: {asked:?}")));
        }
        (stream.messages.iter().cloned().map(message).collect(), stream.then.status())
    };
    Fake::with_streams(gate, watch).await
}

type Request = (Context, RequireApprovalRequest);

/// Counts the calls with one idempotency key. They must be equal.
fn next(
    attempts: &mut HashMap<String, (Request, usize)>,
    asked: &RequireApprovalRequest,
) -> Result<usize, Status> {
    if asked.idempotency_key.is_empty() {
        return Err(Status::invalid_argument("no idempotency key"));
    }
    // Fields of a context can be encoded in any order.
    let context = context(&asked.context.clone().unwrap_or_default())
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let asked = (context, RequireApprovalRequest { wait: None, context: None, ..asked.clone() });
    match attempts.entry(asked.1.idempotency_key.clone()) {
        Entry::Vacant(first) => {
            first.insert((asked, 0));
            Ok(0)
        }
        Entry::Occupied(again) => {
            let (first, calls) = again.into_mut();
            if *first != asked {
                return Err(Status::invalid_argument("another request with the same key"));
            }
            *calls += 1;
            Ok(*calls)
        }
    }
}

impl Step {
    fn status(&self) -> Status {
        match self {
            Self::Response(_) | Self::End => Status::ok(""),
            Self::Page(http) => error_page(*http, "<html>an error page</html>"),
            Self::EmptyPage(http) => error_page(*http, ""),
            Self::Silence => Status::unavailable(SILENCE),
            Self::Lost => Status::unavailable(LOST),
            Self::Error { code, reason, retry_after, message, metadata } => {
                let mut details = ErrorDetails::new();
                if !reason.is_empty() {
                    details.set_error_info(reason, "approvals.v1", metadata.clone());
                }
                if let Some(seconds) = retry_after {
                    let seconds = seconds.trim_end_matches('s').parse().unwrap();
                    details.set_retry_info(Some(Duration::from_secs_f64(seconds)));
                }
                let message = message.as_deref().unwrap_or("a scripted error");
                Status::with_error_details(self::code(code), message, details)
            }
        }
    }
}

fn code(name: &str) -> Code {
    let codes = (1..=16).map(Code::from);
    let mut named =
        codes.filter(|code| format!("{code:?}").eq_ignore_ascii_case(&name.replace('_', "")));
    named.next().unwrap_or_else(|| panic!("no code {name}"))
}

/// JSON Merge Patch (RFC 7396).
fn merge(value: &mut Value, change: &Value) {
    let (Value::Object(fields), Value::Object(changes)) = (&mut *value, change) else {
        *value = change.clone();
        return;
    };
    for (name, change) in changes {
        match change {
            Value::Null => drop(fields.remove(name)),
            change => merge(fields.entry(name).or_insert(Value::Null), change),
        }
    }
}

fn json(message: &impl Name) -> Value {
    let dynamic = DynamicMessage::decode(descriptor(message), message.encode_to_vec().as_slice());
    let options = SerializeOptions::new().use_proto_field_name(true);
    let dynamic = dynamic.unwrap();
    dynamic.serialize_with_options(serde_json::value::Serializer, &options).unwrap()
}

/// A message from its protobuf JSON.
pub fn message<T: Message + Name + Default>(json: Value) -> T {
    let text = json.to_string();
    let dynamic = DynamicMessage::deserialize(descriptor(&T::default()), json);
    let dynamic = dynamic.unwrap_or_else(|why| panic!("{text}: {why}"));
    T::decode(dynamic.encode_to_vec().as_slice()).expect("the same message")
}

fn descriptor<T: Message + Name>(_: &T) -> prost_reflect::MessageDescriptor {
    // Decoding for each call would stall the server until clients give up.
    static DESCRIPTOR_POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).unwrap());
    DESCRIPTOR_POOL.get_message_by_name(&T::full_name()).unwrap()
}
