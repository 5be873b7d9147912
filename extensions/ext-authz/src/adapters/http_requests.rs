//! `CheckHttpRequest`, which the built-in proxy calls.

use approval_api::{
    names::OnBehalfOf,
    proto::{
        CheckHttpRequestRequest, CheckHttpRequestResponse, HttpHeader,
        check_http_request_request::BodyExtent,
        check_http_request_response::{Answer, NeedsBody, Ready, Wait},
    },
};
use approval_core::error::Error;
use approval_routes::{BodySent, backend::extensions::Extensions};
use approval_service::{
    proto::{
        fields::FieldParser, grpc_status::to_status, http_check_service_server::HttpCheckService,
    },
    transport::{auth_layer, timeout_header},
};
use tonic::{Request, Response, Status};

use super::{parse_consumes, require_backends};
use crate::{
    AuthorizationService, Decided,
    check::{Headers, Protocol, ProxiedRequest, ProxyCheck, Subject},
    response::Outcome,
};

#[tonic::async_trait]
impl HttpCheckService for AuthorizationService {
    async fn check_http_request(
        &self,
        mut call: Request<CheckHttpRequestRequest>,
    ) -> Result<Response<CheckHttpRequestResponse>, Status> {
        let deadline = timeout_header::of(call.metadata());
        let authenticated = auth_layer::authenticated(&mut call).map_err(to_status)?;
        require_backends(&authenticated.caller)?;
        let (metadata, _, request) = call.into_parts();
        let (subject, extensions) = parse(request).map_err(to_status)?;
        let check = ProxyCheck {
            protocol: Protocol::CheckHttpRequest,
            subject,
            attributes: Default::default(),
            metadata,
            deadline,
            extensions,
        };
        let decided = self.decide(authenticated, check).await.map_err(to_status)?;
        Ok(Response::new(CheckHttpRequestResponse { answer: Some(answer(decided)) }))
    }
}

fn parse(request: CheckHttpRequestRequest) -> Result<(Subject, Extensions), Error> {
    let extent = request.body_extent();
    let mut headers = Headers::default();
    for HttpHeader { mut name, value } in request.headers {
        name.make_ascii_lowercase();
        headers.append(name, value);
    }
    let http = ProxiedRequest {
        method: request.method,
        host: request.host,
        target: request.target,
        headers,
        body: request.body,
        sent: BodySent::Part,
    };
    let subject = match extent {
        BodyExtent::Complete => Ok(Subject::Http(ProxiedRequest { sent: BodySent::Body, ..http })),
        BodyExtent::Truncated => Ok(Subject::Http(http)),
        BodyExtent::Unread => Ok(Subject::HttpHead(http)),
        BodyExtent::Unspecified => Err("must be COMPLETE, TRUNCATED or UNREAD"),
    };
    FieldParser::run(|fields| {
        let user = fields.check("on_behalf_of", OnBehalfOf::parse(&request.on_behalf_of));
        let subject = fields.check("body_extent", subject);
        let consumes = parse_consumes(fields, &request.approval_id, request.consume);
        let extensions = Extensions {
            backend: Some(request.backend).filter(|name| !name.is_empty()),
            user: Some(user?),
            user_header: Some(request.user_header.to_ascii_lowercase())
                .filter(|name| !name.is_empty()),
            request_id: Some(request.request_id).filter(|id| !id.is_empty()),
            consumes: consumes?,
        };
        Some((subject?, extensions))
    })
}

fn answer(Decided { outcome, reply }: Decided) -> Answer {
    match outcome {
        Outcome::Pass(pass) => Answer::Forward(reply.forward(pass)),
        Outcome::Wait { approval_id } => Answer::Wait(Wait { approval_id }),
        Outcome::Ready(_) => Answer::Ready(Ready {}),
        Outcome::NeedsBody => Answer::NeedsBody(NeedsBody {}),
        Outcome::Reject(rejection) if rejection.is_due_to(&Error::OutcomeUnknown) => {
            Answer::OutcomeUnknown(reply.reject(rejection))
        }
        Outcome::Reject(rejection) => Answer::Reject(reply.reject(rejection)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_every_invalid_field() {
        let request = CheckHttpRequestRequest {
            body_extent: 99,
            approval_id: "7".to_owned(),
            ..Default::default()
        };
        let Err(Error::Invalid(violations)) = parse(request) else { panic!("it is invalid") };
        let fields: Vec<String> = violations.into_iter().map(|one| one.field).collect();
        assert_eq!(fields, ["on_behalf_of", "body_extent", "approval_id"]);
    }

    #[test]
    fn header_names_match_in_any_case() {
        let request = CheckHttpRequestRequest {
            on_behalf_of: "sam".to_owned(),
            body_extent: BodyExtent::Complete.into(),
            headers: vec![
                HttpHeader { name: "Cookie".to_owned(), value: "a=1".into() },
                HttpHeader { name: "COOKIE".to_owned(), value: "b=2".into() },
            ],
            ..Default::default()
        };
        let (subject, _) = parse(request).unwrap();
        assert_eq!(subject.headers(), [("cookie".into(), "a=1; b=2".into())]);
    }
}
