//! Sends malformed requests for every method to the services behind `AuthLayer`. There is no
//! database, so a request that needs it has passed field validation.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use approval_api::{names::Namespace, proto};
use approval_engine::{
    auth::{
        Access,
        jwt::Issuers,
        tokens::{self, Tokens},
    },
    feed::cursor::Cursor,
};
use approval_fuzz::{CaseResult, check_displayable, few_mutations, mutate, run, texts};
use approval_policy::file;
use approval_runtime::{
    admin::Readiness,
    connections::{ConnectionSlot, Connections},
    listener::Peer,
};
use approval_service::{proto::DESCRIPTORS, server::Settings, transport::limits::Limits};
use approval_store::{Store, StoreConfig};
use http_body_util::{BodyExt, Full};
use jiff::SignedDuration;
use proptest::{collection::vec, prelude::*, sample::Index};
use prost::Message;
use prost_types::{FileDescriptorSet, field_descriptor_proto::Type};
use tokio::{runtime::Runtime, sync::watch};
use tonic::{
    Code, Status,
    body::Body,
    codegen::{Bytes, Service, http},
    service::Routes,
};
use tonic_types::StatusExt;

use crate::wiring::{self, Extensions};

mod canonical;
mod contexts;

use contexts::contexts;

/// The default size limit for headers and trailers in gRPC clients of every language.
const MAX_HEADER_BYTES: usize = 8 * 1024;

const TOKEN: &str = "a token of the fuzz tests";

/// Grants every role everywhere and gates no action, so nothing gets past the policy.
const POLICY: &str = r#"
[actions.something_else]
[[bindings]]
role = "requester"
principals = ["tokens:caller"]
namespaces = ["*"]
workspaces = ["*"]
[[bindings]]
role = "approver"
principals = ["tokens:caller"]
namespaces = ["*"]
workspaces = ["*"]
actions = ["*"]
[[bindings]]
role = "admin"
principals = ["tokens:caller"]
namespaces = ["*"]
workspaces = ["*"]
"#;

/// The services, with a caller who may do everything.
struct Harness {
    runtime: Runtime,
    services: Routes,
    slot: ConnectionSlot,
}

/// The outcome of a request.
struct CallResult {
    status: Status,
    header_bytes: usize,
}

