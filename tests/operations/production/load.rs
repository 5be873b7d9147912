//! A deployment in use: callers of gates, an approver who follows a subscription, and a subscriber.
//! Everything that they receive is recorded, and later compared with the database.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use approval_client::{
    ApprovalError, Builder, Gate, Operation, User,
    proto::{WatchApprovalsResponse, WatchStart},
    subscribe::{EventType, Message},
};
use approval_core::approval::{Decision, OperationResult};
use futures_util::future::join_all;
use jiff::SignedDuration;
use parking_lot::Mutex;
use test_support::{
    database::connect,
    gate::gate_of,
    harness::Caller,
    history::{
        check::check,
        client::{failure_answer, make, seen},
        outcome::read,
        record::{self, Answer, Ask, Call, History, Row, Seen, Terms},
    },
    server::Process,
    stream_check::{EventCoverage, check_log, check_stream, log},
    watch::{from, revision},
};
use tokio::{sync::watch, task::JoinHandle, time::timeout};
use uuid::Uuid;

const WORKERS: usize = 6;
const ACTION: &str = "secret_write";
const BACKEND: &str = "tokens:backend";
const APPROVER: &str = "tokens:alice";

/// Enough that some must have started after all earlier ones had finished.
const PROGRESS_COUNT: usize = 2 * WORKERS;

/// Longer than anything here takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The delay before a failed verdict is retried.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The terms of the tests' policy.
fn terms() -> Terms {
    Terms {
        quorums: [(ACTION.to_owned(), 1)].into(),
        pending_ttl: SignedDuration::from_hours(24),
        approved_ttl: SignedDuration::from_hours(1),
        deny_cooldown: SignedDuration::from_mins(15),
        max_pending: 100,
        ..Terms::default()
    }
}

/// Everybody who uses the deployment.
pub struct Load {
    recorder: Arc<Recorder>,
    workers: (watch::Sender<bool>, Vec<JoinHandle<()>>),
    approver: (watch::Sender<bool>, JoinHandle<()>),
    subscriber: (watch::Sender<Option<i64>>, JoinHandle<Vec<WatchApprovalsResponse>>),
}

/// Everything that the clients received.
struct Recorder {
    began: Instant,
    calls: Mutex<Vec<Call>>,
    /// Operations that were let through, executed and reported, of each worker.
    executed: watch::Sender<[usize; WORKERS]>,
    /// The errors for which operations were held or reports were lost.
    faults: watch::Sender<Vec<String>>,
}

impl Recorder {
    fn write(&self, began: Duration, by: &str, ask: Ask, answer: Answer) {
        let call = Call { began, ended: self.began.elapsed(), by: by.to_owned(), ask, answer };
        self.calls.lock().push(call);
    }

    fn record_error(&self, fault: &dyn std::fmt::Display) -> Answer {
        self.faults.send_modify(|faults| faults.push(fault.to_string()));
        Answer::Unknown
    }
}

impl Load {
    /// Starts the load on servers that share a database. Each gate knows all servers.
    pub async fn start(servers: &[SocketAddr], change: impl Fn(Builder) -> Builder) -> Self {
        let recorder = Arc::new(Recorder {
            began: Instant::now(),
            calls: Mutex::default(),
            executed: watch::Sender::default(),
            faults: watch::Sender::default(),
        });
        let (over, _) = watch::channel(false);
        let mut workers = Vec::new();
        for worker in 0..WORKERS {
            // Half of them begin at the other one.
            let first = worker % servers.len();
            let servers = [&servers[first..], &servers[..first]].concat();
            let gate = gate_of("backend", &servers, &change).await;
            workers.push(tokio::spawn(work(worker, gate, recorder.clone(), over.subscribe())));
        }
        let (decided, deciding) = watch::channel(false);
        let gate = gate_of("alice", servers, |builder| builder).await;
        let callers = servers.iter().map(|server| Caller::lazy(*server, "alice")).collect();
        let approver = tokio::spawn(approve(gate, callers, recorder.clone(), deciding));
        let (end, ending) = watch::channel(None);
        let gate = gate_of("viewer", servers, |builder| builder).await;
        let subscriber = tokio::spawn(follow(gate, ending));
        Self {
            recorder,
            workers: (over, workers),
            approver: (decided, approver),
            subscriber: (end, subscriber),
        }
    }

