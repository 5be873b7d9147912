//! The call to `Check`, and the parts of it that `mcp` shares with `proxy`.

use approval_api::{
    ext_authz::{APPROVAL_ID_HEADER, NAMESPACE_FIELD, RejectionKind, STATUS_HEADER},
    proto::{self, NAMESPACE_KEY, ReportResultRequest},
};
use approval_client::{
    Error,
    proto::envoy::{
        CheckRequest, CheckResponse, DeniedHttpResponse, HeaderValueOption, OkHttpResponse,
        authorization_client::AuthorizationClient, check_response::HttpResponse,
    },
};
use prost::Message;
use prost_types::value::Kind;
use tonic::{Code, Request, Status, transport::Channel};
use uuid::Uuid;

use crate::authority::Authority;

/// The authority's response to a check.
pub(super) enum Decision {
    /// Forward the request now, once, with these changes to its headers.
    Pass(OkHttpResponse, Option<ConsumedApproval>),
    /// The check has consumed nothing, but a consuming check would pass.
    Ready,
    Reject(DeniedHttpResponse),
    /// The response is none of these, so the request is not forwarded.
    Invalid,
}

pub(super) struct ConsumedApproval {
    pub(super) namespace: String,
    pub(super) id: Uuid,
}

/// Makes one call to `Check`.
pub(super) async fn send(
    authority: &Authority,
    channel: Channel,
    request: Request<CheckRequest>,
) -> Result<tonic::Response<CheckResponse>, Status> {
    let request = with_namespace(authority, request)?;
    AuthorizationClient::new(channel).check(request).await
}

/// The policy chooses the namespace. A proxy in front of several authorities routes by this header.
pub(super) fn with_namespace<T>(
    authority: &Authority,
    mut request: Request<T>,
) -> Result<Request<T>, Status> {
    if !authority.namespace.is_empty() {
        let namespace = authority.namespace.parse();
        let namespace = namespace.map_err(|_| Status::invalid_argument("invalid --namespace"))?;
        request.metadata_mut().insert(NAMESPACE_KEY, namespace);
    }
    Ok(request)
}

impl From<CheckResponse> for Decision {
    fn from(CheckResponse { status, http_response, dynamic_metadata }: CheckResponse) -> Self {
        let is_ok = status.is_some_and(|status| status.code == i32::from(Code::Ok));
        match http_response {
            Some(HttpResponse::OkResponse(changes)) if is_ok => {
                let namespace = dynamic_metadata.and_then(namespace).unwrap_or_default();
                let id = approval_id(&changes.headers);
                Self::Pass(changes, id.map(|id| ConsumedApproval { namespace, id }))
            }
            Some(HttpResponse::DeniedResponse(denied)) => {
                if header(&denied.headers, STATUS_HEADER) == Some(RejectionKind::Ready.label()) {
                    Self::Ready
                } else {
                    Self::Reject(denied)
                }
            }
            Some(HttpResponse::OkResponse(_)) | None => Self::Invalid,
        }
    }
}

impl ConsumedApproval {
    /// Calls `ReportResult`, with retries for a few seconds.
    pub(super) async fn report(
        &self,
        authority: &Authority,
        result: proto::OperationResult,
        detail: &str,
    ) -> Result<(), Error> {
        let request = ReportResultRequest {
            namespace: self.namespace.clone(),
            approval_id: self.id.to_string(),
            result: result.into(),
            detail: detail.to_owned(),
        };
        authority.gate.report_result(request).await.map(drop)
    }
}

pub(super) fn header<'a>(headers: &'a [HeaderValueOption], name: &str) -> Option<&'a str> {
    let mut headers = headers.iter().filter_map(|option| option.header.as_ref());
    headers.find(|header| header.key == name).map(|header| header.value.as_str())
}

pub(super) fn approval_id(headers: &[HeaderValueOption]) -> Option<Uuid> {
    header(headers, APPROVAL_ID_HEADER)?.parse().ok()
}

fn namespace(metadata: proto::Struct) -> Option<String> {
    let mut metadata = prost_types::Struct::decode(metadata.as_encoded()).ok()?;
    match metadata.fields.remove(NAMESPACE_FIELD)?.kind? {
        Kind::StringValue(namespace) => Some(namespace),
        _ => None,
    }
}
