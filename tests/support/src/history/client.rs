//! A client that makes random calls and records every response.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use approval_client::proto::{
    self, DecideRequest, GetApprovalRequest, LiftDenialRequest, ListStopsRequest,
    ListStopsResponse, Outcome, ReportResultRequest, RequireApprovalRequest, ResumeRequest,
    RevokeApprovalRequest, StopRequest, WithdrawApprovalRequest,
};
use approval_core::approval::{Decision, OperationResult, State};
use fastrand::Rng;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Code, Request, Response, Status};
use uuid::Uuid;

use super::record::{Answer, Ask, Call, Operation, Seen};
use crate::harness::{Caller, context, refusal};

/// The address of a server; none while it is dead.
pub type Address = watch::Receiver<Option<SocketAddr>>;

/// How long a client waits for a response.
const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// How often a client repeats a `RequireApproval` without a response.
const MAX_RETRIES: usize = 3;

/// Clients choose from this many of the latest approvals.
const RECENT_APPROVALS: usize = 24;

const WORKSPACES: &[&str] = &["w1", "w2", "w3"];
const ACTIONS: &[&str] = &["delete_workspace", "org_token_mint", "refund", "deploy"];
pub const CONTEXTS: &[&str] = &["{}", "{\"n\":1}"];
const REQUESTERS: &[&str] = &["backend", "backend-2"];
const NAMES: &[&str] = &["", "alice", "tokens:bob"];
const APPROVERS: &[&str] = &["alice", "bob", "carol"];
const RESULTS: &[OperationResult] = &[OperationResult::Succeeded, OperationResult::Failed];

