//! A tower layer that gates the routes of an HTTP server.
//!
//! Your function returns the operation for a request. Requests without one pass unchanged. Held
//! requests do not reach your handler; the layer answers them with JSON:
//!
//! | status | body | when |
//! |---|---|---|
//! | 202 | `{"status":"pending_approval","approval_id","action","reason"}`, with `url`, `blocked_reason` and `previous_denial_reason` unless they are empty | the approval is pending; the reason is the requester's |
//! | 403 | `{"status":"denied","approval_id","action","reason"}` and `Retry-After` | an approver denied it; the reason is theirs |
//! | 403 | `{"status":"refused","code","message"}` | the authority refused the call; the code is its `ErrorReason`, such as `STOPPED` |
//! | 400 | `{"status":"invalid","code","message"}` | the operation is invalid; the message says why |
//! | 503 | `{"status":"unavailable","code","message"}` | the authority is unavailable, rejects your credential or sends an invalid response; the log says why |
//!
//! If an approver has asked for a change, the first two also have `"change_requested":true`, and a
//! `message` that quotes the approver and says what to do.
//!
//! **Authenticate and authorise before this layer.** It uses the approval before it passes the
//! request on. If a later check refuses the user, the approval is used up and nothing was executed.
//!
//! An approval covers only the operation's context. So if the operation sets none, a request with a
//! query or a body gets 400. If neither changes what the handler does, set an empty context.
//!
//! The function sees a request without its body. If the body decides what happens, read it in the
//! handler, call [`Gate::require`] with its parameters as context, and answer held operations with
//! [`response`].
//!
//! The layer adds a [`RequestPermit`] to the extensions of a permitted request. Take the operation
//! from it, so that the handler executes what was approved, once, and never runs without the layer.
//! The handler finishes even if the client disconnects, but a disconnect ends the gate's wait for
//! a decision, which leaves the approval unused.
//!
//! The handler's status becomes the reported result, and [`Gate::close`] waits for these reports.
//! A success counts only when its [`ResponseBody`] has ended. After a 202, the layer reports
//! nothing, so that the job that you have queued can call [`Gate::report_result`].

