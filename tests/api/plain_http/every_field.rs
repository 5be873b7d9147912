//! Every field of every call means the same in JSON as in gRPC. The cases come from the API's
//! descriptors, so they include a new field automatically.

use approval_engine::auth::permissions::Rpc;
use approval_policy::Role;
use approval_service::proto::{DESCRIPTORS, method, to_json};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};
use test_support::{fixture::Fixture, harness::TestServer};
use tonic::{
    Request,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

/// The published descriptor of a message. In the server's own, contexts are bytes.
fn published(message: &MessageDescriptor) -> MessageDescriptor {
    let pool = DescriptorPool::decode(DESCRIPTORS).unwrap();
    pool.get_message_by_name(message.full_name()).unwrap()
}

/// For each field of a message, at any depth, the JSON of a message with only that field.
fn message_samples(message: &MessageDescriptor) -> Vec<Value> {
    let mut samples = vec![json!({})];
    for field in message.fields() {
        let name = field.json_name();
        samples.extend(field_samples(&field).into_iter().map(|value| json!({ name: value })));
    }
    samples
}

fn field_samples(field: &FieldDescriptor) -> Vec<Value> {
    match field.kind() {
        // The server must not take this key for an operation's context.
        Kind::Message(entry) if field.is_map() => {
            let values = value_samples(entry.map_entry_value_field().kind());
            values.into_iter().map(|value| json!({ "context": value })).collect()
        }
        kind if field.is_list() => {
            value_samples(kind).into_iter().map(|value| json!([value])).collect()
        }
        kind => value_samples(kind),
    }
}

/// No sample is a default value, because JSON omits those.
fn value_samples(kind: Kind) -> Vec<Value> {
    let sample = match kind {
        Kind::Bool => json!(true),
        Kind::Int32 | Kind::Uint32 => json!(7),
        Kind::Int64 => json!("7"),
        Kind::String => json!("sample"),
        Kind::Bytes => json!("/wA="),
        Kind::Enum(values) => json!(values.get_value(1).unwrap().name()),
        Kind::Message(message) => match message.full_name() {
            "google.protobuf.Duration" => json!("1s"),
            "google.protobuf.Timestamp" => json!("2026-01-02T03:04:05Z"),
            "google.protobuf.Struct" => json!({ "context": "text", "items": [2.5] }),
            _ => return message_samples(&message),
        },
        other => panic!("add a sample of {other:?}"),
    };
    vec![sample]
}

/// The credential of a subject who may make the call.
fn authorization(rpc: Rpc) -> String {
    let (role, _) = rpc.grants()[0];
    let subject = match role {
        Role::Requester => "backend",
        Role::Approver | Role::Reviewer | Role::Stopper => "alice",
        Role::Viewer => "viewer",
        Role::Admin => "admin",
    };
    format!("Bearer {subject}-token-for-tests")
}

/// One client for each protocol. A call returns its error's message, or `None` if it succeeds.
struct Clients {
    url: String,
    http: reqwest::Client,
    grpc: Grpc<Channel>,
}

impl Clients {
    async fn connect(server: &TestServer) -> Self {
        let url = format!("http://{}", server.address);
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let channel = Endpoint::from_shared(url.clone()).unwrap().connect().await.unwrap();
        Self { url, http, grpc: Grpc::new(channel) }
    }

    async fn call_grpc(&mut self, rpc: Rpc, message: DynamicMessage) -> Option<String> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", authorization(rpc).parse().unwrap());
        let codec = ProstCodec::<DynamicMessage, ()>::default();

        self.grpc.ready().await.unwrap();
        let result = self.grpc.unary(request, rpc.path().parse().unwrap(), codec).await;
        result.err().map(|status| status.message().to_owned())
    }

    async fn call_json(&self, rpc: Rpc, message: &Value) -> Option<String> {
        let request = self
            .http
            .post(format!("{}{}", self.url, rpc.path()))
            .header("authorization", authorization(rpc))
            .header("content-type", "application/json")
            .body(message.to_string());

        let response = request.send().await.unwrap();
        if response.status().is_success() {
            return None;
        }
        let error: Value = serde_json::from_str(&response.text().await.unwrap()).unwrap();
        Some(error["message"].as_str().unwrap().to_owned())
    }
}

/// Most samples lack a required field. Equal errors show that the handler got both requests.
#[tokio::test]
async fn every_request_field_has_the_same_result_in_json_and_grpc() {
    let Fixture { server, .. } = Fixture::new().await;
    let mut clients = Clients::connect(&server).await;

    for &rpc in Rpc::ALL {
        // Envoy's check and streams are available only over gRPC.
        let Some(call) = method(rpc.path()).filter(|call| !call.is_server_streaming()) else {
            continue;
        };
        let request = published(&call.input());
        for sample in message_samples(&request) {
            let message = DynamicMessage::deserialize(request.clone(), &sample).unwrap();

            let over_grpc = clients.call_grpc(rpc, message).await;
            let over_json = clients.call_json(rpc, &sample).await;

            assert_eq!(over_json, over_grpc, "{rpc:?} {sample}");
        }
    }
}

#[test]
fn every_response_field_has_its_standard_json_form() {
    for call in Rpc::ALL.iter().filter_map(|rpc| method(rpc.path())) {
        let response = published(&call.output());
        for sample in message_samples(&response) {
            let message = DynamicMessage::deserialize(response.clone(), &sample).unwrap();

            let written = to_json(&message.encode_to_vec(), call.output());

            let written = written.unwrap_or_else(|why| panic!("{sample}: {why}"));
            assert_eq!(serde_json::from_str::<Value>(&written).unwrap(), sample);
        }
    }
}
