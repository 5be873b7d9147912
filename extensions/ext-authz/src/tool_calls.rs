//! `CheckToolCall`: parses the request, takes the same decision as Envoy's `Check`, and formats it.

use std::time::Duration;

use approval_api::{
    ext_authz::MAX_WARNING_CHARS,
    names::{OnBehalfOf, Text},
    proto::v1alpha::{CheckToolCallRequest, CheckToolCallResponse},
};
use approval_core::{approval::gate::Consumes, error::Error};
use approval_routes::{BodySent, backend::extensions::Extensions};
use approval_service::{
    proto::{
        envoy::AttributeContext, fields::FieldParser, grpc_status::to_status,
        v1alpha::tool_call_service_server::ToolCallService,
    },
    transport::{auth_layer, timeout_header},
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{AuthorizationService, ProxyCheck, response::tool_call};

/// A line of an MCP client, with the options that only `CheckToolCall` has.
pub(super) struct StdioCheck {
    pub(super) line: String,
    /// Approvers read it before the reason. The approval does not cover it.
    warning: Option<Text>,
    /// How long a pending check waits for a decision.
    pub(super) wait: Duration,
}

impl StdioCheck {
    /// The reason that approvers read. The warning comes first, so that no long reason displaces
    /// it.
    pub(super) fn reason(&self, reason: Text) -> Result<Text, Error> {
        let Some(warning) = &self.warning else { return Ok(reason) };
        let text = format!("Warning: {warning}\n{reason}");
        Text::parse(text.chars().take(Text::MAX_CHARS).collect::<String>()).map_err(Error::internal)
    }
}

#[tonic::async_trait]
impl ToolCallService for AuthorizationService {
    async fn check_tool_call(
        &self,
        mut call: Request<CheckToolCallRequest>,
    ) -> Result<Response<CheckToolCallResponse>, Status> {
        let deadline = timeout_header::of(call.metadata());
        let authenticated = auth_layer::authenticated(&mut call).map_err(to_status)?;
        let (metadata, _, request) = call.into_parts();
        let (stdio, extensions) = parse(request).map_err(to_status)?;
        let check = ProxyCheck {
            attributes: AttributeContext::default(),
            stdio: Some(stdio),
            metadata,
            deadline,
            sent: BodySent::Body,
            removes_headers: false,
            extensions,
        };
        let decided = self.decide(authenticated, check).await.map_err(to_status)?;
        Ok(Response::new(tool_call::response(decided.outcome).map_err(to_status)?))
    }
}

fn parse(request: CheckToolCallRequest) -> Result<(StdioCheck, Extensions), Error> {
    FieldParser::run(|fields| {
        let user = fields.check("on_behalf_of", OnBehalfOf::parse(&request.on_behalf_of));
        let named = fields.optional("approval_id", &request.approval_id, |id| {
            Uuid::try_parse(id).map_err(|_| "must be a UUID".to_owned())
        });
        let wait = fields.wait(request.wait);
        let warning = fields.optional("warning", &request.warning, |text| {
            if text.chars().count() > MAX_WARNING_CHARS {
                return Err(format!("must have at most {MAX_WARNING_CHARS} characters"));
            }
            Text::parse(text).map_err(|error| error.to_string())
        });
        let extensions = Extensions {
            backend: Some(request.backend).filter(|name| !name.is_empty()),
            user: Some(user?),
            request_id: Some(request.request_id).filter(|id| !id.is_empty()),
            consumes: Consumes::new(named?, request.consume),
            ..Extensions::default()
        };
        Some((StdioCheck { line: request.message, warning: warning?, wait: wait? }, extensions))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_every_invalid_field() {
        let request = CheckToolCallRequest {
            approval_id: "7".to_owned(),
            wait: Some(prost_types::Duration { seconds: 61, nanos: 0 }),
            warning: "x".repeat(MAX_WARNING_CHARS + 1),
            ..Default::default()
        };
        let Err(Error::Invalid(violations)) = parse(request) else { panic!("it is invalid") };
        let fields: Vec<String> = violations.into_iter().map(|one| one.field).collect();
        assert_eq!(fields, ["on_behalf_of", "approval_id", "wait", "warning"]);
    }

    #[test]
    fn longest_reason_does_not_displace_the_warning() {
        let warning = Text::parse("look twice").ok();
        let check = StdioCheck { line: String::new(), warning, wait: Duration::ZERO };
        let reason = Text::parse("x".repeat(Text::MAX_CHARS)).expect("valid");
        let reason = check.reason(reason).expect("a reason");
        assert!(reason.as_str().starts_with("Warning: look twice\nxxx"));
    }
}