/// The latest approvals that any client has seen, with their requesters.
#[derive(Default)]
pub struct RecentApprovals(Mutex<Vec<(Seen, &'static str)>>);

impl RecentApprovals {
    fn post(&self, seen: Seen, requester: &'static str) {
        let mut recent = self.0.lock();
        recent.retain(|(other, _)| other.approval != seen.approval);
        recent.push((seen, requester));
        let excess = recent.len().saturating_sub(RECENT_APPROVALS);
        recent.drain(..excess);
    }

    fn any(&self, rng: &mut Rng) -> Option<(Seen, &'static str)> {
        rng.choice(self.0.lock().iter()).copied()
    }
}

pub struct Client {
    pub number: usize,
    pub rng: Rng,
    pub began: Instant,
    pub servers: Vec<Address>,
    pub board: Arc<RecentApprovals>,
    pub calls: Vec<Call>,
    pub callers: HashMap<(usize, &'static str), (SocketAddr, Caller)>,
}

impl Client {
    /// Makes one random call.
    pub async fn step(&mut self) {
        if self.rng.u8(..25) == 0 {
            return self.stop_or_resume().await;
        }
        if self.rng.u8(..60) == 0 {
            return self.change_tree().await;
        }
        let chance = self.rng.u64(0..100);
        let Some((seen, requester)) = self.board.any(&mut self.rng).filter(|_| chance >= 40) else {
            return self.require_approval().await;
        };
        let approval = seen.approval;
        let approver = *self.rng.choice(APPROVERS).unwrap();
        let (by, ask) = match chance {
            40..50 if seen.state == State::Denied => (approver, Ask::Lift { approval }),
            40..85 => {
                let deny = self.rng.u8(..20) == 0;
                let decision = if deny { Decision::Deny } else { Decision::Approve };
                (approver, Ask::Decide { approval, decision })
            }
            85..88 => (requester, Ask::Withdraw { approval }),
            88..91 => (approver, Ask::Revoke { approval }),
            _ => {
                let result = *self.rng.choice(RESULTS).unwrap();
                (requester, Ask::Report { approval, result })
            }
        };
        let answer = self.call(by, ask).await;
        if let Some(seen) = answer.seen() {
            self.board.post(seen, requester);
        }
    }

    /// Moves, tags, deletes or revives a subtree. The database shows whether it worked.
    async fn change_tree(&mut self) {
        const PLACES: [(&str, &str); 4] =
            [("w1", "tree"), ("w1", "spare"), ("w2", "w1"), ("w2", "spare")];
        let admin = self.caller("admin");
        let (id, parent) = *self.rng.choice(&PLACES).unwrap();
        let deletes = self.rng.u8(..5) == 0;
        let tags: &[&str] = if self.rng.u8(..6) == 0 { &["sandbox"] } else { &[] };
        let change = async {
            if deletes {
                admin.delete_workspace(id, true).await
            } else {
                admin.put_tagged(id, parent, tags).await
            }
        };
        if let Ok(Err(status)) = tokio::time::timeout(CALL_TIMEOUT, change).await {
            failure_answer(&status);
        }
    }

    /// Resumes the active stops, or occasionally stops a workspace. The database shows whether it
    /// worked.
    async fn stop_or_resume(&mut self) {
        let mut approvals = self.caller("carol").approvals;
        let reason = "a drill".to_owned();
        let listed =
            with_deadline(ListStopsRequest::default(), |it| approvals.list_stops(it)).await;
        let Ok(ListStopsResponse { stops, .. }) = listed else { return };
        if stops.is_empty() && self.rng.u8(..8) == 0 {
            let stop = StopRequest {
                workspace_id: "w3".to_owned(),
                reason: reason.clone(),
                ..Default::default()
            };
            let _ = with_deadline(stop, |it| approvals.stop(it)).await;
        }
        for stop in stops {
            let resume =
                ResumeRequest { stop_id: stop.id, reason: reason.clone(), ..Default::default() };
            let _ = with_deadline(resume, |it| approvals.resume(it)).await;
        }
    }

    /// Requires an approval. Repeats the call, at any server, if there was no response, and
    /// sometimes if there was one.
    async fn require_approval(&mut self) {
        let requester = *self.rng.choice(REQUESTERS).unwrap();
        let mut any = |among: &[&str]| (*self.rng.choice(among).unwrap()).to_owned();
        let operation = Operation {
            workspace: any(WORKSPACES),
            action: any(ACTIONS),
            context: any(CONTEXTS),
            requested_by: format!("tokens:{requester}"),
            on_behalf_of: any(NAMES),
        };
        // Real callers come back for their request, perhaps at a server with another policy.
        let held = self.calls.iter().rev().find_map(|call| match (&call.ask, &call.answer) {
            (Ask::Require { operation: held, .. }, Answer::Held(_))
                if call.by == operation.requested_by =>
            {
                Some(held.clone())
            }
            _ => None,
        });
        let operation = held.filter(|_| self.rng.u8(..3) == 0).unwrap_or(operation);
        let key = match self.rng.u64(0..10) {
            0..3 => None,
            // A key that several clients use by mistake for different operations.
            3 => Some(format!("key {}", self.rng.u64(0..20))),
            _ => Some(format!("attempt {} of {}", self.calls.len(), self.number)),
        };
        let ask = Ask::Require { operation, key };
        for _ in 0..=MAX_RETRIES {
            let answer = self.call(requester, ask.clone()).await;
            match answer {
                Answer::Unknown => {}
                Answer::LetThrough { seen, .. } if self.rng.u8(..4) == 0 => {
                    self.board.post(seen, requester);
                }
                Answer::LetThrough { seen, .. } | Answer::Held(seen) => {
                    return self.board.post(seen, requester);
                }
                Answer::Allowed { .. } if self.rng.u8(..4) == 0 => {}
                Answer::Allowed { .. } | Answer::Done(_) | Answer::Refused(_) => return,
            }
        }
    }

    /// Makes a call to one of the servers, and records it.
    async fn call(&mut self, by: &'static str, ask: Ask) -> Answer {
        let caller = self.caller(by);
        let began = self.began.elapsed();
        let answer = make(&caller, &ask).await;
        let answer = answer.unwrap_or_else(|status| failure_answer(&status));
        let ended = self.began.elapsed();
        let by = format!("tokens:{by}");
        self.calls.push(Call { began, ended, by, ask, answer: answer.clone() });
        answer
    }

    /// A caller with a connection to one of the live servers.
    fn caller(&mut self, subject: &'static str) -> Caller {
        let there = self.servers.iter().map(|address| *address.borrow()).enumerate();
        let there: Vec<_> = there.filter_map(|(n, address)| Some((n, address?))).collect();
        let (server, address) = *self.rng.choice(&there).expect("one is alive at any time");
        let known = self.callers.get(&(server, subject)).filter(|(at, _)| *at == address);
        if let Some((_, caller)) = known {
            return caller.clone();
        }
        let caller = Caller::lazy(address, subject);
        self.callers.insert((server, subject), (address, caller.clone()));
        caller
    }
}

pub async fn make(caller: &Caller, ask: &Ask) -> Result<Answer, Status> {
    let mut approvals = caller.approvals.clone();
    let reason = "as it goes".to_owned();
    let namespace = String::new();
    let approval = match ask.clone() {
        Ask::Require { operation, key } => {
            let request = RequireApprovalRequest {
                workspace_id: operation.workspace,
                action: operation.action,
                context: (operation.context != "{}").then(|| context(&[("n", 1.0)])),
                on_behalf_of: operation.on_behalf_of,
                idempotency_key: key.unwrap_or_default(),
                reason,
                ..Default::default()
            };
            let gate =
                with_deadline(request, |request| approvals.require_approval(request)).await?;
            if gate.outcome() == Outcome::NotRequired {
                return Ok(Answer::Allowed { replayed: gate.replayed });
            }
            let seen = seen(gate.approval.as_ref());
            return Ok(match gate.outcome() {
                Outcome::Approved => Answer::LetThrough { seen, replayed: gate.replayed },
                Outcome::Pending | Outcome::Denied => Answer::Held(seen),
                other => panic!("{other:?} to {ask:?}"),
            });
        }
        Ask::Decide { approval, decision } => {
            let decision = match decision {
                Decision::Approve => proto::Decision::Approve.into(),
                Decision::Deny => proto::Decision::Deny.into(),
            };
            let approval_id = approval.to_string();
            // As an approver does: read the request, then decide.
            let get = GetApprovalRequest { approval_id: approval_id.clone(), ..Default::default() };
            let shown = with_deadline(get, |request| approvals.get_approval(request)).await.ok();
            let last_run = shown.and_then(|shown| shown.approval?.series?.last_run);
            let last_run_id = last_run.map(|run| run.id).unwrap_or_default();
            let request =
                DecideRequest { approval_id, decision, reason, last_run_id, ..Default::default() };
            with_deadline(request, |request| approvals.decide(request)).await?.approval
        }
        Ask::Withdraw { approval } => {
            let approval_id = approval.to_string();
            let request = WithdrawApprovalRequest { namespace, approval_id, reason };
            with_deadline(request, |request| approvals.withdraw_approval(request)).await?.approval
        }
        Ask::Revoke { approval } => {
            let approval_id = approval.to_string();
            let request = RevokeApprovalRequest { namespace, approval_id, reason };
            with_deadline(request, |request| approvals.revoke_approval(request)).await?.approval
        }
        Ask::Lift { approval } => {
            let approval_id = approval.to_string();
            let request = LiftDenialRequest { namespace, approval_id, reason };
            with_deadline(request, |request| approvals.lift_denial(request)).await?.approval
        }
        Ask::Report { approval, result } => {
            let result = match result {
                OperationResult::Succeeded => proto::OperationResult::Succeeded.into(),
                OperationResult::Failed => proto::OperationResult::Failed.into(),
                OperationResult::Unknown => proto::OperationResult::Unknown.into(),
            };
            let approval_id = approval.to_string();
            let request = ReportResultRequest { namespace, approval_id, result, detail: reason };
            with_deadline(request, |request| approvals.report_result(request)).await?.approval
        }
    };
    Ok(Answer::Done(seen(approval.as_ref())))
}

/// Makes a call with a deadline. The client enforces it, too, in case the server does not respond.
async fn with_deadline<M, T, F>(message: M, call: impl FnOnce(Request<M>) -> F) -> Result<T, Status>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let mut request = Request::new(message);
    request.set_timeout(CALL_TIMEOUT);
    match tokio::time::timeout(CALL_TIMEOUT, call(request)).await {
        Ok(answer) => Ok(answer?.into_inner()),
        Err(_) => Err(Status::deadline_exceeded("nobody answered")),
    }
}

/// The version and the state of an approval in a response.
pub fn seen(approval: Option<&proto::Approval>) -> Seen {
    let approval = approval.unwrap();
    let state = approval.state().as_str_name().trim_start_matches("APPROVAL_STATE_");
    Seen {
        approval: Uuid::try_parse(&approval.id).unwrap(),
        version: approval.version.try_into().unwrap(),
        state: state.parse::<State>().unwrap(),
    }
}

/// The outcome of a failed call: refused if the service says so, else unknown.
pub fn failure_answer(status: &Status) -> Answer {
    let (code, reason) = refusal(status);
    if reason.is_empty() || matches!(&*reason, "OUTCOME_UNKNOWN" | "LOG_LOCKED") {
        return Answer::Unknown;
    }
    assert_ne!(code, Code::Internal, "a fault of the server's: {status:?}");
    Answer::Refused(reason)
}
