//! The gRPC services, as generated from `proto/approvals/v1`.
//! [`approval_api::proto`] has their messages.

use std::{
    collections::{HashMap, HashSet},
    io, slice,
    sync::LazyLock,
};

use approval_api::{
    digest::Context,
    json,
    proto::{self, Struct},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use prost::{Message, Name};
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor,
};
use prost_types::{
    DescriptorProto, FileDescriptorSet, OneofDescriptorProto, field_descriptor_proto,
};
use serde_json::Value;

pub use self::services::http_check_service_server;
// Private, so that an extension cannot call a gRPC handler with the caller of another call.
pub(crate) use self::services::*;

pub mod chat;
pub mod convert;
pub mod fields;
pub mod grpc_status;
pub mod links;
pub mod notices;
pub mod page_token;
pub mod policy;

/// The API's descriptors, for reflection and for JSON.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/approvals.bin"));

/// The API descriptors, in which contexts are bytes. As trees of values, they could take hundreds
/// of times their memory, and requesters control their content.
static OPAQUE_CONTEXT_POOL: LazyLock<Option<DescriptorPool>> = LazyLock::new(|| {
    let mut set = FileDescriptorSet::decode(DESCRIPTORS).ok()?;
    let files = set.file.iter_mut().filter(|file| file.package().starts_with("approvals."));
    for DescriptorProto { field, oneof_decl, .. } in files.flat_map(|file| &mut file.message_type) {
        for context in
            field.iter_mut().filter(|field| field.type_name() == ".google.protobuf.Struct")
        {
            context.set_type(field_descriptor_proto::Type::Bytes);
            context.type_name = None;
            // So that an empty context is written, too.
            context.proto3_optional = Some(true);
            context.oneof_index = i32::try_from(oneof_decl.len()).ok();
            let name = Some(format!("_{}", context.name()));
            oneof_decl.push(OneofDescriptorProto { name, options: None });
        }
    }
    DescriptorPool::from_file_descriptor_set(set).ok()
});

/// The API calls, by path.
static METHODS: LazyLock<HashMap<String, MethodDescriptor>> = LazyLock::new(|| {
    let services = OPAQUE_CONTEXT_POOL.iter().flat_map(DescriptorPool::services);
    let services = services.filter(|service| service.package_name().starts_with("approvals."));
    let methods = services.flat_map(|service| service.methods().collect::<Vec<_>>());
    methods
        .map(|method| {
            let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
            (path, method)
        })
        .collect()
});

/// The call with this path.
pub fn method(path: &str) -> Option<&'static MethodDescriptor> {
    METHODS.get(path)
}

/// Converts a JSON request to encoded protobuf. The error describes the problem.
pub(crate) fn from_json(json: &[u8], request: MessageDescriptor) -> Result<Vec<u8>, String> {
    let mut value = json::parse(json).map_err(|why| format!("is not valid JSON: {why}"))?;
    if let Some(name) = duplicate_field(&value, &request) {
        return Err(format!("has the field {name:?} twice, under two names"));
    }
    for (name, member) in value.as_object_mut().into_iter().flatten() {
        let field = request.get_field_by_json_name(name);
        if member.is_null() || field.is_none_or(|field| !is_context(&field)) {
            continue;
        }
        let Value::Object(members) = member.take() else {
            return Err(format!("{name} must be an object"));
        };
        let context = Context::new(members).map_err(|why| format!("{name} {why}"))?;
        let encoded = proto::context::object(&context).map_err(|why| why.to_string())?;
        *member = STANDARD.encode(encoded.as_encoded()).into();
    }
    let message = DynamicMessage::deserialize(request, value);
    Ok(message.map_err(|why| why.to_string())?.encode_to_vec())
}

/// Whether a field of `OPAQUE_CONTEXT_POOL` is a context, and not ordinary bytes such as a body.
fn is_context(field: &FieldDescriptor) -> bool {
    field.name() == "context" && field.kind() == Kind::Bytes
}

fn has_context(message: &DynamicMessage) -> bool {
    message.fields().any(|(field, value)| {
        let items = value.as_list().unwrap_or(slice::from_ref(value));
        is_context(&field) || items.iter().filter_map(|item| item.as_message()).any(has_context)
    })
}

