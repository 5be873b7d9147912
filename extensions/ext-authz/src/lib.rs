//! Checks the requests of proxies and MCP wrappers against the routes and tools of the policy.
//! `AuthorizationService::decide` makes every decision, and `adapters` has its four protocols.
//!
//! A gated request takes the same path as `RequireApproval`. Every outcome other than an approval
//! refuses the request.

use std::sync::{Arc, atomic::AtomicBool};

use approval_core::error::Error;
use approval_service::{rpc::ApprovalService, transport::auth_layer::AuthenticatedCall};

pub use self::{adapters::forward_auth, config::Proxy, reports::ReportService, traffic::Traffic};
use self::{
    check::{Protocol, ProxyCheck},
    plan::{Plan, Step},
    response::{Outcome, Reply},
};

mod adapters;
mod ask;
mod backend;
mod check;
mod config;
mod observe;
mod other_headers;
mod plan;
mod reports;
mod response;
mod status;
mod stops;
mod traffic;
mod user;
mod wait;

/// Serves `CheckHttpRequest`, `CheckToolCall`, Envoy's `Check` and `/check`.
pub struct AuthorizationService {
    approvals: Arc<ApprovalService>,
    traffic: Traffic,
    proxy: Proxy,
    has_warned_of_text_bodies: AtomicBool,
}

/// The decision about a request. Each protocol only formats it.
struct Decided {
    outcome: Outcome,
    reply: Reply,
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
        let ProxyCheck { protocol, deadline, .. } = check;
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
        // After this error, the proxy repeats `CheckHttpRequest` on a new connection, and that
        // check is counted. Other proxies may fail open after an error, so they get the rejection.
        if protocol == Protocol::CheckHttpRequest
            && let Outcome::Reject(rejection) = &outcome
            && rejection.is_due_to(&Error::CertificateExpired)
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