impl Harness {
    fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _inside = runtime.enter();
        let tokens = Tokens::parse(&tokens::entry("caller", TOKEN, &[]).unwrap()).unwrap();
        let policy = Arc::new(file::parse(POLICY).unwrap());
        let access = Access::new(tokens, Issuers::default(), None, policy);
        let access = watch::Sender::new(Arc::new(access)).subscribe();
        let write_timeout = Duration::from_secs(60);
        let limits = Limits {
            connections: 1,
            calls: 1_000,
            calls_per_principal: 1_000,
            streams: 30_000,
            streams_per_principal: 10_000,
            // Large enough that no single filter takes half of it.
            memory: 32 * 1024 * 1024,
            write_timeout,
            ping_interval: write_timeout,
        };
        let database = StoreConfig::new("host=/nowhere dbname=none".to_owned(), 1);
        let settings = Settings {
            store: Store::with_capacity(&database, limits.capacity()).unwrap(),
            access,
            tls: None,
            limits,
            retention: Some(SignedDuration::from_hours(24)),
            stop_max_staleness: write_timeout,
            reflection: false,
            readiness: Readiness::default(),
            drain_grace: Duration::ZERO,
        };
        let services = runtime.block_on(wiring::start(settings, Extensions::default())).services();
        let slot = Connections::new(1).slot().unwrap();
        Self { runtime, services, slot }
    }

    /// Makes a call with an arbitrary body.
    fn call(&self, path: &str, body: Vec<u8>) -> CallResult {
        let mut request = http::Request::post(path)
            .header("content-type", "application/grpc")
            .header("authorization", format!("Bearer {TOKEN}"))
            .body(Body::new(Full::new(Bytes::from(body))))
            .unwrap();
        let peer = Peer { certificate: None, connection: self.slot.connection().clone() };
        request.extensions_mut().insert(peer);
        self.runtime.block_on(async {
            let answer = self.services.clone().call(request).await;
            let (head, body) = answer.unwrap().into_parts();
            let trailers = body.collect().await.unwrap().trailers().cloned().unwrap_or_default();
            let status = Status::from_header_map(&head.headers);
            let status = status.or_else(|| Status::from_header_map(&trailers));
            let size = |headers: &http::HeaderMap| -> usize {
                headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum()
            };
            let header_bytes = size(&head.headers) + size(&trailers);
            CallResult { status: status.unwrap(), header_bytes }
        })
    }

    /// The fields that a message is refused for. Empty if it is accepted.
    fn invalid_fields(
        &self,
        path: &str,
        message: &[u8],
    ) -> Result<BTreeSet<String>, TestCaseError> {
        self.examine(path, framed(message))
    }

    /// Sends a body. Every body gets a status with a printable reason.
    fn examine(&self, path: &str, body: Vec<u8>) -> Result<BTreeSet<String>, TestCaseError> {
        let CallResult { status, header_bytes } = self.call(path, body);
        prop_assert!(header_bytes <= MAX_HEADER_BYTES, "{} bytes: {:?}", header_bytes, status);
        check_displayable(status.message())?;
        let details = status.get_error_details();
        let reason = details.error_info().map(|info| info.reason.as_str());
        let invalid_fields: BTreeSet<String> = match details.bad_request() {
            None => BTreeSet::new(),
            Some(bad) => bad.field_violations.iter().map(|one| one.field.clone()).collect(),
        };
        for violation in details.bad_request().into_iter().flat_map(|bad| &bad.field_violations) {
            check_displayable(&violation.description)?;
        }
        match (status.code(), reason) {
            (Code::InvalidArgument, Some("FIELD_INVALID" | "CURSOR_INVALID")) => {
                prop_assert!(!invalid_fields.is_empty(), "{:?}", status);
            }
            // The request passed field validation.
            (Code::Unavailable, Some("STORE_UNAVAILABLE"))
            | (Code::FailedPrecondition, Some("ACTION_UNKNOWN"))
            | (Code::Ok, None) => prop_assert!(invalid_fields.is_empty(), "{:?}", status),
            _ => prop_assert!(false, "{}: {:?}", path, status),
        }
        Ok(invalid_fields)
    }
}

/// A message with gRPC framing.
fn framed(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &length[..], message].concat()
}

/// An API call: its fields by number, and a valid request.
struct MethodSpec {
    path: String,
    fields: Vec<(u32, Type)>,
    valid_request: Vec<u8>,
}