/// A field that occurs twice: as `workspaceId` and as `workspace_id`.
fn duplicate_field(value: &Value, message: &MessageDescriptor) -> Option<String> {
    let mut seen = HashSet::new();
    value.as_object()?.iter().find_map(|(name, value)| {
        let field = message.get_field_by_json_name(name);
        let field = field.or_else(|| message.get_field_by_name(name))?;
        if !seen.insert(field.number()) {
            return Some(name.clone());
        }
        match field.kind() {
            Kind::Message(inner) => duplicate_field(value, &inner),
            _ => None,
        }
    })
}

/// The response of a call in its JSON form, on one line.
pub fn to_json(encoded: &[u8], message: MessageDescriptor) -> io::Result<String> {
    let message = DynamicMessage::decode(message, encoded).map_err(io::Error::other)?;
    let json = serde_json::to_string(&message)?;
    // The maps of a policy can have the key "context", too. No message has both maps and contexts.
    if !has_context(&message) {
        return Ok(json);
    }

    // Within a string, these quotes would be escaped.
    let mut parts = json.split(r#""context":""#);
    let mut whole = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (encoded, rest) = part.split_once('"').unwrap_or_default();
        let object = Struct::from_encoded(STANDARD.decode(encoded).map_err(io::Error::other)?);
        let context = proto::context::context(&object).map_err(io::Error::other)?;
        whole.extend([r#""context":"#, context.as_str(), rest]);
    }
    Ok(whole)
}

/// An API message in its JSON form, on one line.
pub fn line<M: Message + Name>(message: &M) -> io::Result<String> {
    let descriptor =
        OPAQUE_CONTEXT_POOL.as_ref().and_then(|all| all.get_message_by_name(&M::full_name()));
    let descriptor = descriptor.ok_or_else(|| io::Error::other("not in the contract"))?;
    to_json(&message.encode_to_vec(), descriptor)
}

#[allow(clippy::all, clippy::unwrap_used)]
mod services {
    tonic::include_proto!("approvals.v1");
}

/// The experimental services.
#[allow(clippy::all, clippy::unwrap_used)]
pub mod v1alpha {
    tonic::include_proto!("approvals.v1alpha");
}

/// The part of Envoy's API that the server implements:
/// `proto/envoy/service/auth/v3/external_auth.proto`.
#[allow(clippy::all, clippy::unwrap_used)]
pub mod envoy {
    pub use approval_api::proto::envoy::*;

    tonic::include_proto!("envoy.service.auth.v3");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<Vec<u8>, String> {
        let method = method("/approvals.v1.ApprovalService/RequireApproval").unwrap();
        from_json(json.as_bytes(), method.input())
    }

    #[test]
    fn json_round_trips_and_ambiguous_json_is_refused() {
        let written =
            r#"{"workspaceId":"w","reason":"\"context\":\"","context":{"aB":3,"a_b":[2.5,"x"]}}"#;
        let bytes = read(written).unwrap();
        assert_eq!(read(&written.replace("workspaceId", "workspace_id")), Ok(bytes.clone()));

        let method = method("/approvals.v1.ApprovalService/RequireApproval").unwrap();
        assert_eq!(to_json(&bytes, method.input()).unwrap(), written);
        let empty = read(r#"{"context":{}}"#).unwrap();
        assert_eq!(to_json(&empty, method.input()).unwrap(), r#"{"context":{}}"#);

        for (json, why) in [
            ("{", "not valid JSON"),
            (r#"{"workspaceId":"w","workspaceId":"v"}"#, "duplicate field"),
            (r#"{"workspaceId":"w","workspace_id":"v"}"#, "twice"),
            (r#"{"context":{"a":{"b":1,"b":2}}}"#, "duplicate field"),
            (r#"{"context":"Cg=="}"#, "must be an object"),
            (r#"{"context":{"a":725653563933458433}}"#, "725653563933458433"),
            (r#"{"workspace":"w"}"#, "workspace"),
            (r#"{"workspaceId":1}"#, "string"),
            ("[]", "map"),
        ] {
            let refusal = read(json).expect_err(json);
            assert!(refusal.contains(why), "{json}: {refusal}");
        }
    }

    #[test]
    fn bytes_other_than_a_context_are_base64() {
        let method = method("/approvals.v1.HttpCheckService/CheckHttpRequest").unwrap();
        let json = br#"{"headers":[{"value":"YQ=="}],"body":"/wA="}"#;

        let encoded = from_json(json, method.input()).unwrap();

        let check = proto::CheckHttpRequestRequest::decode(&encoded[..]).unwrap();
        assert_eq!(&check.body[..], b"\xff\x00");
        assert_eq!(&check.headers[0].value[..], b"a");
        assert!(from_json(br#"{"body":{}}"#, method.input()).is_err());
    }
}
