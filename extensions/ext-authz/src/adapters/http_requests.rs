//! `HttpCheckService`, which the built-in proxy calls.

use approval_api::{
    names::OnBehalfOf,
    proto::{
        CheckHttpRequestRequest, CheckHttpRequestResponse, GetHttpRequestStatusRequest,
        GetHttpRequestStatusResponse, HttpHeader,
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

use super::{parse_consumes, parse_request_id, require_backends, required};
use crate::{
    AuthorizationService, Decided,
    check::{Headers, Protocol, ProxiedRequest, ProxyCheck, Subject},
    response::Outcome,
    wait::key_source,
};

const MAX_STATUS_URL_PREFIX_BYTES: usize = 512;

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
        let status_url_prefix = request.status_url_prefix.clone();
        let names_approval = !request.approval_id.is_empty();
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
        Ok(Response::new(response(decided, &status_url_prefix, names_approval)))
    }

    async fn get_http_request_status(
        &self,
        mut call: Request<GetHttpRequestStatusRequest>,
    ) -> Result<Response<GetHttpRequestStatusResponse>, Status> {
        let deadline = timeout_header::of(call.metadata());
        let authenticated = auth_layer::authenticated(&mut call).map_err(to_status)?;
        let status = self.status(authenticated, deadline, call.into_inner()).await;
        status.map(Response::new).map_err(to_status)
    }
}

fn parse(request: CheckHttpRequestRequest) -> Result<(Subject, Extensions), Error> {
    let extent = request.body_extent();
    FieldParser::run(|fields| {
        let backend = fields.check("backend", required(request.backend));
        let user = fields.check("on_behalf_of", OnBehalfOf::parse(&request.on_behalf_of));
        let method = fields.check("http_method", required(request.http_method));
        let target = fields.check("target", required(request.target));
        let headers = fields.check("headers", parse_headers(request.headers));
        let sent = fields.check("body_extent", parse_extent(extent));
        let consumes = parse_consumes(fields, &request.approval_id, request.consume);
        let request_id = fields.optional("request_id", &request.request_id, parse_request_id);
        fields.check("status_url_prefix", check_status_url_prefix(&request.status_url_prefix))?;

        let http = ProxiedRequest {
            method: method?,
            host: request.host,
            target: target?,
            headers: headers?,
            body: request.body,
            sent: sent?,
        };
        let subject = if extent == BodyExtent::Unread {
            Subject::HttpHead(http)
        } else {
            Subject::Http(http)
        };

        let extensions = Extensions {
            backend: Some(backend?),
            user: Some(user?),
            user_header: Some(request.user_header.to_ascii_lowercase())
                .filter(|name| !name.is_empty()),
            request_id: request_id?,
            consumes: consumes?,
        };
        Some((subject, extensions))
    })
}

fn check_status_url_prefix(prefix: &str) -> Result<(), String> {
    if prefix.len() > MAX_STATUS_URL_PREFIX_BYTES {
        return Err(format!("must have at most {MAX_STATUS_URL_PREFIX_BYTES} bytes"));
    }
    Ok(())
}

fn parse_headers(entries: Vec<HttpHeader>) -> Result<Headers, String> {
    let raw = entries.into_iter().map(|HttpHeader { mut name, value }| {
        name.make_ascii_lowercase();
        (name, value)
    });
    Headers::new(std::iter::empty(), raw)
}

fn parse_extent(extent: BodyExtent) -> Result<BodySent, &'static str> {
    match extent {
        BodyExtent::Complete => Ok(BodySent::Body),
        BodyExtent::Truncated | BodyExtent::Unread => Ok(BodySent::Part),
        BodyExtent::Unspecified => Err("must be COMPLETE, TRUNCATED or UNREAD"),
    }
}

fn response(
    Decided { mut outcome, reply }: Decided,
    status_url_prefix: &str,
    names_approval: bool,
) -> CheckHttpRequestResponse {
    let mut may_ask_again = false;
    if let Outcome::Reject(rejection) = &mut outcome {
        rejection.add_status_url(status_url_prefix, &reply.format);
        may_ask_again =
            names_approval && rejection.request_end.should_ask_again(key_source(reply.has_key));
    }

    let answer = match outcome {
        Outcome::Pass(pass) => Answer::Forward(reply.forward(pass)),
        Outcome::Wait { approval_id, duration } => {
            Answer::Wait(Wait { approval_id, duration: duration.try_into().ok() })
        }
        Outcome::Ready(_) => Answer::Ready(Ready {}),
        Outcome::NeedsBody => Answer::NeedsBody(NeedsBody {}),
        Outcome::Reject(rejection) if rejection.is_due_to(&Error::OutcomeUnknown) => {
            Answer::OutcomeUnknown(reply.reject(rejection))
        }
        Outcome::Reject(rejection) => Answer::Reject(reply.reject(rejection)),
    };
    CheckHttpRequestResponse { answer: Some(answer), may_ask_again }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_every_invalid_field() {
        let request = CheckHttpRequestRequest {
            headers: vec![HttpHeader::default(); 1_001],
            body_extent: 99,
            request_id: "7".repeat(129),
            approval_id: "7".to_owned(),
            ..Default::default()
        };

        let Err(Error::Invalid(violations)) = parse(request) else { panic!("it is invalid") };

        let fields: Vec<String> = violations.into_iter().map(|one| one.field).collect();
        assert_eq!(
            fields,
            [
                "backend",
                "on_behalf_of",
                "http_method",
                "target",
                "headers",
                "body_extent",
                "approval_id",
                "request_id"
            ]
        );
    }

    #[test]
    fn header_names_match_in_any_case() {
        let request = CheckHttpRequestRequest {
            backend: "api".to_owned(),
            on_behalf_of: "sam".to_owned(),
            http_method: "GET".to_owned(),
            target: "/".to_owned(),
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
