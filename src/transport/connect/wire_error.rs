//! Translates a gRPC status to an error of the Connect protocol.

use std::sync::LazyLock;

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use http::StatusCode;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde::Serialize;
use tonic::{Code, Status};
use tonic_types::pb;

static DETAIL_DESCRIPTORS: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(pb::FILE_DESCRIPTOR_SET).ok());

/// An error in the Connect wire format.
#[derive(Serialize)]
pub(super) struct WireError {
    code: &'static str,
    message: String,
    details: Vec<WireErrorDetail>,
}

#[derive(Serialize)]
struct WireErrorDetail {
    r#type: String,
    /// The message, in base64.
    value: String,
    /// The same message in human-readable form.
    debug: Option<DynamicMessage>,
}

pub(super) fn error(status: &Status) -> WireError {
    let all = pb::Status::decode(status.details()).unwrap_or_default().details;
    let details = all.into_iter().map(error_detail).collect();
    WireError { code: code_name(status.code()), message: status.message().to_owned(), details }
}

fn error_detail(detail: prost_types::Any) -> WireErrorDetail {
    let name = detail.type_url.rsplit('/').next().unwrap_or_default();
    let known = DETAIL_DESCRIPTORS.as_ref().and_then(|pool| pool.get_message_by_name(name));
    let read = known.and_then(|known| DynamicMessage::decode(known, &*detail.value).ok());
    WireErrorDetail {
        r#type: name.to_owned(),
        value: STANDARD_NO_PAD.encode(&detail.value),
        debug: read,
    }
}

fn code_name(code: Code) -> &'static str {
    match code {
        // Only errors are written, so `Ok` does not occur.
        Code::Ok | Code::Unknown => "unknown",
        Code::Cancelled => "canceled",
        Code::InvalidArgument => "invalid_argument",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::NotFound => "not_found",
        Code::AlreadyExists => "already_exists",
        Code::PermissionDenied => "permission_denied",
        Code::ResourceExhausted => "resource_exhausted",
        Code::FailedPrecondition => "failed_precondition",
        Code::Aborted => "aborted",
        Code::OutOfRange => "out_of_range",
        Code::Unimplemented => "unimplemented",
        Code::Internal => "internal",
        Code::Unavailable => "unavailable",
        Code::DataLoss => "data_loss",
        Code::Unauthenticated => "unauthenticated",
    }
}

/// The HTTP status of an error, as the protocol specifies.
pub(super) fn http_status(code: Code) -> StatusCode {
    let status = match code {
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
