//! Normalises a request into the form that the backend receives. This happens before the check, so
//! the authority and the backend see the same request.

use approval_api::names::OnBehalfOf;
use approval_client::proto::{
    CheckHttpRequestRequest, HttpHeader, check_http_request_request::BodyExtent,
    check_http_request_response::Forward,
};
use approval_routes::is_cgi_alias;
use approval_runtime::token::TokenHash;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Version,
    header::{self, CONTENT_LENGTH, HOST, TRANSFER_ENCODING, UPGRADE},
    request::Parts,
    uri::PathAndQuery,
};
use http_body::Body;
use hyper::{body::Incoming, upgrade::OnUpgrade};
use tonic::codegen::Bytes;
use uuid::Uuid;

use super::{
    body::{RequestBody, discard},
    credentials::Credentials,
    grpc::{self, Deadline},
    headers::{Host, normalise_http2, only, remove_hop_by_hop, websocket_upgrade},
    rejection::{Rejection, to_header},
    status,
};

/// Their response repeats the request. `TRACK` is the name in IIS.
const ECHO_METHODS: [&str; 2] = ["TRACE", "TRACK"];

/// Who sends the requests.
pub(super) enum User {
    /// A fixed user. The backend gets the name in the header, if there is one.
    Fixed(OnBehalfOf, Option<HeaderName>),
    /// A sign-in proxy sets this header.
    Header(HeaderName),
}

impl User {
    pub(super) fn header(&self) -> Option<&HeaderName> {
        match self {
            Self::Fixed(_, header) => header.as_ref(),
            Self::Header(header) => Some(header),
        }
    }

    /// Identifies the user of a request. Afterwards, the user header contains only this name.
    fn identify(&self, headers: &mut HeaderMap) -> Result<OnBehalfOf, String> {
        if let Some(own) = self.header()
            && let Some(alias) = headers.keys().find(|key| is_cgi_alias(key.as_str(), own.as_str()))
        {
            return Err(format!("some backends treat the header {alias} as {own}"));
        }
        match self {
            Self::Fixed(name, None) => Ok(name.clone()),
            Self::Fixed(name, Some(header)) => {
                let value = HeaderValue::from_str(name.as_str());
                headers.insert(
                    header,
                    value.map_err(|_| "the user's name is not a valid header value")?,
                );
                Ok(name.clone())
            }
            Self::Header(header) => {
                let name =
                    only(headers, header).and_then(|name| str::from_utf8(name.as_bytes()).ok());
                let name = name.ok_or_else(|| format!("the header {header} must name one user"))?;
                OnBehalfOf::parse(name).map_err(|why| format!("the user's name {why}"))
            }
        }
    }
}

/// What the options of the command say about requests.
pub(super) struct Rules {
    pub(super) user: User,
    pub(super) host: Host,
    pub(super) credentials: Option<Credentials>,
    /// Whether clients connect with TLS.
    pub(super) has_tls: bool,
}

/// A request that is ready for the check, and after it for the backend.
pub(super) struct Prepared {
    /// Random, and never chosen by the client: a check with the same id passes again.
    pub(super) id: Uuid,
    pub(super) method: Method,
    /// The path and the query, byte for byte as the client sent them.
    pub(super) target: PathAndQuery,
    /// Contains one `Host`. Unless `is_grpc`, it has a length or transfer encoding for `body`.
    pub(super) headers: HeaderMap,
    pub(super) body: RequestBody,
    pub(super) user: OnBehalfOf,
    /// A gRPC call over HTTP/2. Its body is read only if the authority asks for it.
    pub(super) is_grpc: bool,
    pub(super) deadline: Option<Deadline>,
    /// The client's side of the WebSocket that it asks for. Only then `headers` has an `Upgrade`.
    pub(super) upgrade: Option<OnUpgrade>,
    /// The start of the status URLs, as this client reaches them.
    status_url_prefix: String,
    /// The client token that it has presented.
    token: Option<TokenHash>,
}

impl Rules {
    pub(super) async fn read(&self, request: Request<Incoming>) -> Result<Prepared, Rejection> {
        let (mut head, body) = request.into_parts();
        let is_chunked = head.headers.contains_key(TRANSFER_ENCODING);
        let has_length = head.headers.contains_key(CONTENT_LENGTH);
        let protocol = websocket_upgrade(&head.headers);
        let status_url_prefix = status::url_prefix(&head, self.has_tls);
        // hyper sends `100 Continue` when we read the body.
        let is_sending = head.headers.remove(header::EXPECT).is_none() && !body.is_end_stream();
        let (token, target, user) = match self.normalise(&mut head) {
            Ok(normalised) => normalised,
            Err(rejection) => {
                if is_sending {
                    discard(body);
                }
                return Err(rejection);
            }
        };
        let Parts { method, version, mut headers, mut extensions, .. } = head;

        let is_grpc = version == Version::HTTP_2 && grpc::is_native(&headers);
        let deadline = grpc::content_type(&headers).and_then(|_| Deadline::of(&headers));
        let announced_length = body.size_hint().exact();
        let mut body = RequestBody::new(body, version);
        if !is_grpc {
            body.read(deadline).await?;
            let expects_body = [Method::POST, Method::PUT, Method::PATCH].contains(&method);
            let chunked = HeaderValue::from_static("chunked");
            // The length proves to the authority that a body is complete, even an empty one.
            match (body.complete_length(), announced_length) {
                (Some(0), _) if !(has_length || is_chunked || expects_body) => None,
                (Some(length), _) => headers.insert(CONTENT_LENGTH, length.into()),
                (None, Some(length)) => headers.insert(CONTENT_LENGTH, length.into()),
                (None, None) => headers.insert(TRANSFER_ENCODING, chunked),
            };
        }

        // Other upgrades are dropped. Java offers `h2c` with each request, and no case in the
        // policy can allow a request that has an undeclared header.
        let may_upgrade = method == Method::GET && body.is_end_stream();
        let protocol = if may_upgrade { protocol } else { None };
        let upgrade = protocol.zip(extensions.remove::<OnUpgrade>()).map(|(protocol, upgrade)| {
            headers.insert(UPGRADE, protocol);
            upgrade
        });

        Ok(Prepared {
            id: Uuid::new_v4(),
            method,
            target,
            headers,
            body,
            user,
            is_grpc,
            deadline,
            upgrade,
            status_url_prefix,
            token,
        })
    }

