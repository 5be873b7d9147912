//! The platform's calls and the approver's, all through our client with its default deadline.

use std::{
    collections::HashMap,
    mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use approval_client::{
    ApprovalError, Builder, Error, Gate, Operation, Token, User, Verdict,
    proto::{ApprovalState, ListApprovalsRequest, ResumeRequest, StopRequest},
    subscribe::{EventType, Message, WatchApprovalsRequest, WatchStart},
};
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use parking_lot::Mutex;
use serde_json::json;
use tokio::{runtime::Runtime, task::JoinSet, time::sleep};

use super::{BIG_TENANT, subscriber::Subscriber, tenant};
use crate::balancers::deployment::Balancer;

const WAITING_CALLS: usize = 100;
const POLLERS: usize = 10;

/// The tenants that run cycles, and whose requests the approver watches.
const CYCLING_TENANTS: usize = 4;

/// The delay between two cycles of a tenant, two polls or two stops.
const INTERVAL: Duration = Duration::from_millis(500);

/// The only action that the approver approves.
const CYCLE_ACTION: &str = "delete_workspace";

/// A client with a thread of its own, like a separate process.
pub struct ClientProcess {
    tasks: JoinSet<()>,
    runtime: Option<Runtime>,
}

impl ClientProcess {
    fn new() -> Self {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        Self { tasks: JoinSet::new(), runtime: Some(runtime) }
    }

    fn spawn(&mut self, task: BoxFuture<'static, ()>) {
        self.tasks.spawn_on(task, self.runtime.as_ref().unwrap().handle());
    }

    /// Connects from this client's thread, so that the connections end with it.
    async fn connect(&self, builder: Builder) -> Gate {
        self.runtime.as_ref().unwrap().spawn(builder.connect()).await.unwrap().unwrap()
    }

    /// Ends all its calls and connections at once, and blocks until they have ended.
    pub fn kill(mut self) {
        self.assert_running();
        drop(self.runtime.take());
    }

    /// Its tasks run for ever, unless an assertion fails.
    pub fn assert_running(&mut self) {
        if let Some(ended) = self.tasks.try_join_next() {
            panic!("a task has ended: {ended:?}");
        }
    }
}

impl Drop for ClientProcess {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// What the clients have seen.
#[derive(Default)]
pub struct Observations {
    /// How often the operation of each approval has run.
    pub runs: Mutex<HashMap<String, usize>>,
    pub polls: Calls,
    pub approver: Calls,
    pub stops: AtomicUsize,
    next_operation: AtomicUsize,
}

#[derive(Default)]
pub struct Calls(Mutex<CallSummary>);

#[derive(Debug, Default)]
pub struct CallSummary {
    pub count: usize,
    pub failures: Vec<String>,
    /// Including the client's retries.
    pub slowest: Duration,
}

impl Calls {
    /// The calls since the last time that this was called.
    pub fn take(&self) -> CallSummary {
        mem::take(&mut self.0.lock())
    }

    /// Records a call. `None` if it has failed.
    async fn record<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let start = Instant::now();
        let result = call.await;

        let mut summary = self.0.lock();
        summary.count += 1;
        summary.slowest = summary.slowest.max(start.elapsed());
        result.map_err(|error| summary.failures.push(error.to_string())).ok()
    }
}

impl Observations {
    /// An operation that differs from all earlier ones.
    pub fn new_operation(&self, tenant: &str, workspace: &str, action: &str) -> Operation {
        let number = self.next_operation.fetch_add(1, Ordering::Relaxed);
        let operation = Operation::new(workspace, action, User::nobody());
        operation.namespace(tenant).context(json!({ "number": number }))
    }
}

pub fn gate_builder(balancer: &Balancer, subject: &str) -> Builder {
    let token = Token::fixed(&format!("{subject}-token-for-tests")).unwrap();
    Gate::builder(format!("https://{}", balancer.address))
        .ca_file(balancer.file("ca.pem"))
        .token(token)
}

/// Requests approval for operations that nobody decides, and retries during an outage.
pub async fn request_all(gate: &Gate, operations: Vec<Operation>) {
    let requests = stream::iter(operations).for_each_concurrent(32, async |operation| {
        prepare(gate, &operation).await;
    });
    requests.await;
}

/// Returns the id of the operation's request, and retries during an outage.
async fn prepare(gate: &Gate, operation: &Operation) -> String {
    loop {
        match gate.prepare_approval(operation).await {
            Err(Error::Unavailable(_)) => sleep(INTERVAL).await,
            response => return response.unwrap().approval.unwrap().id,
        }
    }
}

/// Starts the platform: its streams, waiting calls, pollers and cycles, all as one principal.
pub async fn start_platform(
    balancer: &Balancer,
    subscribers: &[Arc<Subscriber>],
    seen: &Arc<Observations>,
) -> ClientProcess {
    let mut platform = ClientProcess::new();
    let gate = platform.connect(gate_builder(balancer, "backend")).await;
    let patient = gate_builder(balancer, "backend").deadline(Duration::from_secs(40));
    let patient = platform.connect(patient.wait(Duration::from_secs(30))).await;

    for subscriber in subscribers {
        platform.spawn(subscriber.clone().run(gate.clone()).boxed());
    }
    for number in 0..WAITING_CALLS {
        platform.spawn(wait_in_vain(patient.clone(), tenant(number)).boxed());
    }
    for number in 0..POLLERS {
        platform.spawn(poll(gate.clone(), tenant(number), seen.clone()).boxed());
    }
    for number in 0..CYCLING_TENANTS {
        platform.spawn(run_cycles(patient.clone(), tenant(number), seen.clone()).boxed());
    }
    platform
}

async fn wait_in_vain(gate: Gate, tenant: String) {
    let operation = Operation::new("w1", "deprovision_workspace", User::nobody()).namespace(tenant);
    loop {
        match gate.require(operation.clone()).await {
            Err(ApprovalError::Pending(_)) => {}
            Err(ApprovalError::Call(Error::Unavailable(_))) => sleep(INTERVAL).await,
            other => panic!("nobody has decided: {other:?}"),
        }
    }
}

async fn poll(gate: Gate, namespace: String, seen: Arc<Observations>) {
    loop {
        seen.polls.record(list_pending(&gate, &namespace)).await;
        sleep(INTERVAL).await;
    }
}

async fn list_pending(gate: &Gate, namespace: &str) -> Result<(), Error> {
    let request = ListApprovalsRequest {
        namespace: namespace.to_owned(),
        states: vec![ApprovalState::Pending.into()],
        ..Default::default()
    };
    gate.list_approval_pages(request).next().await.unwrap().map(drop)
}

/// Two workers compete for each approval.
async fn run_cycles(gate: Gate, tenant: String, seen: Arc<Observations>) {
    loop {
        let operation = seen.new_operation(&tenant, "w1", CYCLE_ACTION);
        let id = prepare(&gate, &operation).await;
        tokio::join!(run(&gate, &operation, &id, &seen), run(&gate, &operation, &id, &seen));
        sleep(INTERVAL).await;
    }
}

async fn run(gate: &Gate, operation: &Operation, id: &str, seen: &Observations) {
    loop {
        match gate.require(operation.clone()).approval_id(id).await {
            Ok(_permit) => return *seen.runs.lock().entry(id.to_owned()).or_default() += 1,
            Err(ApprovalError::Pending(_)) => {}
            Err(ApprovalError::Call(Error::Unavailable(_))) => sleep(INTERVAL).await,
            Err(ApprovalError::Call(error)) if error.state().as_deref() == Some("CONSUMED") => {
                return;
            }
            Err(other) => panic!("{id}: {other:?}"),
        }
    }
}

/// Starts an approver who watches, decides, lists and stops.
pub async fn start_approver(balancer: &Balancer, seen: &Arc<Observations>) -> ClientProcess {
    let mut approver = ClientProcess::new();
    let gate = approver.connect(gate_builder(balancer, "alice")).await;
    for number in 0..CYCLING_TENANTS {
        approver.spawn(approve_cycles(gate.clone(), tenant(number), seen.clone()).boxed());
    }
    approver.spawn(stop_and_resume(gate, seen.clone()).boxed());
    approver
}

async fn approve_cycles(gate: Gate, namespace: String, seen: Arc<Observations>) {
    let start = WatchStart::Pending.into();
    let mut subscription =
        gate.subscribe(WatchApprovalsRequest { namespace, start, ..Default::default() });
    loop {
        let request = match subscription.next().await.unwrap().0 {
            Message::PendingApproval(approval) => approval,
            Message::Event(event) if event.r#type() == EventType::Requested => {
                event.approval().unwrap().clone()
            }
            Message::Event(_) | Message::Bookmark(_) => continue,
        };
        if request.action != CYCLE_ACTION {
            continue;
        }

        loop {
            let approve = gate.decide(&request, Verdict::Approve { reason: None });
            let approve = approve.map(|result| done_unless_failed(result, "NOT_PENDING"));
            if seen.approver.record(approve).await.is_some() {
                break;
            }
        }
    }
}

async fn stop_and_resume(gate: Gate, seen: Arc<Observations>) {
    let namespace = BIG_TENANT.to_owned();
    let reason = "a drill".to_owned();
    loop {
        sleep(INTERVAL).await;
        seen.approver.record(list_pending(&gate, &namespace)).await;

        let stop = gate.stop(StopRequest {
            namespace: namespace.clone(),
            workspace_id: "sandbox".to_owned(),
            reason: reason.clone(),
            ..Default::default()
        });
        let Some(stopped) = seen.approver.record(stop).await else { continue };
        seen.stops.fetch_add(1, Ordering::Relaxed);

        let resume = gate.resume(ResumeRequest {
            namespace: namespace.clone(),
            stop_id: stopped.stop.unwrap().id,
            reason: reason.clone(),
        });
        seen.approver
            .record(resume.map(|result| done_unless_failed(result, "STOP_NOT_FOUND")))
            .await;
    }
}

/// After a lost response, a retry is refused with `already_done` as its reason.
fn done_unless_failed<T>(result: Result<T, Error>, already_done: &str) -> Result<(), Error> {
    match result {
        Err(error) if error.reason() != already_done => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
