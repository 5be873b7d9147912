//! The rules, written a second time and independently of the service, so that the two can disagree.
//! The unit of time is five minutes. Approvals are numbered in the order of their requests.
//! Deadlines take effect at once, unless a test says that somebody was faster.

use std::collections::BTreeMap;

use approval_client::proto::{ApprovalState, Decision, EventType, OperationResult, Outcome};
use tonic::Code;

use super::types::{
    APPROVERS, Answer, ApprovalView, Command, LogEntry, Operation, REQUESTERS, Rule, SentHash,
    Target, ancestors, approver_named_by, rule,
};

/// How long the consuming attempt can replay its response.
const REPLAY_WINDOW: u32 = 2;
const DAY: u32 = 24 * 12;

#[derive(Clone, Debug)]
pub struct Approval {
    pub operation: Operation,
    pub state: ApprovalState,
    /// The key of the attempt that used it.
    pub key: &'static str,
    version: i32,
    verdicts: BTreeMap<&'static str, Decision>,
    created: u32,
    deadline: u32,
    /// When it was approved or denied, and how many events there were before.
    decided: (u32, usize),
    used: u32,
    result: OperationResult,
    recent_denials: i32,
    /// How many ancestors were notified, and how many escalation steps have passed.
    escalations: usize,
    passed: usize,
}

impl Approval {
    /// Whether the consuming attempt can still replay its response.
    pub fn may_be_read_again(&self, now: u32) -> bool {
        !self.key.is_empty() && now < self.used + REPLAY_WINDOW
    }
}

/// A namespace.
#[derive(Clone, Debug, Default)]
pub struct World {
    pub now: u32,
    pub approvals: Vec<Approval>,
    pub log: Vec<LogEntry>,
}

impl World {
    pub fn find(&self, target: &Target) -> Option<usize> {
        let same = |index: &usize| self.approvals[*index].operation == target.operation;
        (0..self.approvals.len()).rev().filter(same).nth(target.before)
    }

    pub fn about(&self, index: usize) -> ApprovalView {
        let approval = &self.approvals[index];
        ApprovalView {
            approval: index,
            state: approval.state,
            version: approval.version,
            verdicts: approval
                .verdicts
                .iter()
                .map(|(by, decision)| format!("tokens:{by} {}", decision.as_str_name()))
                .collect(),
            deadline: approval.deadline.into(),
            recent_denials: approval.recent_denials,
        }
    }

    /// Applies all deadlines that have passed.
    pub fn settle(&mut self) {
        for index in 0..self.approvals.len() {
            self.expire(index);
            let approval = &self.approvals[index];
            if approval.state != ApprovalState::Pending {
                continue;
            }
            let due = rule(approval.operation.action).expect("gated").steps;
            let passed = due.iter().filter(|step| approval.created + **step <= self.now).count();
            let mut last = "";
            for _ in approval.passed..passed {
                let next = self.next_escalation_target(index);
                if next == last {
                    break;
                }
                self.escalate(index, next);
                last = next;
            }
            self.approvals[index].passed = passed;
        }
    }

    pub fn execute(&mut self, command: &Command) -> Answer {
        let answer = match command {
            Command::Require { operation, key, named } => {
                let named = named.as_ref().map(|on| self.find(on));
                self.require(operation, key, named)
            }
            Command::Decide { on, by, decision, shown } => {
                self.on(on, by, APPROVERS).and_then(|index| {
                    self.decide(index, by, *decision, *shown)?;
                    Ok(Answer::Approval(self.about(index)))
                })
            }
            Command::Withdraw { on, by } => self.on(on, by, REQUESTERS).and_then(|index| {
                self.requested_by(index, by)?;
                self.must_be(index, ApprovalState::Pending, "NOT_PENDING")
                    .or_else(|_| self.must_be(index, ApprovalState::Approved, "NOT_PENDING"))?;
                self.enter(index, ApprovalState::Withdrawn, EventType::Withdrawn, by);
                Ok(Answer::Approval(self.about(index)))
            }),
            Command::Revoke { on, by } => self.on(on, by, APPROVERS).and_then(|index| {
                self.must_be(index, ApprovalState::Approved, "NOT_APPROVED")?;
                self.enter(index, ApprovalState::Revoked, EventType::Revoked, by);
                Ok(Answer::Approval(self.about(index)))
            }),
            Command::Report { on, by, result } => self.report(on, by, *result),
        };
        answer.unwrap_or_else(|refused| refused)
    }

