//! `envoy.service.auth.v3.Authorization`: checks the requests of a proxy, by the routes and tools
//! of the policy. `forward_auth` offers the same over plain HTTP, and `tool_calls` for the
//! lines of an MCP client. All three share `AuthorizationService::decide`.
//!
//! A gated request takes the same path as `RequireApproval`. Every outcome other than an approval
//! refuses the request.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use approval_core::error::Error;
use approval_routes::{BodySent, backend::extensions::Extensions};
use approval_service::{
    proto::{
        envoy::{AttributeContext, CheckRequest, CheckResponse, authorization_server},
        grpc_status::to_status,
    },
    rpc::ApprovalService,
    transport::{
        auth_layer::{self, AuthenticatedCall},
        timeout_header,
    },
};
use tonic::{Request, Response, Status, metadata::MetadataMap};

pub use self::{config::Proxy, reports::ReportService, traffic::Traffic};
use self::{
    plan::{Plan, Step},
    response::{Pass, Rejection, ResponseFormat},
    tool_calls::StdioCheck,
};

mod ask;
mod backend;
mod config;
pub mod forward_auth;
mod observe;
mod other_headers;
mod plan;
mod reports;
mod response;
mod stops;
mod tool_calls;
mod traffic;
mod user;
mod wait;

/// Serves `Check`, `CheckToolCall` and `/check`.
pub struct AuthorizationService {
    approvals: Arc<ApprovalService>,
    traffic: Traffic,
    proxy: Proxy,
    has_warned_of_text_bodies: AtomicBool,
}

/// A proxy's description of a request.
struct ProxyCheck {
    attributes: AttributeContext,
    /// Replaces the HTTP request in `attributes`.
    stdio: Option<StdioCheck>,
    metadata: MetadataMap,
    deadline: Option<Duration>,
    /// How much of the request's body the proxy has included in the check.
    sent: BodySent,
    /// Whether the proxy removes the headers that the response names.
    removes_headers: bool,
    extensions: Extensions,
}

/// What a response needs to know about its request.
struct Reply {
    format: ResponseFormat,
    /// The headers to strip if the request passes.
    removed: Vec<String>,
    /// Whether the sender has set an `Idempotency-Key`.
    has_key: bool,
}

/// The decision about a request. Each protocol only formats it.
struct Decided {
    outcome: Result<Pass, Rejection>,
    reply: Reply,
}

impl Decided {
    fn into_check_response(self) -> CheckResponse {
        let Reply { format, removed, has_key } = self.reply;
        match self.outcome {
            Ok(pass) => pass.response(removed, &format),
            Err(rejection) if has_key => rejection.of_possible_retry().response(&format),
            Err(rejection) => rejection.response(&format),
        }
    }
}

#[tonic::async_trait]
impl authorization_server::Authorization for AuthorizationService {
    async fn check(
        &self,
        mut call: Request<CheckRequest>,
    ) -> Result<Response<CheckResponse>, Status> {
        let deadline = timeout_header::of(call.metadata());
        let authenticated = auth_layer::authenticated(&mut call).map_err(to_status)?;
        if authenticated.caller.policy().backends().is_empty() {
            return Err(Status::unimplemented("the policy has no routes or tools"));
        }
        let (metadata, _, request) = call.into_parts();
        let attributes = request.attributes.unwrap_or_default();
        let extensions = Extensions::parse(&attributes.context_extensions).map_err(to_status)?;
        let sent = BodySent::Body;
        let removes_headers = true;
        let check = ProxyCheck {
            attributes,
            stdio: None,
            metadata,
            deadline,
            sent,
            removes_headers,
            extensions,
        };
        let decided = self.decide(authenticated, check).await.map_err(to_status)?;
        Ok(Response::new(decided.into_check_response()))
    }
}

impl AuthorizationService {
    pub fn new(approvals: Arc<ApprovalService>, traffic: Traffic, proxy: Proxy) -> Self {
        Self { approvals, traffic, proxy, has_warned_of_text_bodies: AtomicBool::new(false) }
    }

    async fn decide(
        &self,
        authenticated: AuthenticatedCall,
        check: ProxyCheck,
    ) -> Result<Decided, Error> {
        let AuthenticatedCall { caller, slot } = authenticated;
        let deadline = check.deadline;
        // `separate_wait` is meant for the built-in proxy, so it identifies that proxy.
        let is_built_in_proxy = check.extensions.separate_wait;
        self.approvals.remember_alias(&caller);
        let stops = self.approvals.stops().active().await;
        let Plan { step, reply, mut counted } = self.plan(&check, &caller, stops)?;
        // The body can be large, and the database slow.
        drop(check);
        // Boxed, so that other requests need no memory for these futures.
        let outcome = match step {
            Step::Respond(outcome) => outcome,
            Step::Observe(observed) => {
                Box::pin(self.observe(*observed, &caller, counted.as_mut())).await?
            }
            Step::Ask(ask) => Box::pin(self.ask(*ask, caller, deadline, &slot, &mut counted)).await,
        };
        // After this error, the built-in proxy repeats the check on a new connection. Other proxies
        // may fail open after an error, so they get a rejection instead.
        if is_built_in_proxy
            && outcome.as_ref().is_err_and(Rejection::is_due_to_expired_certificate)
        {
            return Err(Error::CertificateExpired);
        }
        if let Some(counted) = counted {
            self.traffic.count(counted);
        }
        slot.complete();
        Ok(Decided { outcome, reply })
    }
}
