//! Handles one request: checks it, forwards it to the backend, and reports the result.

use std::{collections::HashMap, sync::Arc, time::Duration};

use approval_api::{escape::Sentence, names::BackendName, proto};
use approval_cli::authority::Authority;
use approval_client::Fault;
use http::{Request, Response};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use tokio::{sync::oneshot, time::sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::codegen::Bytes;

use super::{
    rejection::Rejection,
    request::{Prepared, User},
    upstream::{Connection, Upstream},
};
use crate::{
    commands::check_call::{self, ConsumedApproval, Decision},
    proto::envoy::{self, AttributeContext, CheckRequest},
    proxy::extensions::Extensions,
    telemetry::outage::Outage,
};

/// Longer than the longest `wait` of a policy.
const CHECK_TIMEOUT: Duration = Duration::from_secs(55);

/// How long a check may still take during a shutdown. One that takes longer is waiting for a
/// person, and is cancelled.
const DRAIN_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Some requests can succeed during an outage, and must not cause a recovery to be logged.
const RECOVERY_TIME: Duration = Duration::from_secs(5);

pub(super) struct Gateway {
    authority: Authority,
    /// The context extensions that every check sends, apart from the user.
    extensions: Extensions,
    user: User,
    upstream: Upstream,
    authority_outage: Outage,
    backend_outage: Outage,
    /// The connections of clients, and the approved requests until their results are reported.
    pub(super) tasks: TaskTracker,
    pub(super) draining: CancellationToken,
}

impl Gateway {
    pub(super) fn new(
        authority: Authority,
        backend: Option<BackendName>,
        user: User,
        upstream: Upstream,
    ) -> Self {
        let extensions = Extensions {
            backend: backend.map(|name| name.to_string()),
            user_header: user.header().map(ToString::to_string),
            ..Extensions::default()
        };
        let name = format!("the authority at {}", authority.server);
        Self {
            authority,
            extensions,
            user,
            upstream,
            authority_outage: Outage::with_recovery_time(name.into(), RECOVERY_TIME),
            backend_outage: Outage::with_recovery_time("the backend".into(), RECOVERY_TIME),
            tasks: TaskTracker::new(),
            draining: CancellationToken::new(),
        }
    }

    /// Closes idle connections, and waits for all open requests and their reports.
    pub(super) async fn drain(&self) {
        self.draining.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    pub(super) async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Response<Either<Incoming, Full<Bytes>>> {
        match self.pass(request).await {
            Ok(response) => response.map(Either::Left),
            Err(Rejection(response)) => (*response).map(Either::Right),
        }
    }

    async fn pass(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Incoming>, Rejection> {
        let mut request = Prepared::read(request, &self.user).await?;
        let rejection = match self.check(&request).await {
            Ok(Decision::Pass(changes, approval)) => {
                request.apply(changes);
                return match approval {
                    None => self.forward(request, Connection::Pooled).await,
                    Some(approval) => self.forward_approved(request, approval).await,
                };
            }
            Ok(Decision::Reject(response)) => response.into(),
            Ok(Decision::Invalid) => Rejection::unavailable("the authority gave no valid answer"),
            Err(rejection) => rejection,
        };
        request.body.discard();
        Err(rejection)
    }

    async fn check(&self, request: &Prepared) -> Result<Decision, Rejection> {
        let message = || {
            let attributes = AttributeContext {
                request: Some(envoy::Request { http: Some(request.describe()) }),
                context_extensions: self.extensions_of(request),
                ..Default::default()
            };
            CheckRequest { attributes: Some(attributes) }
        };
        let send = |channel, message| check_call::send(&self.authority, channel, message);
        let shutdown = async {
            self.draining.cancelled().await;
            sleep(DRAIN_CHECK_TIMEOUT).await;
        };
        let checked = tokio::select! {
            biased;
            checked = self.authority.gate.call_service_once(CHECK_TIMEOUT, message, send) => checked,
            () = shutdown => return Err(Rejection::unavailable("the proxy is shutting down")),
        };
        // The details are for the operator, not for the client.
        match checked {
            Ok(decision) => {
                self.authority_outage.works();
                Ok(decision)
            }
            Err(fault @ Fault::Unreachable(_)) => {
                self.authority_outage.fails(Sentence(&fault.to_string()));
                Err(Rejection::unavailable("the approval authority cannot be reached"))
            }
            Err(fault) => {
                self.authority_outage.refuses(Sentence(&fault.to_string()));
                Err(Rejection::unavailable(
                    "the approval authority refused the check; see the proxy's log",
                ))
            }
        }
    }

    fn extensions_of(&self, request: &Prepared) -> HashMap<String, String> {
        Extensions { user: Some(request.user.clone()), ..self.extensions.clone() }.to_map()
    }

    async fn forward(
        &self,
        request: Prepared,
        connection: Connection,
    ) -> Result<Response<Incoming>, Rejection> {
        let error = match self.upstream.send(request, connection).await {
            Ok(response) => {
                self.backend_outage.works();
                return Ok(response);
            }
            Err(error) => error,
        };
        // hyper reports an error in the body that we send as a user error. It means that the client
        // has disconnected.
        let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<hyper::Error>());
        if !causes.any(hyper::Error::is_user) {
            self.backend_outage.fails(format_args!("{error:#}"));
        }
        Err(Rejection::backend_failed())
    }

    /// Runs in a separate task. The approval is consumed, so the request continues and its result
    /// is reported even if the client disconnects.
    async fn forward_approved(
        self: Arc<Self>,
        request: Prepared,
        approval: ConsumedApproval,
    ) -> Result<Response<Incoming>, Rejection> {
        let (sender, receiver) = oneshot::channel();
        self.tasks.clone().spawn(async move {
            let response = self.forward(request, Connection::New).await;
            let status = response.as_ref().ok().map(Response::status);
            drop(sender.send(response));
            let result = match status {
                Some(status) if status.is_success() => proto::Result::Succeeded,
                Some(status) if status.is_client_error() => proto::Result::Failed,
                // A backend can fail or redirect after it has done the work.
                Some(_) | None => proto::Result::Unknown,
            };
            let detail = status.map_or("no response".to_owned(), |status| format!("HTTP {status}"));
            if let Err(fault) = approval.report(&self.authority, result, &detail).await {
                let why = fault.to_string();
                tracing::warn!(approval = %approval.id, why = %Sentence(&why), "cannot report a result");
            }
        });
        receiver.await.unwrap_or_else(|_| Err(Rejection::backend_failed()))
    }
}