    /// `named` is the approval that the call names. It may not exist.
    fn require(
        &mut self,
        operation: &Operation,
        key: &'static str,
        named: Option<Option<usize>>,
    ) -> Result<Answer, Answer> {
        let gate =
            |outcome, about| Answer::Gate { outcome, about, retry_after: None, replayed: false };
        let rule = rule(operation.action);
        if rule.is_none() && named.is_none() {
            return Ok(gate(Outcome::NotRequired, None));
        }
        let attempt = |a: &Approval| {
            a.state == ApprovalState::Consumed
                && !key.is_empty()
                && (a.operation.requester, a.key) == (operation.requester, key)
        };
        if let Some(index) = self.approvals.iter().position(attempt) {
            let used = &self.approvals[index];
            if used.operation != *operation || named.is_some_and(|named| named != Some(index)) {
                return Err(refused(Code::Aborted, "IDEMPOTENCY_KEY_REUSED", ""));
            }
            let reported = used.result != OperationResult::Unspecified;
            if reported || self.now >= used.used + REPLAY_WINDOW {
                return Err(refused(Code::Aborted, "IDEMPOTENCY_KEY_SPENT", ""));
            }
            let about = Some(self.about(index));
            let outcome = Outcome::Approved;
            return Ok(Answer::Gate { outcome, about, retry_after: None, replayed: true });
        }
        if let Some(index) = named.flatten().filter(|it| Some(*it) == self.open(operation)) {
            self.expire(index);
        }
        if let Some(named) = named.filter(|named| named.is_none() || *named != self.open(operation))
        {
            let cooldown = rule.as_ref().map_or(0, |rule| rule.cooldown);
            let denial = named.filter(|it| {
                let named = &self.approvals[*it];
                named.state == ApprovalState::Denied
                    && named.operation.is_denied_with(operation)
                    && named.decided.0 + cooldown > self.now
            });
            if let Some(index) = denial {
                let (outcome, about) = (Outcome::Denied, Some(self.about(index)));
                let retry_after =
                    Some((self.approvals[index].decided.0 + cooldown - self.now).into());
                return Ok(Answer::Gate { outcome, about, retry_after, replayed: false });
            }
            let own =
                named.filter(|it| self.approvals[*it].operation.requester == operation.requester);
            let own = own.ok_or_else(|| refused(Code::NotFound, "APPROVAL_NOT_FOUND", ""))?;
            if self.approvals[own].operation != *operation {
                return Err(refused(Code::Aborted, "OPERATION_MISMATCH", ""));
            }
            if self.approvals[own].state == ApprovalState::Denied {
                let (outcome, about) = (Outcome::Denied, Some(self.about(own)));
                let retry_after = Some(0);
                return Ok(Answer::Gate { outcome, about, retry_after, replayed: false });
            }
            self.must_be(own, ApprovalState::Approved, "NOT_APPROVED")?;
        }
        let denied = (0..self.approvals.len()).filter(|index| {
            let denied = &self.approvals[*index];
            denied.state == ApprovalState::Denied && denied.operation.is_denied_with(operation)
        });
        if let Some(index) = denied.max_by_key(|index| self.approvals[*index].decided) {
            let end = self.approvals[index].decided.0 + rule.as_ref().expect("gated").cooldown;
            if end > self.now {
                let about = Some(self.about(index));
                let retry_after = Some((end - self.now).into());
                let outcome = Outcome::Denied;
                return Ok(Answer::Gate { outcome, about, retry_after, replayed: false });
            }
        }
        if let Some(index) = self.open(operation) {
            self.expire(index);
            match self.approvals[index].state {
                ApprovalState::Pending => {
                    return Ok(gate(Outcome::Pending, Some(self.about(index))));
                }
                ApprovalState::Approved => {
                    self.approvals[index].used = self.now;
                    self.approvals[index].key = key;
                    let by = operation.requester;
                    self.enter(index, ApprovalState::Consumed, EventType::Consumed, by);
                    return Ok(gate(Outcome::Approved, Some(self.about(index))));
                }
                _ => {}
            }
        }
        let rule = rule.expect("gated");
        let pending = self.approvals.iter().filter(|a| {
            a.operation.workspace == operation.workspace
                && a.state == ApprovalState::Pending
                && a.deadline > self.now
        });
        if pending.count() >= rule.cap {
            let limit = rule.cap.to_string();
            return Err(refused(Code::ResourceExhausted, "TOO_MANY_PENDING", &limit));
        }
        let index = self.ask(operation, &rule);
        Ok(gate(Outcome::Pending, Some(self.about(index))))
    }