    /// The time, as it is recorded.
    pub fn now(&self) -> Duration {
        self.recorder.began.elapsed()
    }

    /// Waits until operations that were requested after this call have run.
    pub async fn until_progress(&self) {
        let mut executed = self.recorder.executed.subscribe();
        // Two more of each: the second was asked for after this.
        let before = *executed.borrow();
        let each =
            |now: &[usize; WORKERS]| now.iter().zip(before).all(|(now, then)| *now >= then + 2);
        let until_progress = timeout(TEST_TIMEOUT, executed.wait_for(each)).await;
        let Ok(executed) = until_progress else { panic!("it stands still: {:?}", self.faults()) };
        executed.expect("there is a sender");
    }

    /// Waits until operations that were requested after this call are held because no server
    /// responds.
    pub async fn is_held(&self) {
        let mut faults = self.recorder.faults.subscribe();
        let enough = faults.borrow().len() + PROGRESS_COUNT;
        let held = timeout(TEST_TIMEOUT, faults.wait_for(|faults| faults.len() >= enough)).await;
        held.unwrap().expect("there is a sender");
    }

    pub fn faults(&self) -> Vec<String> {
        self.recorder.faults.borrow().clone()
    }

    /// Stops the clients and then the servers. Compares the records with the database and returns
    /// every call.
    pub async fn end(self, servers: Vec<Process>, url: &str) -> Vec<Call> {
        let (over, workers) = self.workers;
        over.send_replace(true);
        for worker in join_all(workers).await {
            worker.unwrap();
        }
        let (over, approver) = self.approver;
        over.send_replace(true);
        approver.await.unwrap();

        // All writers have stopped, so the log is complete.
        let log = log(url).await;
        let (end, subscriber) = self.subscriber;
        end.send_replace(log.last().map(|last| last.revision));
        let received = timeout(TEST_TIMEOUT, subscriber).await.unwrap().unwrap();
        assert_eq!(check_stream(&received, EventCoverage::All), []);
        assert_eq!(check_log(&received, &log), []);

        drop(servers);
        let (events, rows) = read(&connect(url).await).await;
        let calls = std::mem::take(&mut *self.recorder.calls.lock());
        let calls = with_keys(calls, &rows);
        println!(
            "{} calls, {} operations executed, {} events in {} messages, {} faults",
            calls.len(),
            self.recorder.executed.borrow().iter().sum::<usize>(),
            events.len(),
            received.len(),
            self.recorder.faults.borrow().len(),
        );
        let history = History { calls, events, rows, terms: terms(), ..History::default() };
        let broken = check(&history);
        let first: Vec<_> = broken.iter().take(5).collect();
        assert!(broken.is_empty(), "{} violations, such as {first:#?}", broken.len());
        history.calls
    }
}