use std::{
    future, mem,
    panic::resume_unwind,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use approval_api::question;
use futures_util::TryFutureExt;
use http::{HeaderValue, Request, Response, StatusCode, header, request::Parts};
use hyper::body::Body;
use parking_lot::Mutex;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tower_layer::Layer;
use tower_service::Service;
use tracing::Instrument;

use self::report::ReportGuard;
pub use self::report::ResponseBody;
use super::{Approval, ApprovalError, Error, Gate, Operation, Permit};

mod report;

const UNCOVERED_INPUT: &str = "the request has a query or a body, but the operation sets no \
    context, so an approval would not cover them: put the parameters into the context, or set an \
    empty context if the handler ignores them";

/// The operation of a request.
#[derive(Clone, Debug)]
pub enum Gating {
    /// The request needs no approval and passes unchanged.
    Ungated,
    /// The authority is asked about this operation.
    Gated(Operation),
    /// The request needs an approval but is malformed. It is refused for this reason.
    Invalid(String),
}

/// Proof that the authority permitted a request. Only this layer can create it. Clones share the
/// operation.
#[derive(Clone, Debug)]
pub struct RequestPermit(Arc<Mutex<Option<PermittedOperation>>>);

/// An operation to execute now, once.
#[derive(Debug)]
pub struct PermittedOperation {
    /// The approved operation.
    pub operation: Operation,
    /// The approval that was used. `None` if the policy requires none.
    pub approval: Option<Approval>,
}

impl RequestPermit {
    /// Takes the operation. Later calls return `None` and must not execute it: some other layer has
    /// repeated the request.
    pub fn take(&self) -> Option<PermittedOperation> {
        self.0.lock().take()
    }
}

/// Gates the operations that `operation_for` returns.
#[derive(Clone, Debug)]
pub struct GateLayer<F> {
    gate: Gate,
    operation_for: F,
}

impl<F: Fn(&Parts) -> Gating> GateLayer<F> {
    /// Creates a layer that asks the authority about the operations that `operation_for` returns.
    pub fn new(gate: Gate, operation_for: F) -> Self {
        Self { gate, operation_for }
    }
}

impl<S, F: Clone> Layer<S> for GateLayer<F> {
    type Service = GateService<S, F>;

    fn layer(&self, inner: S) -> Self::Service {
        GateService { inner, layer: self.clone() }
    }
}

/// A service behind the layer.
#[derive(Clone, Debug)]
pub struct GateService<S, F> {
    inner: S,
    layer: GateLayer<F>,
}

impl<S, F, ReqBody, ResBody> Service<Request<ReqBody>> for GateService<S, F>
where
    S: Service<Request<ReqBody>, Response = Response<ResBody>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    F: Fn(&Parts) -> Gating,
    ReqBody: Body + Send + 'static,
    ResBody: Body<Data: Send, Error: Send> + From<String> + Send + Unpin + 'static,
{
    type Response = Response<ResponseBody<ResBody>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<ReqBody>) -> Self::Future {
        // Call the instance that was polled ready, and keep its clone.
        let next = self.inner.clone();
        let mut inner = mem::replace(&mut self.inner, next);

        let (mut parts, body) = request.into_parts();
        let gating = match (self.layer.operation_for)(&parts) {
            Gating::Gated(operation) if !operation.has_context && has_input(&parts, &body) => {
                Gating::Invalid(UNCOVERED_INPUT.to_owned())
            }
            gating => gating,
        };
        let operation = match gating {
            Gating::Ungated => {
                let handled = inner.call(Request::from_parts(parts, body));
                return Box::pin(handled.map_ok(|response| response.map(ResponseBody::new)));
            }
            Gating::Gated(operation) => operation,
            Gating::Invalid(why) => {
                let held = ApprovalError::Call(Error::InvalidOperation(why));
                return Box::pin(async move { Ok(response(&held).map(ResponseBody::new)) });
            }
        };

        let gate = self.layer.gate.clone();
        let disconnected = CancellationToken::new();
        let disconnect_on_drop = disconnected.clone().drop_guard();
        let allow_and_execute = async move {
            let permit = match require_while_connected(&gate, operation, &disconnected).await {
                Ok(permit) => permit,
                Err(held) => return Ok(response(&held).map(ResponseBody::new)),
            };

            let operation = permit.operation().clone();
            let permitted = PermittedOperation { operation, approval: permit.approval().cloned() };
            parts.extensions.insert(RequestPermit(Arc::new(Mutex::new(Some(permitted)))));

            let guard = ReportGuard::new(permit, &parts, gate.servers.reports.token());
            let handled = inner.call(Request::from_parts(parts, body)).await;
            handled.map(|response| guard.report_response(response))
        };

        // This future is dropped when the client disconnects or an outer layer responds. The task
        // then stops waiting for a decision, and starts no new call to the authority. It finishes
        // any other call and the handler, so that the approval is not used for nothing.
        Box::pin(async move {
            let _disconnect_on_drop = disconnect_on_drop;
            let task = tokio::spawn(allow_and_execute.in_current_span());
            match task.await.map_err(JoinError::try_into_panic) {
                Ok(result) => result,
                Err(Ok(panic)) => resume_unwind(panic),
                // The runtime is shutting down and drops this future too.
                Err(Err(_)) => future::pending().await,
            }
        })
    }
}

/// Whether a request has a query or a body. A body of unknown length counts.
fn has_input(parts: &Parts, body: &impl Body) -> bool {
    let is_body_empty = body.is_end_stream() || body.size_hint().exact() == Some(0);
    !is_body_empty || parts.uri.query().is_some_and(|query| !query.is_empty())
}

/// Asks for a permit. Only the wait for a decision ends when the client disconnects.
///
/// The first call never waits, and is never cancelled, because it may be consuming an approval that
/// was given earlier.
async fn require_while_connected(
    gate: &Gate,
    operation: Operation,
    disconnected: &CancellationToken,
) -> Result<Permit, ApprovalError> {
    let first_call = gate.require(operation.clone());
    let answer = first_call.send(Duration::ZERO, || disconnected.is_cancelled()).await;
    if gate.servers.wait.is_zero() || !matches!(answer, Err(ApprovalError::Pending(_))) {
        return answer;
    }

    let waiting_call = gate.require(operation).into_future();
    disconnected.run_until_cancelled(waiting_call).await.unwrap_or(answer)
}

