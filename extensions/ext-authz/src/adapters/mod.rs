//! The protocols in which a check arrives. Each adapter only converts its request into a
//! `ProxyCheck`, calls `AuthorizationService::decide`, and converts the outcome back.

use approval_core::{approval::gate::Consumes, error::Error};
use approval_service::{
    extension::auth::Caller,
    proto::{fields::FieldParser, grpc_status::to_status},
};
use tonic::Status;
use uuid::Uuid;

mod envoy;
pub mod forward_auth;
mod http_requests;
mod tool_calls;

const MAX_REQUEST_ID_BYTES: usize = 128;

/// A proxy logs this error, whereas it would pass a rejection on to its client.
fn require_backends(caller: &Caller) -> Result<(), Status> {
    if caller.policy().backends().is_empty() {
        return Err(to_status(Error::NoRoutes));
    }
    Ok(())
}

fn parse_consumes(fields: &mut FieldParser, approval_id: &str, consume: bool) -> Option<Consumes> {
    let named = fields.optional("approval_id", approval_id, |id| {
        Uuid::try_parse(id).map_err(|_| "must be a UUID".to_owned())
    });
    Some(Consumes::new(named?, consume))
}

pub(super) fn required(value: String) -> Result<String, &'static str> {
    if value.is_empty() { Err("is required") } else { Ok(value) }
}

fn parse_request_id(id: &str) -> Result<String, String> {
    if id.len() > MAX_REQUEST_ID_BYTES {
        return Err(format!("must have at most {MAX_REQUEST_ID_BYTES} bytes"));
    }
    Ok(id.to_owned())
}
