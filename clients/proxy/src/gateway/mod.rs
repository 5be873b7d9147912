//! Handles one request: checks it, forwards it to the backend, and reports the result.

use std::{sync::Arc, time::Duration};

use approval_api::{ask_again, escape::Sentence, ext_authz::RejectionKind};
use approval_client::proto::ReportResultRequest;
use approval_core::approval::gate::Consumes;
use http::{HeaderValue, Request, Response, StatusCode, header::ACCEPT_ENCODING};
use http_body_util::{Either, Full};
use hyper::{body::Incoming, upgrade::OnUpgrade};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{copy, split},
    sync::{Semaphore, oneshot},
    time::{Instant, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::codegen::Bytes;
use uuid::Uuid;

use super::{
    check::{CallKind, Checked, Checker, ConsumedApproval, Waited},
    client::{Busy, Client},
    grpc,
    outcome::{PendingOutcome, Protocol},
    pool::Connection,
    record::{self, METRICS, RequestRecord},
    rejection::Rejection,
    request::{Prepared, Rules},
    response::ResponseBody,
    result::{BackendOutcome, Report},
    status::StatusQuery,
    upstream::{Failure, Upstream},
};

mod status_url;

/// Ends a loop, as between two authorities with different databases behind one address.
const MAX_LOST_REQUESTS: u32 = 5;

pub(super) type ReplyBody = Either<ResponseBody, Full<Bytes>>;
type Reply = Response<ReplyBody>;

pub(super) struct Gateway {
    pub(super) rules: Rules,
    checker: Checker,
    upstream: Upstream,
    /// Reserved before a check, so that no approval is spent on a request that cannot be sent.
    backend_capacity: Arc<Semaphore>,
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
    record: RequestRecord,
    client: Client,
    /// A check that outlives its client still counts against the limit of connections.
    busy: Busy,
    /// How many of its requests for approval a failover or a restore has ended.
    lost_requests: u32,
}

/// What follows a check.
enum Step {
    Reply(Reply),
    /// The request needs no approval.
    Forward(Box<Exchange>),
    ReadBody(Box<Exchange>),
    /// It may wait this long for the decision about this approval.
    Wait(Box<Exchange>, Uuid, Duration),
    /// See [`Checked::Lost`].
    AskAgain(Box<Exchange>),
}

impl Gateway {
    pub(super) fn new(
        rules: Rules,
        checker: Checker,
        upstream: Upstream,
        max_requests: usize,
    ) -> Self {
        let draining = CancellationToken::new();
        let closing = CancellationToken::new();
        let backend_capacity = Arc::new(Semaphore::new(max_requests));
        Self {
            rules,
            checker,
            upstream,
            backend_capacity,
            tasks: TaskTracker::new(),
            draining,
            closing,
        }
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
    ) -> (Reply, Option<Busy>) {
        let mut record = RequestRecord::new(&request);
        let Some(mut client) = client.admit() else {
            return (reject(record, Rejection::unavailable("too many requests are open")), None);
        };
        let request = match self.rules.read(request).await {
            Ok(request) => request,
            Err(rejection) => return (reject(record, rejection), None),
        };
        record.user = Some(request.user.clone());
        if let Some(query) = StatusQuery::parse(&request.method, &request.target) {
            let busy = client.busy();
            let exchange =
                Exchange { request, record, busy: client.busy(), client, lost_requests: 0 };
            return (Box::pin(self.serve_status(exchange, query)).await, Some(busy));
        }

        let Ok(reservation) = self.backend_capacity.clone().try_acquire_owned() else {
            request.body.discard();
            return (reject(record, Rejection::unavailable("too many requests are open")), None);
        };
        client.reservation = Some(Arc::new(reservation));
        let busy = client.busy();
        let exchange = Exchange { request, record, busy: client.busy(), client, lost_requests: 0 };
        (self.pass(Box::new(exchange)).await, Some(busy))
    }

    /// hyper drops this future when the client disconnects.
    async fn pass(self: &Arc<Self>, mut exchange: Box<Exchange>) -> Reply {
        let mut consumes = Consumes::Any;
        let mut wait_end = None;
        loop {
            if exchange.request.is_past_deadline() {
                return exchange.reject(Rejection::past_deadline());
            }

            let (sender, step) = oneshot::channel();
            self.tasks.spawn(self.clone().check(exchange, consumes, sender));
            let next = match step.await {
                Ok(Step::Reply(reply)) => return reply,
                Ok(Step::Forward(exchange)) => return self.forward_allowed(*exchange).await,
                Ok(Step::ReadBody(returned)) => {
                    exchange = returned;
                    let deadline = exchange.request.deadline;
                    exchange.request.body.read(deadline).await.map(|()| consumes)
                }
                Ok(Step::Wait(returned, approval, duration)) => {
                    exchange = returned;
                    let is_resumed = wait_end.is_some();
                    let until = *wait_end.get_or_insert_with(|| Instant::now() + duration);
                    let waiting = self.checker.wait(&exchange.request, approval, until, is_resumed);
                    match Box::pin(self.unless_abandoned(&exchange, waiting)).await {
                        Ok(Waited::Approved) => Ok(Consumes::Only(approval)),
                        Ok(Waited::Lost) => exchange.ask_again(),
                        Err(rejection) => Err(rejection),
                    }
                }
                Ok(Step::AskAgain(returned)) => {
                    exchange = returned;
                    exchange.ask_again()
                }
                Err(_panic) => return Rejection::backend_failed().0.map(Either::Right),
            };

            consumes = match next {
                Ok(consumes) => consumes,
                Err(rejection) => return exchange.reject(rejection),
            };
        }
    }

    /// Runs in its own task, because it may consume an approval, which must then get a result. A
    /// client's resets also never reach the connection to the authority, which all requests share.
    async fn check(
        self: Arc<Self>,
        mut exchange: Box<Exchange>,
        consumes: Consumes,
        next: oneshot::Sender<Step>,
    ) {
        let step = match self.checker.check(&exchange.request, consumes, &exchange.record).await {
            Checked::Allowed(changes) => {
                if exchange.request.upgrade.is_some() && !changes.may_upgrade {
                    let request = exchange.record.request();
                    tracing::warn!(%request, "dropped an upgrade, because no route allows this WebSocket");
                }
                exchange.request.apply(changes);
                Step::Forward(exchange)
            }
            Checked::Approved { changes, approval, is_exclusive, kind } => {
                exchange.request.apply(changes);
                // Boxed, so that other requests need no memory for it.
                return Box::pin(self.execute(*exchange, approval, is_exclusive, kind, next)).await;
            }
            Checked::Pending(approval, duration) => {
                exchange.record.outcome = RejectionKind::Pending.label().into();
                exchange.record.approval = Some(approval);
                Step::Wait(exchange, approval, duration)
            }
            Checked::Lost => Step::AskAgain(exchange),
            Checked::NeedsBody => Step::ReadBody(exchange),
            Checked::Rejected(rejection) => Step::Reply(exchange.reject(rejection)),
        };
        drop(next.send(step));
    }

    /// Waits for the authority while the client is connected, and its token is valid.
    async fn unless_abandoned<T>(
        &self,
        exchange: &Exchange,
        waiting: impl Future<Output = Result<T, Rejection>>,
    ) -> Result<T, Rejection> {
        let answer = tokio::select! {
            biased;
            () = exchange.client.disconnected(), if exchange.request.body.is_complete() => {
                return Err(Rejection::abandoned());
            }
            () = self.draining.cancelled() => {
                return Err(Rejection::unavailable("the proxy is shutting down"));
            }
            answer = waiting => answer?,
        };
        self.rules.authenticate_again(&exchange.request)?;
        Ok(answer)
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
        Exchange { request, mut record, client, .. }: Exchange,
        approval: ConsumedApproval,
        is_exclusive: bool,
        kind: CallKind,
        next: oneshot::Sender<Step>,
    ) {
        (record.outcome, record.approval) = (record::APPROVED.into(), Some(approval.id));
        let has_left = next.is_closed() || request.body.is_complete() && client.has_disconnected();
        let protocol = Protocol {
            kind,
            is_grpc: record.grpc_type.is_some(),
            is_connect_stream: grpc::is_connect_stream(&request.headers),
        };

        let mut sent = if self.closing.is_cancelled() {
            Err(Failure::NotSent("the proxy is shutting down"))
        } else if has_left {
            Err(Failure::NotSent("the client has disconnected"))
        } else if request.is_past_deadline() {
            Err(Failure::NotSent("its deadline has passed"))
        } else {
            self.send_approved(request, kind).await
        };

        let outcome = match &mut sent {
            Ok(response) => PendingOutcome::of(response, protocol),
            Err(failure) => PendingOutcome::Known(BackendOutcome::Failure(*failure)),
        };
        drop(next.send(Step::Reply(match sent {
            Ok(response) => self.reply(record, response),
            Err(failure) => reject(record, failure.into()),
        })));
        drop(client);

        let outcome = outcome.wait(&self.closing).await;
        self.report_result(approval, outcome, is_exclusive).await;
    }

    async fn send_approved(
        &self,
        mut request: Prepared,
        kind: CallKind,
    ) -> Result<Response<ResponseBody>, Failure> {
        if let Some(deadline) = request.deadline {
            deadline.write(&mut request.headers);
        }
        if kind == CallKind::Graphql {
            // The result is in the body.
            request.headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        self.rules.add_credential(&mut request);

        let sending = self.upstream.send(request, Connection::New);
        self.closing.run_until_cancelled(sending).await.unwrap_or(Err(Failure::NoResponse))
    }

    async fn report_result(
        &self,
        approval: ConsumedApproval,
        outcome: BackendOutcome,
        is_exclusive: bool,
    ) {
        let (result, detail) = match outcome.report(is_exclusive) {
            Report::Send(result, detail) => (result, detail),
            Report::Queued => return,
            Report::InDoubt => {
                METRICS.approvals_in_doubt.inc();
                return;
            }
        };

        let report = ReportResultRequest {
            namespace: approval.namespace,
            approval_id: approval.id.to_string(),
            result: result.into(),
            detail: detail.clone(),
        };
        if let Err(error) = self.checker.authority.gate.report_result(report).await {
            METRICS.approvals_in_doubt.inc();
            let why = error.to_string();
            tracing::warn!(approval = %approval.id, detail, why = %Sentence(&why), "cannot report a result");
        }
    }

    fn reply(&self, mut record: RequestRecord, mut response: Response<ResponseBody>) -> Reply {
        record.status = Some(response.status());
        self.rules.remove_sessions(response.headers_mut());
        response.map(Either::Left)
    }
}

impl Exchange {
    /// Starts over after a failover or a restore. The request was never allowed, so it has not run.
    fn ask_again(&mut self) -> Result<Consumes, Rejection> {
        self.lost_requests += 1;
        if self.lost_requests > MAX_LOST_REQUESTS {
            return Err(Rejection::unavailable(
                "the authority keeps losing the request for approval",
            ));
        }

        let request = self.record.request();
        tracing::info!(%request, "{}", ask_again::NOTICE);
        self.request.id = Uuid::new_v4();
        Ok(Consumes::Any)
    }

    fn reject(self, rejection: Rejection) -> Reply {
        let rejection = rejection.for_tool_call(&self.request.body.checked());
        self.request.body.discard();
        reject(self.record, rejection)
    }
}

fn reject(mut record: RequestRecord, rejection: Rejection) -> Reply {
    let is_approved = record.outcome == record::APPROVED;
    record.outcome = rejection.label().to_owned().into();
    record.status = Some(rejection.0.status());
    record.approval = rejection.approval().or(record.approval);
    let rejection = match record.grpc_type.take() {
        Some(content_type) => rejection.into_grpc(content_type, is_approved),
        None => rejection.in_format(record.error_format),
    };
    rejection.0.map(Either::Right)
}

/// Copies the messages of a WebSocket until one side closes it. The protocol has no half-open
/// state, and the other side must not keep the connection forever.
async fn tunnel(client: OnUpgrade, backend: OnUpgrade, _busy: Busy) {
    let Ok((client, backend)) = tokio::try_join!(client, backend) else { return };
    let (mut from_client, mut to_client) = split(TokioIo::new(client));
    let (mut from_backend, mut to_backend) = split(TokioIo::new(backend));
    tokio::select! {
        _ = copy(&mut from_client, &mut to_backend) => {}
        _ = copy(&mut from_backend, &mut to_client) => {}
    }
}
