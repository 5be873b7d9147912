//! A check, in the same form for every protocol.

use std::{borrow::Cow, mem, time::Duration};

use approval_api::names::Text;
use approval_core::error::Error;
use approval_routes::{
    BodySent, HEADER_SEPARATOR, HttpRequest, Transport, backend::extensions::Extensions,
};
use approval_service::proto::envoy::AttributeContext;
use tonic::{codegen::Bytes, metadata::MetadataMap};

/// Ten times the default limit of Envoy.
const MAX_HEADERS: usize = 1_000;

/// A proxy's description of a request.
pub(super) struct ProxyCheck {
    pub(super) protocol: Protocol,
    pub(super) subject: Subject,
    /// The sender's certificate and JWT claims, which only Envoy's protocol has.
    pub(super) attributes: AttributeContext,
    pub(super) metadata: MetadataMap,
    pub(super) deadline: Option<Duration>,
    pub(super) extensions: Extensions,
}

/// How a check has arrived, which says what its proxy can do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Envoy,
    ForwardAuth,
    CheckHttpRequest,
    CheckToolCall,
}

impl Protocol {
    /// Whether the proxy removes the headers that the response names.
    pub(super) fn removes_headers(self) -> bool {
        match self {
            Self::Envoy | Self::CheckHttpRequest => true,
            Self::ForwardAuth | Self::CheckToolCall => false,
        }
    }
}

/// What a check is about.
pub(super) enum Subject {
    Http(ProxiedRequest),
    /// A request whose body the proxy reads only if the decision needs it.
    HttpHead(ProxiedRequest),
    Stdio(StdioCheck),
}

impl Subject {
    /// The names and values of the headers, with invalid UTF-8 replaced.
    pub(super) fn headers(&self) -> Vec<(Cow<'_, str>, Cow<'_, str>)> {
        match self {
            Self::Http(http) | Self::HttpHead(http) => {
                http.headers.0.iter().map(|(name, value)| (text(name), text(value))).collect()
            }
            Self::Stdio(_) => Vec::new(),
        }
    }

    /// The input of the routes.
    pub(super) fn request<'a>(&'a self, headers: &'a [(&'a str, &'a str)]) -> HttpRequest<'a> {
        match self {
            Self::Http(http) | Self::HttpHead(http) => HttpRequest {
                method: &http.method,
                host: &http.host,
                target: &http.target,
                headers,
                body: &http.body,
                sent: http.sent,
                transport: Transport::Http,
            },
            Self::Stdio(stdio) => HttpRequest::stdio(stdio.line.as_bytes()),
        }
    }
}

pub(super) struct ProxiedRequest {
    pub(super) method: String,
    pub(super) host: String,
    /// The path and the query.
    pub(super) target: String,
    pub(super) headers: Headers,
    pub(super) body: Bytes,
    pub(super) sent: BodySent,
}

/// Names in lower case, and their values.
pub(super) struct Headers(Vec<(Bytes, Bytes)>);

impl Headers {
    /// The headers of a gRPC check. In `joined`, the proxy has already joined the values of each
    /// name, whereas `raw` can repeat a name.
    ///
    /// Refuses more than [`MAX_HEADERS`] entries, because each raw one is compared with the others.
    pub(super) fn new(
        joined: impl ExactSizeIterator<Item = (Bytes, Bytes)>,
        raw: impl ExactSizeIterator<Item = (String, Bytes)>,
    ) -> Result<Self, String> {
        if joined.len() + raw.len() > MAX_HEADERS {
            return Err(format!("must have at most {MAX_HEADERS} entries"));
        }

        let mut headers = Self(joined.collect());
        for (name, value) in raw {
            headers.append(name, value);
        }
        Ok(headers)
    }

    /// The headers of a forward-auth check, which the HTTP server has already limited.
    pub(super) fn from_http(map: &http::HeaderMap) -> Self {
        let mut headers = Self(Vec::new());
        for (name, value) in map {
            headers.append(name.to_string(), Bytes::copy_from_slice(value.as_bytes()));
        }
        headers
    }

    pub(super) fn get(&self, name: &str) -> Option<&Bytes> {
        self.0.iter().find(|(other, _)| other == name).map(|(_, value)| value)
    }

    /// Adds a header, or joins its value to that of an earlier header with the same name.
    fn append(&mut self, name: String, value: Bytes) {
        let separator = if name == "cookie" { "; " } else { HEADER_SEPARATOR };
        match self.0.iter_mut().find(|(earlier, _)| *earlier == name) {
            Some((_, values)) => {
                // This reuses the buffer, so a long value is not copied for each repetition.
                let mut joined = Vec::from(mem::take(values));
                joined.extend_from_slice(separator.as_bytes());
                joined.extend_from_slice(&value);
                *values = joined.into();
            }
            None => self.0.push((name.into(), value)),
        }
    }
}

/// A line of an MCP client, with the options that only `CheckToolCall` has.
pub(super) struct StdioCheck {
    pub(super) line: String,
    /// Approvers read it before the reason. The approval does not cover it.
    pub(super) warning: Option<Text>,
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

/// Decodes UTF-8, replacing invalid bytes.
pub(super) fn text(bytes: &[u8]) -> Cow<'_, str> {
    // The strict check is much faster.
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::from)
}