    fn open(&self, operation: &Operation) -> Option<usize> {
        let open = |a: &Approval| {
            matches!(a.state, ApprovalState::Pending | ApprovalState::Approved)
                && a.operation == *operation
        };
        self.approvals.iter().position(open)
    }

    fn ask(&mut self, operation: &Operation, rule: &Rule) -> usize {
        let denials = self.approvals.iter().filter(|a| {
            a.state == ApprovalState::Denied
                && (a.operation.workspace, a.operation.action)
                    == (operation.workspace, operation.action)
                && a.decided.0 + DAY > self.now
        });
        let recent_denials = denials.count().try_into().expect("a few");
        self.approvals.push(Approval {
            operation: operation.clone(),
            state: ApprovalState::Pending,
            key: "",
            version: 0,
            verdicts: BTreeMap::new(),
            created: self.now,
            deadline: self.now + rule.pending,
            decided: (0, 0),
            used: 0,
            result: OperationResult::Unspecified,
            recent_denials,
            escalations: 0,
            passed: 0,
        });
        let index = self.approvals.len() - 1;
        self.append_event(index, EventType::Requested, operation.requester);
        if let Some(parent) = ancestors(operation.workspace).first() {
            self.escalate(index, parent);
        }
        index
    }

    fn decide(
        &mut self,
        index: usize,
        by: &'static str,
        decision: Decision,
        shown: SentHash,
    ) -> Result<(), Answer> {
        let operation = &self.approvals[index].operation;
        let rule = rule(operation.action).expect("gated");
        let is_own = operation.requester == by || approver_named_by(operation.on_behalf_of) == by;
        if decision == Decision::Approve && is_own {
            return Err(refused(Code::PermissionDenied, "SELF_APPROVAL", ""));
        }
        if shown == SentHash::Another {
            return Err(refused(Code::Aborted, "HASH_MISMATCH", ""));
        }
        if self.approvals[index].verdicts.get(by) == Some(&decision) {
            return Ok(());
        }
        self.must_be(index, ApprovalState::Pending, "NOT_PENDING")?;
        let decided = (self.now, self.log.len());
        let approval = &mut self.approvals[index];
        approval.verdicts.insert(by, decision);
        if decision == Decision::Deny {
            approval.decided = decided;
            self.enter(index, ApprovalState::Denied, EventType::Denied, by);
            self.revoke_unused(index, by);
        } else if approval.verdicts.len() >= rule.quorum {
            approval.decided = decided;
            approval.deadline = self.now + rule.approved;
            self.enter(index, ApprovalState::Approved, EventType::Approved, by);
        } else {
            self.append_event(index, EventType::Reviewed, by);
        }
        Ok(())
    }

    /// A denial takes back every unused approval for the same workspace, action and context.
    fn revoke_unused(&mut self, denied: usize, by: &str) {
        for index in 0..self.approvals.len() {
            let operation = &self.approvals[index].operation;
            if operation.is_denied_with(&self.approvals[denied].operation) {
                self.expire(index);
                if self.approvals[index].state == ApprovalState::Approved {
                    self.enter(index, ApprovalState::Revoked, EventType::Revoked, by);
                }
            }
        }
    }