    fn normalise(
        &self,
        Parts { method, uri, version, headers, .. }: &mut Parts,
    ) -> Result<(Option<TokenHash>, PathAndQuery, OnBehalfOf), Rejection> {
        let token = self.credentials.as_ref().map(|credentials| {
            credentials.authenticate(headers).ok_or_else(Rejection::unauthenticated)
        });
        let token = token.transpose()?;

        let is_tunnel = *method == Method::CONNECT;
        let target = match uri.path_and_query() {
            Some(target) if target.as_str().starts_with('/') && !is_tunnel => target.clone(),
            Some(_) | None => {
                return Err(invalid("the request must be for a path, and cannot open a tunnel"));
            }
        };
        if ECHO_METHODS.iter().any(|echo| echo.eq_ignore_ascii_case(method.as_str())) {
            let why = "this method would show the headers that the backend gets";
            return Err(Rejection::refused(StatusCode::METHOD_NOT_ALLOWED, why));
        }
        // hyper decodes only `chunked`, so the authority could not read any other encoding.
        let encoding = only(headers, &TRANSFER_ENCODING).map(HeaderValue::as_bytes);
        if headers.contains_key(TRANSFER_ENCODING)
            && !encoding.is_some_and(|name| name.eq_ignore_ascii_case(b"chunked"))
        {
            return Err(invalid("the only supported Transfer-Encoding is chunked"));
        }

        remove_hop_by_hop(headers);
        if *version == Version::HTTP_2 {
            normalise_http2(headers).map_err(invalid)?;
        }
        // `:authority`, or the host of an absolute URL, replaces the header (RFC 9113, section
        // 8.3.1, and RFC 9112, section 3.2.2).
        if let Some(host) = uri.authority() {
            headers.insert(HOST, host.as_str().parse().map_err(|_| invalid("invalid host"))?);
        }
        if only(headers, &HOST).is_none_or(|host| host.to_str().is_err()) {
            return Err(invalid("the request must have one Host header, in ASCII"));
        }
        self.host.apply(headers)?;
        let user = self.user.identify(headers);
        Ok((token, target, user.map_err(|why| Rejection::refused(StatusCode::FORBIDDEN, &why))?))
    }

    /// Fails if the client's token was replaced while its request waited.
    pub(super) fn authenticate_again(&self, request: &Prepared) -> Result<(), Rejection> {
        let Some(credentials) = &self.credentials else { return Ok(()) };
        let is_current = request.token.is_some_and(|token| credentials.is_current(token));
        is_current.then_some(()).ok_or_else(Rejection::unauthenticated)
    }

    /// Only after the last check, so that the authority never gets it.
    pub(super) fn add_credential(&self, request: &mut Prepared) {
        if let Some(credentials) = &self.credentials {
            credentials.set_headers(&mut request.headers);
        }
    }

    /// A session that the backend starts for the proxy's credential would work without the proxy.
    pub(super) fn remove_sessions(&self, response_headers: &mut HeaderMap) {
        if self.credentials.is_some() {
            response_headers.remove(header::SET_COOKIE);
        }
    }
}

fn invalid(reason: &str) -> Rejection {
    Rejection::invalid(StatusCode::BAD_REQUEST, reason)
}

impl Prepared {
    pub(super) fn is_past_deadline(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline.remaining().is_zero())
    }

    /// The fields of a check that come from the request.
    pub(super) fn describe(&self) -> CheckHttpRequestRequest {
        let headers = self.headers.iter().map(|(name, value)| HttpHeader {
            name: name.as_str().to_owned(),
            value: Bytes::copy_from_slice(value.as_bytes()),
        });
        let host = self.headers.get(HOST).and_then(|host| host.to_str().ok());
        let body_extent = if self.body.is_unread() {
            BodyExtent::Unread
        } else if self.body.is_complete() {
            BodyExtent::Complete
        } else {
            BodyExtent::Truncated
        };
        CheckHttpRequestRequest {
            on_behalf_of: self.user.to_string(),
            http_method: self.method.as_str().to_owned(),
            host: host.unwrap_or_default().to_owned(),
            target: self.target.as_str().to_owned(),
            headers: headers.collect(),
            body: self.body.checked(),
            body_extent: body_extent.into(),
            request_id: self.id.to_string(),
            status_url_prefix: self.status_url_prefix.clone(),
            ..Default::default()
        }
    }

    /// Makes the changes that the authority asks for, such as setting `x-approval-id`.
    pub(super) fn apply(&mut self, changes: Forward) {
        if !changes.may_upgrade && self.upgrade.take().is_some() {
            self.headers.remove(UPGRADE);
        }
        for name in changes.remove_headers {
            self.headers.remove(name);
        }
        for (name, value) in changes.set_headers.into_iter().filter_map(to_header) {
            self.headers.insert(name, value);
        }
    }
}
