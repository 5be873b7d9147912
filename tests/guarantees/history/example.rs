//! A small valid history, written by hand. The tests of the rules change it.

use std::time::Duration;

use approval_core::approval::{Decision, EventKind, OperationResult, State};
use jiff::{SignedDuration, Timestamp};
use test_support::history::record::{
    Answer, Ask, Call, Event, History, Operation, Row, Seen, Stop, Terms, Use,
};
use uuid::Uuid;

/// Builds a history. Each step adds a call, its event and the change of the row.
pub struct HistoryBuilder {
    pub history: History,
    now: Timestamp,
    clock: Duration,
}

impl HistoryBuilder {
    fn new() -> Self {
        let terms = Terms {
            quorums: [("one".to_owned(), 1), ("two".to_owned(), 2)].into(),
            pending_ttl: SignedDuration::from_secs(10),
            approved_ttl: SignedDuration::from_secs(10),
            deny_cooldown: SignedDuration::from_secs(5),
            max_pending: 2,
            budget: (1, SignedDuration::from_secs(5)),
            series: vec!["two".to_owned()],
        };
        let history = History { terms, ..History::default() };
        Self { history, now: Timestamp::UNIX_EPOCH, clock: Duration::ZERO }
    }

    fn wait(&mut self, seconds: i64) {
        self.now += SignedDuration::from_secs(seconds);
    }

    fn call(&mut self, by: &str, ask: Ask, answer: Answer) {
        let began = self.clock + Duration::from_millis(1);
        let ended = began + Duration::from_millis(1);
        self.clock = ended;
        self.history.calls.push(Call { began, ended, by: by.to_owned(), ask, answer });
    }

    /// The approval as a response would show it now.
    fn seen(&self, approval: Uuid) -> Seen {
        let row = self.history.rows.iter().find(|row| row.id == approval).unwrap();
        Seen { approval, version: row.version, state: row.state }
    }

    /// Adds an event of an existing approval.
    fn event(&mut self, approval: Uuid, kind: EventKind, actor: Option<&str>) {
        let row = self.history.rows.iter_mut().find(|row| row.id == approval).unwrap();
        row.version += 1;
        row.state = match kind {
            EventKind::Requested
            | EventKind::Escalated
            | EventKind::Reviewed
            | EventKind::ReasonAdded
            | EventKind::MarkedStale
            | EventKind::VerdictVoided => State::Pending,
            EventKind::Approved => State::Approved,
            EventKind::Denied | EventKind::DenialLifted => State::Denied,
            EventKind::Consumed | EventKind::ResultReported => State::Consumed,
            EventKind::Expired => State::Expired,
            EventKind::Withdrawn => State::Withdrawn,
            EventKind::Revoked => State::Revoked,
            EventKind::Cancelled => State::Cancelled,
        };
        let before = self.history.events.iter().rfind(|event| event.approval == approval);
        let expire_time = match kind {
            EventKind::Requested => self.now + self.history.terms.pending_ttl,
            EventKind::Approved => self.now + self.history.terms.approved_ttl,
            _ => before.unwrap().expire_time,
        };
        let is_stale =
            kind == EventKind::MarkedStale || before.is_some_and(|before| before.is_stale);
        self.history.events.push(Event {
            revision: i64::try_from(self.history.events.len()).unwrap() + 1,
            kind,
            approval,
            version: row.version,
            state: row.state,
            expire_time,
            result: row.result,
            actor: actor.map(str::to_owned),
            time: self.now,
            is_stale,
        });
    }

    fn require(&mut self, operation: &Operation, key: Option<&str>, answer: Answer) {
        let ask = Ask::Require { operation: operation.clone(), key: key.map(str::to_owned) };
        self.call(&operation.requested_by, ask, answer);
    }

    /// Adds an approval without a response that shows it.
    fn appear(&mut self, operation: &Operation) -> Uuid {
        let id = Uuid::from_u128(self.history.rows.len() as u128 + 1);
        self.history.rows.push(Row {
            id,
            operation: operation.clone(),
            state: State::Pending,
            version: 0,
            result: None,
            consumed_key: None,
            is_over_budget: true,
            approvals_required: self.history.terms.quorums[&operation.action],
            self_approval: false,
        });
        self.event(id, EventKind::Requested, Some(&operation.requested_by));
        id
    }

    fn request(&mut self, operation: &Operation) -> Uuid {
        let id = self.appear(operation);
        self.require(operation, None, Answer::Held(self.seen(id)));
        id
    }

    fn decide(&mut self, approval: Uuid, by: &str, kind: EventKind) {
        let decision = if kind == EventKind::Denied { Decision::Deny } else { Decision::Approve };
        self.command(by, Ask::Decide { approval, decision }, approval, kind);
    }

    fn command(&mut self, by: &str, ask: Ask, approval: Uuid, kind: EventKind) {
        self.event(approval, kind, Some(by));
        self.call(by, ask, Answer::Done(self.seen(approval)));
    }

    /// Consumes an approval without a response that shows it.
    fn consume(&mut self, operation: &Operation, approval: Uuid, key: Option<&str>) {
        let row = self.history.rows.iter_mut().find(|row| row.id == approval).unwrap();
        row.consumed_key = key.map(str::to_owned);
        self.event(approval, EventKind::Consumed, Some(&operation.requested_by));
    }

    fn let_through(&mut self, operation: &Operation, approval: Uuid, key: Option<&str>) {
        self.consume(operation, approval, key);
        let seen = self.seen(approval);
        self.require(operation, key, Answer::LetThrough { seen, replayed: false });
    }

    fn report(&mut self, by: &str, approval: Uuid) {
        let result = OperationResult::Succeeded;
        let row = self.history.rows.iter_mut().find(|row| row.id == approval).unwrap();
        row.result = Some(result);
        self.command(by, Ask::Report { approval, result }, approval, EventKind::ResultReported);
    }
}