    /// Finds an approval for a caller with one of these roles. Approvers see all approvals,
    /// requesters only their own.
    fn on(&mut self, target: &Target, by: &str, role: &[&str]) -> Result<usize, Answer> {
        if !role.contains(&by) {
            let reason = if role == APPROVERS { "NOT_AN_APPROVER" } else { "ROLE_MISSING" };
            return Err(refused(Code::PermissionDenied, reason, ""));
        }
        let visible = |index: &usize| {
            APPROVERS.contains(&by) || self.approvals[*index].operation.requester == by
        };
        let found = self.find(target).filter(visible);
        let index = found.ok_or_else(|| refused(Code::NotFound, "APPROVAL_NOT_FOUND", ""))?;
        self.expire(index);
        Ok(index)
    }

    fn report(
        &mut self,
        on: &Target,
        by: &'static str,
        result: OperationResult,
    ) -> Result<Answer, Answer> {
        let index = self.on(on, by, &[REQUESTERS, APPROVERS].concat())?;
        self.must_be(index, ApprovalState::Consumed, "NOT_CONSUMED")?;
        match self.approvals[index].result {
            recorded if recorded == result => return Ok(Answer::Approval(self.about(index))),
            OperationResult::Unspecified => self.requested_by(index, by)?,
            OperationResult::Unknown => {}
            recorded => {
                let word = recorded.as_str_name().trim_start_matches("OPERATION_RESULT_");
                return Err(refused(Code::FailedPrecondition, "RESULT_RECORDED", word));
            }
        }
        self.approvals[index].result = result;
        self.append_event(index, EventType::ResultReported, by);
        Ok(Answer::Approval(self.about(index)))
    }

    fn requested_by(&self, index: usize, by: &str) -> Result<(), Answer> {
        if self.approvals[index].operation.requester == by {
            return Ok(());
        }
        Err(refused(Code::PermissionDenied, "ROLE_MISSING", ""))
    }

    fn must_be(&self, index: usize, state: ApprovalState, or: &str) -> Result<(), Answer> {
        let is = self.approvals[index].state;
        if is == state {
            return Ok(());
        }
        let word = is.as_str_name().trim_start_matches("APPROVAL_STATE_");
        Err(refused(Code::FailedPrecondition, or, word))
    }

    fn expire(&mut self, index: usize) {
        let approval = &self.approvals[index];
        let open = matches!(approval.state, ApprovalState::Pending | ApprovalState::Approved);
        if open && approval.deadline <= self.now {
            self.enter(index, ApprovalState::Expired, EventType::Expired, "");
        }
    }

    /// The next ancestor. At the root, the root again.
    fn next_escalation_target(&self, index: usize) -> &'static str {
        let Approval { operation, escalations, .. } = &self.approvals[index];
        let ancestors = ancestors(operation.workspace);
        ancestors.get(*escalations).or(ancestors.last()).copied().unwrap_or(operation.workspace)
    }

    fn escalate(&mut self, index: usize, to: &str) {
        self.approvals[index].escalations += 1;
        self.append_event(index, EventType::Escalated, "");
        self.log.last_mut().expect("told").workspace = to.to_owned();
    }

    fn enter(&mut self, index: usize, state: ApprovalState, kind: EventType, actor: &str) {
        self.approvals[index].state = state;
        self.append_event(index, kind, actor);
    }

    fn append_event(&mut self, index: usize, kind: EventType, actor: &str) {
        let approval = &mut self.approvals[index];
        approval.version += 1;
        self.log.push(LogEntry {
            approval: index,
            version: approval.version,
            kind,
            workspace: approval.operation.workspace.to_owned(),
            actor: actor.to_owned(),
        });
    }
}

fn refused(code: Code, reason: &str, detail: &str) -> Answer {
    Answer::Refused { code, reason: reason.to_owned(), detail: detail.to_owned() }
}