/// Requests operations in sequence, retries each until it is allowed, and reports its result.
async fn work(worker: usize, gate: Gate, recorder: Arc<Recorder>, over: watch::Receiver<bool>) {
    for number in 0.. {
        let operation = record::Operation {
            workspace: format!("w{worker}-{number}"),
            action: ACTION.to_owned(),
            context: "{}".to_owned(),
            requested_by: BACKEND.to_owned(),
            on_behalf_of: String::new(),
        };
        let permit = loop {
            if *over.borrow() {
                return;
            }
            let began = recorder.began.elapsed();
            let asked = Operation::new(&operation.workspace, ACTION, User::nobody());
            let outcome = gate.require(asked).await;
            let answer = match &outcome {
                Ok(permit) => Answer::LetThrough { seen: seen(permit.approval()), replayed: false },
                Err(ApprovalError::Pending(pending)) => {
                    Answer::Held(seen(Some(&*pending.approval)))
                }
                Err(held) => recorder.record_error(held),
            };
            recorder.write(
                began,
                BACKEND,
                Ask::Require { operation: operation.clone(), key: None },
                answer,
            );
            if let Ok(permit) = outcome {
                break permit;
            }
        };
        let consumed = seen(permit.approval());
        let began = recorder.began.elapsed();
        let answer = match permit.report(approval_client::OperationResult::Succeeded).await {
            Ok(()) => Answer::Done(Seen { version: consumed.version + 1, ..consumed }),
            Err(fault) => recorder.record_error(&fault),
        };
        let result = OperationResult::Succeeded;
        let ask = Ask::Report { approval: consumed.approval, result };
        recorder.write(began, BACKEND, ask, answer);
        recorder.executed.send_modify(|executed| executed[worker] += 1);
    }
}

/// Approves requests at any server that answers.
async fn approve(
    gate: Gate,
    callers: Vec<Caller>,
    recorder: Arc<Recorder>,
    mut over: watch::Receiver<bool>,
) {
    let mut subscription = gate.subscribe(from(WatchStart::Oldest));
    loop {
        let message = tokio::select! {
            next = subscription.next() => next.unwrap().0,
            _ = over.wait_for(|over| *over) => return,
        };
        let Message::Event(event) = message else { continue };
        if event.r#type() != EventType::Requested {
            continue;
        }
        let approval = seen(event.approval()).approval;
        let ask = Ask::Decide { approval, decision: Decision::Approve };
        for caller in callers.iter().cycle() {
            let began = recorder.began.elapsed();
            let answer = make(caller, &ask).await.unwrap_or_else(|status| failure_answer(&status));
            recorder.write(began, APPROVER, ask.clone(), answer.clone());
            match answer {
                Answer::Done(_) => break,
                // The verdict's response was lost, and the operation has run since.
                Answer::Refused(reason) if reason == "NOT_PENDING" => break,
                _ => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }
}

/// Follows the log up to the revision that `end` eventually provides.
async fn follow(gate: Gate, mut end: watch::Receiver<Option<i64>>) -> Vec<WatchApprovalsResponse> {
    let mut subscription = gate.subscribe(from(WatchStart::Oldest));
    let mut received: Vec<WatchApprovalsResponse> = Vec::new();
    loop {
        let reached = received.last().map_or(0, revision);
        tokio::select! {
            next = subscription.next() => {
                let (message, cursor) = next.unwrap();
                received.push(WatchApprovalsResponse { message: Some(message), cursor });
            }
            _ = end.wait_for(|end| end.is_some_and(|end| reached >= end)) => return received,
        }
    }
}

/// Adds the idempotency keys, which a gate does not show. An allowed call has the key that consumed
/// the approval. A consumed approval without a response belongs to an attempt with an unknown
/// outcome, if there is one.
fn with_keys(mut calls: Vec<Call>, rows: &[Row]) -> Vec<Call> {
    let mut unreported: HashMap<Uuid, &Row> = rows.iter().map(|row| (row.id, row)).collect();
    for call in &mut calls {
        if let (Ask::Require { key, .. }, Answer::LetThrough { seen, .. }) =
            (&mut call.ask, &call.answer)
        {
            let row = rows.iter().find(|row| row.id == seen.approval);
            *key = row.and_then(|row| row.consumed_key.clone());
            unreported.remove(&seen.approval);
        }
    }
    for row in unreported.into_values().filter(|row| row.consumed_key.is_some()) {
        let cause = calls.iter_mut().find_map(|call| match (&mut call.ask, &call.answer) {
            (Ask::Require { operation, key }, Answer::Unknown)
                if *operation == row.operation && key.is_none() =>
            {
                Some(key)
            }
            _ => None,
        });
        if let Some(key) = cause {
            key.clone_from(&row.consumed_key);
        }
    }
    calls
}
