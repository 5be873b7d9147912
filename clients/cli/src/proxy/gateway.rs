//! Handles one request: checks it, forwards it to the backend, and reports the result.

use std::{sync::Arc, time::Duration};

use approval_api::{escape::Sentence, ext_authz::RejectionKind, proto};
use approval_core::approval::gate::Consumes;
use approval_runtime::connections::BusyGuard;
use http::{Request, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::{body::Incoming, upgrade::OnUpgrade};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{copy, split},
    sync::oneshot,
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::codegen::Bytes;
use uuid::Uuid;

use super::{
    check::{Checked, Checker},
    client::Client,
    record::{self, METRICS, Record},
    rejection::Rejection,
    request::{Prepared, Rules},
    upstream::{Connection, Failure, Upstream},
};
use crate::check_call::ConsumedApproval;

type Reply = Response<Either<Incoming, Full<Bytes>>>;

pub(super) struct Gateway {
    pub(super) rules: Rules,
    checker: Checker,
    upstream: Upstream,
    /// The connections of clients, the checks, and the approved requests until their results are
    /// reported.
    pub(super) tasks: TaskTracker,
    /// Cancelled when the shutdown begins.
    pub(super) draining: CancellationToken,
    /// Cancelled when its grace period is over.
    pub(super) closing: CancellationToken,
}

/// A request in progress.
struct Exchange {
    request: Prepared,
    record: Record,
    client: Client,
    /// A check that outlives its client still counts against the limit of connections.
    busy: BusyGuard,
}

/// What follows a check.
enum Step {
    Reply(Reply),
    /// The request needs no approval.
    Forward(Box<Exchange>),
    Wait(Box<Exchange>, Uuid),
}

impl Gateway {
    pub(super) fn new(rules: Rules, checker: Checker, upstream: Upstream) -> Self {
        let (draining, closing) = (CancellationToken::new(), CancellationToken::new());
        Self { rules, checker, upstream, tasks: TaskTracker::new(), draining, closing }
    }

    /// Closes idle connections at once, and the others after `grace`. Then it waits only for the
    /// calls to the authority, so that each consumed approval gets a result.
    pub(super) async fn drain(&self, grace: Duration) {
        self.draining.cancel();
        self.tasks.close();
        if timeout(grace, self.tasks.wait()).await.is_err() {
            tracing::warn!("the grace period is over: closing the remaining connections");
            self.closing.cancel();
            self.tasks.wait().await;
        }
    }

    /// A connection counts as idle until its request is read and authenticated, so that stalled
    /// clients cannot take all slots. The guard must be kept until the response is sent.
    pub(super) async fn respond(
        self: &Arc<Self>,
        request: Request<Incoming>,
        client: &Client,
    ) -> (Reply, Option<BusyGuard>) {
        let mut record = Record::new(&request);
        let request = match self.rules.read(request).await {
            Ok(request) => request,
            Err(rejection) => return (reject(record, rejection), None),
        };
        record.user = Some(request.user.clone());
        let busy = client.busy();
        let exchange = Exchange { request, record, client: client.clone(), busy: client.busy() };
        (self.pass(Box::new(exchange)).await, Some(busy))
    }

    /// hyper drops this future when the client disconnects.
    async fn pass(self: &Arc<Self>, mut exchange: Box<Exchange>) -> Reply {
        let mut consumes = Consumes::Any;
        loop {
            let (sender, step) = oneshot::channel();
            self.tasks.spawn(self.clone().check(exchange, consumes, sender));
            let approval;
            (exchange, approval) = match step.await {
                Ok(Step::Reply(reply)) => return reply,
                Ok(Step::Forward(exchange)) => return self.forward_allowed(*exchange).await,
                Ok(Step::Wait(exchange, approval)) => (exchange, approval),
                Err(_panic) => return Rejection::backend_failed().0.map(Either::Right),
            };
            if let Err(rejection) = Box::pin(self.wait(&exchange, approval)).await {
                return exchange.reject(rejection);
            }
            consumes = Consumes::Only(approval);
        }
    }

    /// Runs in its own task, because it may consume an approval, which must then get a result.
    async fn check(
        self: Arc<Self>,
        mut exchange: Box<Exchange>,
        consumes: Consumes,
        next: oneshot::Sender<Step>,
    ) {
        let step = match self.checker.check(&exchange.request, consumes, &exchange.record).await {
            Checked::Allowed { changes, may_upgrade } => {
                if exchange.request.upgrade.is_some() && !may_upgrade {
                    let request = exchange.record.request();
                    tracing::warn!(%request, "dropped an upgrade, because no route allows this WebSocket");
                }
                exchange.request.apply(changes, may_upgrade);
                Step::Forward(exchange)
            }
            Checked::Approved { changes, approval, is_exclusive } => {
                exchange.request.apply(changes, false);
                // Boxed, so that other requests need no memory for it.
                return Box::pin(self.execute(*exchange, approval, is_exclusive, next)).await;
            }
            Checked::Pending(approval) => {
                exchange.record.outcome = RejectionKind::Pending.label().into();
                exchange.record.approval = Some(approval);
                Step::Wait(exchange, approval)
            }
            Checked::Rejected(rejection) => Step::Reply(exchange.reject(rejection)),
        };
        drop(next.send(step));
    }

    async fn wait(&self, exchange: &Exchange, approval: Uuid) -> Result<(), Rejection> {
        tokio::select! {
            biased;
            () = exchange.client.disconnected(), if exchange.request.body.is_complete() => {
                return Err(Rejection::abandoned());
            }
            () = self.draining.cancelled() => {
                return Err(Rejection::unavailable("the proxy is shutting down"));
            }
            decided = self.checker.wait(&exchange.request, approval) => decided?,
        }
        self.rules.authenticate_again(&exchange.request)
    }

    async fn forward_allowed(&self, exchange: Exchange) -> Reply {
        let Exchange { mut request, mut record, busy, .. } = exchange;
        record.outcome = record::ALLOWED.into();
        let upgrade = request.upgrade.clone();
        self.rules.add_credential(&mut request);
        let mut response = match self.upstream.send(request, Connection::Pooled).await {
            Ok(response) => response,
            Err(failure) => return reject(record, failure.into()),
        };
        if let Some(client) = upgrade
            && response.status() == StatusCode::SWITCHING_PROTOCOLS
        {
            record.outcome = record::WEBSOCKET.into();
            let tunnel = tunnel(client, hyper::upgrade::on(&mut response), busy);
            self.tasks.spawn(self.closing.clone().run_until_cancelled_owned(tunnel));
        }
        self.reply(record, response)
    }

    /// Forwards an approved request, and reports its result. Once it is being sent, it continues
    /// even if the client disconnects.
    async fn execute(
        &self,
        Exchange { mut request, mut record, client, .. }: Exchange,
        approval: ConsumedApproval,
        is_exclusive: bool,
        next: oneshot::Sender<Step>,
    ) {
        (record.outcome, record.approval) = (record::APPROVED.into(), Some(approval.id));
        let has_left = next.is_closed() || request.body.is_complete() && client.has_disconnected();
        let sent = if self.closing.is_cancelled() {
            Err(Failure::NotSent("the proxy is shutting down"))
        } else if has_left {
            Err(Failure::NotSent("the client has disconnected"))
        } else {
            self.rules.add_credential(&mut request);
            let sending = self.upstream.send(request, Connection::New);
            self.closing.run_until_cancelled(sending).await.unwrap_or(Err(Failure::NoResponse))
        };
        let report = report(sent.as_ref().map(Response::status), is_exclusive);
        if report.is_none() {
            METRICS.approvals_in_doubt.inc();
        }
        drop(next.send(Step::Reply(match sent {
            Ok(response) => self.reply(record, response),
            Err(failure) => reject(record, failure.into()),
        })));
        drop(client);
        let Some((result, detail)) = report else { return };
        if let Err(error) = approval.report(&self.checker.authority, result, &detail).await {
            METRICS.approvals_in_doubt.inc();
            let why = error.to_string();
            tracing::warn!(approval = %approval.id, detail, why = %Sentence(&why), "cannot report a result");
        }
    }

    fn reply(&self, mut record: Record, mut response: Response<Incoming>) -> Reply {
        record.status = Some(response.status());
        self.rules.remove_sessions(response.headers_mut());
        response.map(Either::Left)
    }
}

impl Exchange {
    fn reject(self, rejection: Rejection) -> Reply {
        self.request.body.discard();
        reject(self.record, rejection)
    }
}

fn reject(mut record: Record, rejection: Rejection) -> Reply {
    record.outcome = rejection.label().to_owned().into();
    record.status = Some(rejection.0.status());
    record.approval = rejection.approval().or(record.approval);
    rejection.0.map(Either::Right)
}

/// The result of an approved request, and its detail.
fn report(
    sent: Result<StatusCode, &Failure>,
    is_exclusive: bool,
) -> Option<(proto::OperationResult, String)> {
    Some(match sent {
        Ok(status) if status.is_success() => {
            (proto::OperationResult::Succeeded, format!("HTTP {status}"))
        }
        Ok(status) if status.is_client_error() && is_exclusive => {
            (proto::OperationResult::Failed, format!("HTTP {status}"))
        }
        // A backend can fail or redirect after it has done the work. It also refuses a request
        // while another one with its key runs, whose success can replace only an unknown result.
        Ok(status) => (proto::OperationResult::Unknown, format!("HTTP {status}")),
        Err(Failure::NoResponse) => (proto::OperationResult::Unknown, "no response".to_owned()),
        Err(Failure::NotSent(why)) if is_exclusive => {
            (proto::OperationResult::Failed, format!("not sent: {why}"))
        }
        // Another request with the same key may have run, or still can.
        Err(Failure::NotSent(_)) => return None,
    })
}

/// Copies the messages of a WebSocket until one side closes it. The protocol has no half-open
/// state, and the other side must not keep the connection forever.
async fn tunnel(client: OnUpgrade, backend: OnUpgrade, _busy: BusyGuard) {
    let Ok((client, backend)) = tokio::try_join!(client, backend) else { return };
    let (mut from_client, mut to_client) = split(TokioIo::new(client));
    let (mut from_backend, mut to_backend) = split(TokioIo::new(backend));
    tokio::select! {
        _ = copy(&mut from_client, &mut to_backend) => {}
        _ = copy(&mut from_backend, &mut to_client) => {}
    }
}
