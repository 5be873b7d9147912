//! `CheckToolCall`, which the MCP wrapper calls for each line of its client.

use approval_api::{
    ext_authz::MAX_WARNING_CHARS,
    names::{OnBehalfOf, Text},
    proto::v1alpha::{CheckToolCallRequest, CheckToolCallResponse},
};
use approval_core::error::Error;
use approval_routes::backend::extensions::Extensions;
use approval_service::{
    proto::{
        fields::FieldParser, grpc_status::to_status,
        v1alpha::tool_call_service_server::ToolCallService,
    },
    transport::{auth_layer, timeout_header},
};
use tonic::{Request, Response, Status};

use super::{parse_consumes, parse_request_id, required};
use crate::{
    AuthorizationService,
    check::{Protocol, ProxyCheck, StdioCheck, Subject},
    response::tool_call,
};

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
            protocol: Protocol::CheckToolCall,
            subject: Subject::Stdio(stdio),
            attributes: Default::default(),
            metadata,
            deadline,
            extensions,
        };
        let decided = self.decide(authenticated, check).await.map_err(to_status)?;
        Ok(Response::new(tool_call::response(decided.outcome.into_result()).map_err(to_status)?))
    }
}

fn parse(request: CheckToolCallRequest) -> Result<(StdioCheck, Extensions), Error> {
    FieldParser::run(|fields| {
        let backend = fields.check("backend", required(request.backend));
        let user = fields.check("on_behalf_of", OnBehalfOf::parse(&request.on_behalf_of));
        let consumes = parse_consumes(fields, &request.approval_id, request.consume);
        let request_id = fields.optional("request_id", &request.request_id, parse_request_id);
        let wait = fields.wait(request.wait);
        let warning = fields.optional("warning", &request.warning, |text| {
            if text.chars().count() > MAX_WARNING_CHARS {
                return Err(format!("must have at most {MAX_WARNING_CHARS} characters"));
            }
            Text::parse(text).map_err(|error| error.to_string())
        });
        let extensions = Extensions {
            backend: Some(backend?),
            user: Some(user?),
            request_id: request_id?,
            consumes: consumes?,
            ..Extensions::default()
        };
        Some((StdioCheck { line: request.message, warning: warning?, wait: wait? }, extensions))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn error_names_every_invalid_field() {
        let request = CheckToolCallRequest {
            approval_id: "7".to_owned(),
            request_id: "7".repeat(129),
            wait: Some(prost_types::Duration { seconds: 61, nanos: 0 }),
            warning: "x".repeat(MAX_WARNING_CHARS + 1),
            ..Default::default()
        };
        let Err(Error::Invalid(violations)) = parse(request) else { panic!("it is invalid") };
        let fields: Vec<String> = violations.into_iter().map(|one| one.field).collect();
        assert_eq!(
            fields,
            ["backend", "on_behalf_of", "approval_id", "request_id", "wait", "warning"]
        );
    }

    #[test]
    fn longest_reason_does_not_displace_the_warning() {
        let warning = Text::parse("look twice").ok();
        let check = StdioCheck { line: String::new(), warning, wait: Duration::ZERO };
        let reason = Text::parse("x".repeat(Text::MAX_CHARS)).unwrap();
        let reason = check.reason(reason).unwrap();
        assert!(reason.as_str().starts_with("Warning: look twice\nxxx"));
    }
}