/// The HTTP response for a held operation. Handlers that call a [`Gate`] themselves can use it too.
pub fn response<B: From<String>>(held: &ApprovalError) -> Response<B> {
    let (code, body) = status_and_body(held);
    let mut response = Response::new(B::from(body.to_string()));
    *response.status_mut() = code;

    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let ApprovalError::Denied(denied) = held {
        // Rounded up, because a client that returns too early is refused again.
        let seconds =
            denied.retry_after.as_secs() + u64::from(denied.retry_after.subsec_nanos() > 0);
        headers.insert(header::RETRY_AFTER, seconds.into());
    }
    response
}

fn status_and_body(held: &ApprovalError) -> (StatusCode, serde_json::Value) {
    match held {
        ApprovalError::Pending(pending) => {
            let approval = &*pending.approval;
            let mut body = approval_body("pending_approval", approval, &approval.reason);
            for (name, value) in [
                ("url", &pending.url),
                ("blocked_reason", &pending.blocked_reason),
                ("previous_denial_reason", &pending.approval.previous_denial_reason),
            ] {
                if !value.is_empty() {
                    body[name] = value.as_str().into();
                }
            }
            if pending.requested_change().is_some() {
                // The sender of an HTTP request has no way to withdraw.
                add_question(&mut body, pending.message(question::ADVICE));
            }
            (StatusCode::ACCEPTED, body)
        }
        ApprovalError::Denied(denied) => {
            let mut body = approval_body("denied", &denied.approval, denied.reason());
            if denied.requested_change().is_some() {
                add_question(&mut body, denied.to_string());
            }
            (StatusCode::FORBIDDEN, body)
        }
        ApprovalError::Call(Error::InvalidOperation(why)) => {
            (StatusCode::BAD_REQUEST, error_body("invalid", "FIELD_INVALID", why))
        }
        ApprovalError::Call(error @ Error::Refused(status))
            if status.code() == Code::InvalidArgument =>
        {
            let code = error_code(error, "FIELD_INVALID");
            (StatusCode::BAD_REQUEST, error_body("invalid", &code, status.message()))
        }
        // The message stays in the log, because it can contain a stop's reason.
        ApprovalError::Call(error @ Error::Refused(_)) => {
            tracing::warn!(%error, reason = error.reason(), "an operation is refused");
            let message = "the approval authority refused the call";
            (StatusCode::FORBIDDEN, error_body("refused", &error_code(error, "REFUSED"), message))
        }
        ApprovalError::Call(
            error @ (Error::Unauthenticated(_) | Error::Unavailable(_) | Error::InvalidResponse(_)),
        ) => {
            tracing::warn!(%error, reason = error.reason(), "an operation is held");
            let message = "the approval authority is unavailable";
            (StatusCode::SERVICE_UNAVAILABLE, error_body("unavailable", "UNAVAILABLE", message))
        }
    }
}

fn approval_body(status: &str, approval: &Approval, reason: &str) -> serde_json::Value {
    serde_json::json!({
        "status": status,
        "approval_id": approval.id,
        "action": approval.action,
        "reason": reason,
    })
}

fn add_question(body: &mut serde_json::Value, message: String) {
    body["change_requested"] = true.into();
    body["message"] = message.into();
}

fn error_body(status: &str, code: &str, message: &str) -> serde_json::Value {
    serde_json::json!({
        "status": status,
        "code": code,
        "message": message,
    })
}

fn error_code(error: &Error, default: &str) -> String {
    match error.reason() {
        reason if reason.is_empty() => default.to_owned(),
        reason => reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Pending;

    #[test]
    fn pending_response_has_the_url_and_the_blocked_reason() {
        let pending = Pending {
            approval: Box::default(),
            url: "page".into(),
            blocked_reason: "nobody".into(),
        };
        let body = response::<String>(&ApprovalError::Pending(pending)).into_body();
        assert!(body.contains(r#""url":"page""#), "{body}");
        assert!(body.contains(r#""blocked_reason":"nobody""#), "{body}");
    }
}