fn calls() -> Vec<MethodSpec> {
    let set = FileDescriptorSet::decode(DESCRIPTORS).unwrap();
    let files = || set.file.iter().filter(|file| file.package().starts_with("approvals."));
    let methods = files()
        .flat_map(|file| &file.service)
        .filter(|service| !["HttpCheckService", "ToolCallService"].contains(&service.name()))
        .flat_map(|service| service.method.iter().map(move |method| (service.name(), method)));
    let calls = methods.map(|(service, method)| {
        let (package, input) = method.input_type()[1..].rsplit_once('.').unwrap();
        let mut messages = files().flat_map(|file| &file.message_type);
        let message = messages.find(|message| message.name() == input).unwrap();
        let fields = message
            .field
            .iter()
            .map(|field| (u32::try_from(field.number()).unwrap(), field.r#type()));
        MethodSpec {
            path: format!("/{package}.{service}/{}", method.name()),
            fields: fields.collect(),
            valid_request: valid_request(method.name()),
        }
    });
    calls.collect()
}

fn valid_request(method: &str) -> Vec<u8> {
    let approval_id = "01890000-0000-7000-8000-000000000000".to_owned();
    let reason = "because".to_owned();
    match method {
        // Both have these fields.
        "RequireApproval" | "PrepareApproval" => proto::RequireApprovalRequest {
            workspace_id: "w1".to_owned(),
            action: "unlisted".to_owned(),
            ..Default::default()
        }
        .encode_to_vec(),
        "Decide" => proto::DecideRequest {
            approval_id,
            decision: proto::Decision::Approve.into(),
            // A denial needs a reason, and without one the error would not name `decision`.
            reason,
            ..Default::default()
        }
        .encode_to_vec(),
        "RevokeApproval" | "LiftDenial" => {
            proto::RevokeApprovalRequest { approval_id, reason, ..Default::default() }
                .encode_to_vec()
        }
        "Stop" => proto::StopRequest { reason, ..Default::default() }.encode_to_vec(),
        "Resume" => proto::ResumeRequest { stop_id: approval_id, reason, ..Default::default() }
            .encode_to_vec(),
        "ReportResult" => proto::ReportResultRequest {
            approval_id,
            result: proto::OperationResult::Failed.into(),
            ..Default::default()
        }
        .encode_to_vec(),
        "PutWorkspace" => {
            let workspace = proto::Workspace { id: "w1".to_owned(), ..Default::default() };
            proto::PutWorkspaceRequest { workspace: Some(workspace) }.encode_to_vec()
        }
        "DeleteWorkspace" => {
            proto::DeleteWorkspaceRequest { workspace_id: "w1".to_owned(), ..Default::default() }
                .encode_to_vec()
        }
        "GetStats" | "ListObservedBackends" => Vec::new(),
        "GetApproval" | "WithdrawApproval" => {
            proto::GetApprovalRequest { approval_id, ..Default::default() }.encode_to_vec()
        }
        "GetTraffic" | "GetPolicy" | "GetStatus" | "ListApprovals" | "ListStops"
        | "ListWorkspaces" | "WatchApprovals" => Vec::new(),
        other => panic!("add a valid request for {other} here"),
    }
}

/// A value for a field, possibly of the wrong type.
#[derive(Clone, Debug)]
struct FieldValue {
    field: Index,
    number: i64,
    text: String,
    message: Vec<u8>,
    times: usize,
}

fn given() -> impl Strategy<Value = FieldValue> {
    let numbers = prop_oneof![
        6 => -1..12i64,
        1 => any::<i64>(),
        1 => any::<i32>().prop_map(i64::from),
    ];
    let text = prop_oneof![6 => texts(), 1 => forged_cursors()];
    let durations = (prop_oneof![-1..62i64, any::<i64>()], prop_oneof![Just(0), any::<i32>()]);
    let message = prop_oneof![
        4 => contexts().prop_map(|context| context.encode_to_vec()),
        2 => durations.prop_map(|(seconds, nanos)| prost_types::Duration { seconds, nanos }.encode_to_vec()),
        2 => [texts(), texts(), texts(), texts()].prop_map(|[namespace, id, parent_id, display_name]| {
            let tags = parent_id.is_empty().then(|| proto::WorkspaceTags { names: vec![id.clone()] });
            proto::Workspace { namespace, id, parent_id, display_name, tags }.encode_to_vec()
        }),
        // Lists nested deeper than the decoder allows.
        1 => (0..120usize).prop_map(nested),
        1 => vec(any::<u8>(), 0..20),
    ];
    let times = prop_oneof![8 => Just(1), 1 => 0..1_200usize];
    (any::<Index>(), numbers, text, message, times).prop_map(
        |(field, number, text, message, times)| FieldValue { field, number, text, message, times },
    )
}

/// Well-formed cursors that no server issued.
fn forged_cursors() -> impl Strategy<Value = String> {
    (any::<u128>(), any::<i64>(), any::<i64>()).prop_map(move |(epoch, revision, tag)| {
        let epoch = uuid::Uuid::from_u128(epoch);
        Cursor { namespace: Namespace::default_namespace(), epoch, revision, tag }.encode()
    })
}

fn nested(levels: usize) -> Vec<u8> {
    (0..levels).fold(Vec::new(), |inner, _| {
        let list = length_delimited(1, &inner);
        length_delimited(6, &list)
    })
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

fn length_delimited(field: u32, content: &[u8]) -> Vec<u8> {
    [varint(u64::from(field << 3 | 2)), varint(content.len() as u64), content.to_vec()].concat()
}

impl FieldValue {
    /// Encodes the value as one of a method's fields, with the field's number.
    fn field(&self, call: &MethodSpec) -> (u32, Vec<u8>) {
        if call.fields.is_empty() {
            return (9, length_delimited(9, &self.message));
        }
        let (field, kind) = self.field.get(&call.fields);
        let one = match kind {
            Type::String => length_delimited(*field, self.text.as_bytes()),
            Type::Message => length_delimited(*field, &self.message),
            _ => [varint(u64::from(field << 3)), varint(self.number.cast_unsigned())].concat(),
        };
        (*field, one.repeat(self.times))
    }
}

#[test]
#[ignore = "slow"]
fn request_is_accepted_or_all_invalid_fields_are_reported() {
    let harness = Harness::new();
    let calls = calls();

    assert_eq!(calls.len(), 21);
    for call in &calls {
        assert_eq!(
            harness.invalid_fields(&call.path, &call.valid_request).unwrap(),
            BTreeSet::new(),
            "{}",
            call.path
        );
    }

    let cases = (any::<Index>(), vec(given(), 0..5), few_mutations());
    let check = |(call, given, mutations): (Index, Vec<FieldValue>, Vec<_>)| -> CaseResult {
        let call = call.get(&calls);
        let mut fields: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
        for given in &given {
            let (field, bytes) = given.field(call);
            fields.entry(field).or_default().extend(bytes);
        }
        let with = |fields: &[&[u8]]| [&call.valid_request[..], &fields.concat()].concat();

        let whole = with(&fields.values().map(Vec::as_slice).collect::<Vec<_>>());
        let invalid_fields = harness.invalid_fields(&call.path, &mutate(&whole, &mutations))?;
        if invalid_fields.is_empty() {
            return Ok("passed");
        }
        let request = |invalid_fields: &BTreeSet<String>| invalid_fields.contains("request");
        if !mutations.is_empty() || request(&invalid_fields) {
            return Ok(if request(&invalid_fields) { "not decoded" } else { "refused" });
        }

        for bytes in fields.values() {
            for field in harness.invalid_fields(&call.path, &with(&[bytes]))? {
                // Whether these two are valid depends on the namespace and on the decision.
                let is_reported = invalid_fields.contains(&field)
                    || ["after_cursor", "allow_retry"].contains(&field.as_str());
                prop_assert!(
                    is_reported,
                    "{}: {} is not reported: {:?}",
                    call.path,
                    field,
                    invalid_fields
                );
            }
        }
        Ok("refused")
    };

    run("requests", &["passed", "refused", "not decoded"], cases, check);
}

#[test]
fn malformed_body_gets_a_valid_status() {
    let harness = Harness::new();
    let calls = calls();
    let frame = prop_oneof![
        vec(any::<u8>(), 0..300),
        // A frame with the compressed flag, or with a wrong length.
        (0..3u8, prop_oneof![0..40u32, any::<u32>()], vec(any::<u8>(), 0..40)).prop_map(
            |(flag, length, message)| [&[flag], &length.to_be_bytes()[..], &message].concat()
        ),
        // Several messages where one is expected.
        (vec(any::<u8>(), 0..20), 2..4usize)
            .prop_map(|(message, times)| framed(&message).repeat(times)),
    ];

    run("bodies", &["refused"], (any::<Index>(), frame), |(call, body)| {
        let MethodSpec { path, .. } = call.get(&calls);
        Ok(if harness.examine(path, body)?.is_empty() { "passed" } else { "refused" })
    });
}
