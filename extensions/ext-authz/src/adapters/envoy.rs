//! Envoy's `Check`, which Istio, Envoy Gateway and agentgateway also call.

use std::sync::atomic::Ordering;

use approval_api::proto::{
    HttpHeader,
    check_http_request_response::{Forward, Rejection},
};
use approval_core::error::Error;
use approval_routes::{BodySent, backend::extensions::Extensions};
use approval_service::{
    proto::{
        envoy::{
            self, CheckRequest, CheckResponse, DeniedHttpResponse, HeaderValue, HeaderValueOption,
            HttpStatus, OkHttpResponse, authorization_server::Authorization,
            check_response::HttpResponse, header_value_option::HeaderAppendAction,
        },
        grpc_status::to_status,
    },
    transport::{auth_layer, timeout_header},
};
use tonic::{Code, Request, Response, Status};

use super::require_backends;
use crate::{
    AuthorizationService, Decided,
    check::{Headers, Protocol, ProxiedRequest, ProxyCheck, Subject, text},
};

#[tonic::async_trait]
impl Authorization for AuthorizationService {
    async fn check(
        &self,
        mut call: Request<CheckRequest>,
    ) -> Result<Response<CheckResponse>, Status> {
        let deadline = timeout_header::of(call.metadata());
        let authenticated = auth_layer::authenticated(&mut call).map_err(to_status)?;
        require_backends(&authenticated.caller)?;

        let (metadata, _, request) = call.into_parts();
        let mut attributes = request.attributes.unwrap_or_default();
        let extensions = Extensions::parse(&attributes.context_extensions).map_err(to_status)?;
        let Some(http) = attributes.request.take().and_then(|request| request.http) else {
            return Err(to_status(Error::invalid("attributes.request.http", "is missing")));
        };
        if !http.body.is_empty() && !self.has_warned_of_text_bodies.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "a proxy sends bodies as text, so two bodies that are not UTF-8 can look alike: set pack_as_bytes"
            );
        }

        let check = ProxyCheck {
            protocol: Protocol::Envoy,
            subject: Subject::Http(proxied_request(http).map_err(to_status)?),
            attributes,
            metadata,
            deadline,
            extensions,
        };
        let Decided { outcome, reply } =
            self.decide(authenticated, check).await.map_err(to_status)?;
        Ok(Response::new(match outcome.into_result() {
            Ok(pass) => allowed(reply.forward(pass)),
            Err(rejection) => denied(reply.reject(rejection)),
        }))
    }
}

fn proxied_request(http: envoy::HttpRequest) -> Result<ProxiedRequest, Error> {
    // Envoy normally sends `headers`, where the values of a repeated header are joined. If
    // `encode_raw_headers` is set, it sends `header_map` instead.
    let joined = http.headers.into_iter().map(|header| (header.key, header.value));
    let has_raw_headers = http.header_map.is_some();
    let entries = http.header_map.map(|map| map.headers).unwrap_or_default();
    let raw = entries.into_iter().map(|HeaderValue { key, value, raw_value }| {
        (key, if raw_value.is_empty() { value.into() } else { raw_value })
    });
    let headers = Headers::new(joined, raw)
        .map_err(|why| Error::invalid("attributes.request.http.headers", why))?;

    // Prefer the raw `:path` header, because `http.path` cannot hold bytes above 127.
    let target = match headers.get(":path") {
        Some(path) if has_raw_headers => text(path).into_owned(),
        Some(_) | None => http.path,
    };

    Ok(ProxiedRequest {
        method: http.method,
        host: http.host,
        target,
        headers,
        body: if http.body.is_empty() { http.raw_body } else { http.body.into() },
        // agentgateway marks a partial body with size -1 instead of a header.
        sent: if http.size == -1 { BodySent::Part } else { BodySent::Body },
    })
}

fn allowed(forward: Forward) -> CheckResponse {
    let changes = OkHttpResponse {
        headers: forward.set_headers.into_iter().map(overwrite).collect(),
        headers_to_remove: forward.remove_headers,
    };
    CheckResponse {
        status: Some(envoy::Status { code: Code::Ok.into() }),
        http_response: Some(HttpResponse::OkResponse(changes)),
        dynamic_metadata: forward.approval.map(|approval| {
            let fields = [("namespace".to_owned(), approval.namespace.into())].into();
            prost_types::Struct { fields }.into()
        }),
    }
}

fn denied(Rejection { status, headers, body }: Rejection) -> CheckResponse {
    let response = DeniedHttpResponse {
        status: Some(HttpStatus { code: status.cast_signed() }),
        headers: headers.into_iter().map(overwrite).collect(),
        body: text(&body).into_owned(),
    };
    CheckResponse {
        status: Some(envoy::Status { code: Code::PermissionDenied.into() }),
        http_response: Some(HttpResponse::DeniedResponse(response)),
        dynamic_metadata: None,
    }
}

/// A header that replaces those of the same name.
fn overwrite(HttpHeader { name, value }: HttpHeader) -> HeaderValueOption {
    let value = text(&value).into_owned();
    HeaderValueOption {
        header: Some(HeaderValue { key: name, value, raw_value: Default::default() }),
        append_action: HeaderAppendAction::OverwriteIfExistsOrAdd.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_lists_of_headers_count_towards_the_limit() {
        for (count, is_accepted) in [(500, true), (501, false)] {
            let mut http = envoy::HttpRequest::default();
            http.headers.resize(500, Default::default());
            http.header_map.get_or_insert_default().headers.resize(count, Default::default());
            assert_eq!(proxied_request(http).is_ok(), is_accepted);
        }
    }
}