pub const BACKEND: &str = "tokens:backend";
pub const ALICE: &str = "tokens:alice";
pub const BOB: &str = "tokens:bob";

/// An operation in a workspace of its own.
pub fn operation(workspace: &str, action: &str, on_behalf_of: &str) -> Operation {
    Operation {
        workspace: workspace.to_owned(),
        action: action.to_owned(),
        context: "{}".to_owned(),
        requested_by: BACKEND.to_owned(),
        on_behalf_of: on_behalf_of.to_owned(),
    }
}

/// A history with every kind of call and event.
pub fn valid_history() -> History {
    let mut builder = HistoryBuilder::new();
    // A quorum of two, a repeated response, a result.
    let minted = operation("minted", "two", "carol");
    let id = builder.request(&minted);
    builder.event(id, EventKind::Escalated, None);
    builder.decide(id, ALICE, EventKind::Reviewed);
    builder.decide(id, BOB, EventKind::Approved);
    builder.let_through(&minted, id, Some("attempt"));
    let seen = builder.seen(id);
    builder.require(&minted, Some("attempt"), Answer::LetThrough { seen, replayed: true });
    builder.report(BACKEND, id);
    let refused = Answer::Refused("IDEMPOTENCY_KEY_SPENT".to_owned());
    builder.require(&minted, Some("attempt"), refused);

    // A denial, a second request during the cooldown, and a third one after it.
    let denied = operation("denied", "one", "");
    let id = builder.request(&denied);
    builder.decide(id, ALICE, EventKind::Denied);
    builder.wait(4);
    builder.require(&operation("denied", "one", "dave"), None, Answer::Held(builder.seen(id)));
    builder.wait(1);
    let id = builder.request(&denied);
    builder.command(BACKEND, Ask::Withdraw { approval: id }, id, EventKind::Withdrawn);

    // As many pending requests as the policy allows; one expires and is requested again.
    let full = ["", "dave", "erin"].map(|name| operation("full", "one", name));
    builder.request(&full[0]);
    builder.wait(5);
    let second = builder.request(&full[1]);
    builder.require(&full[2], None, Answer::Refused("TOO_MANY_PENDING".to_owned()));
    builder.wait(5);
    builder.event(builder.history.rows[3].id, EventKind::Expired, None);
    builder.request(&full[0]);
    builder.decide(second, BOB, EventKind::Approved);
    builder.command(ALICE, Ask::Revoke { approval: second }, second, EventKind::Revoked);

    // Calls without a response: a request, a verdict and a consumption that succeeded, and a
    // verdict that did not.
    let silent = operation("silent", "two", "");
    builder.require(&silent, None, Answer::Unknown);
    let id = builder.appear(&silent);
    builder.call(ALICE, Ask::Decide { approval: id, decision: Decision::Deny }, Answer::Unknown);
    let approve = Ask::Decide { approval: id, decision: Decision::Approve };
    builder.call(ALICE, approve.clone(), Answer::Unknown);
    builder.event(id, EventKind::Reviewed, Some(ALICE));
    builder.call(ALICE, approve, Answer::Done(builder.seen(id)));
    builder.decide(id, BOB, EventKind::Approved);
    builder.require(&silent, Some("lost"), Answer::Unknown);
    builder.consume(&silent, id, Some("lost"));

    // Nobody approves a request on their own behalf.
    let own = operation("own", "one", "alice");
    let id = builder.request(&own);
    let approve = Ask::Decide { approval: id, decision: Decision::Approve };
    builder.call(ALICE, approve, Answer::Refused("SELF_APPROVAL".to_owned()));

    // A run voids the verdict of another request of its series, which a stop then ends.
    let old = builder.request(&operation("deployed", "two", ""));
    builder.decide(old, ALICE, EventKind::Reviewed);
    let new = Operation { context: "{\"n\":1}".to_owned(), ..operation("deployed", "two", "") };
    let id = builder.request(&new);
    builder.decide(id, ALICE, EventKind::Reviewed);
    builder.decide(id, BOB, EventKind::Approved);
    builder.let_through(&new, id, None);
    builder.event(old, EventKind::MarkedStale, None);
    builder.wait(1);
    let workspace = "deployed".to_owned();
    let by = BOB.to_owned();
    builder.history.stops.push(Stop { workspace, by, time: builder.now, resume_time: None });
    builder.event(old, EventKind::Cancelled, Some(BOB));

    // The budget allows a call, its repetition, and another call in the next window.
    for (key, replayed, seconds) in [("r1", false, 0), ("r1", true, 5), ("r2", false, 0)] {
        builder.require(&operation("refunded", "one", ""), Some(key), Answer::Allowed { replayed });
        let used = Use {
            by: BACKEND.to_owned(),
            key: Some(key.to_owned()),
            time: builder.now,
            request: ["refunded", "one", "{}"].map(str::to_owned),
            after: i64::try_from(builder.history.events.len()).unwrap(),
        };
        builder.history.uses.extend((!replayed).then_some(used));
        builder.wait(seconds);
    }

    // Bob lifts Alice's denial, and confirms his own request once the cooldown would have ended.
    let id = builder.request(&operation("lifted", "one", "dave"));
    builder.decide(id, ALICE, EventKind::Denied);
    builder.command(BOB, Ask::Lift { approval: id }, id, EventKind::DenialLifted);
    let id = builder.request(&operation("lifted", "one", "bob"));
    builder.history.rows.last_mut().unwrap().self_approval = true;
    builder.wait(5);
    builder.decide(id, BOB, EventKind::Approved);

    // A stricter policy cancels that approval.
    builder.event(id, EventKind::Cancelled, None);
    builder.history
}
