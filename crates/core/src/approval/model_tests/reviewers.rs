//! A program and a person decide one operation, which is requested for Sam and for Kim. Meanwhile
//! the policy is reloaded, the workspace moves, and the database fails over.

use approval_api::names::OnBehalfOf;

use super::*;
use crate::approval::{
    CancelCause,
    budget::{Amount, Budget, Charge},
    people::Lapse,
    review::SETBACK_WINDOW,
    tree::{Change, ChangeKind},
};

const PROGRAM: &str = "linter";
const PERSON: &str = "alice";

/// Each call brings its own policy, as it does while servers reload.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Policy {
    WithKey,
    WithoutKey,
    /// It has the key, and a budget that is used up.
    OverBudget,
}

impl Policy {
    fn call(self, person: &str) -> Require {
        let mut call = call(1, REQUESTER, None);
        call.operation = in_leaf(REQUESTER);
        call.operation.on_behalf_of = Some(OnBehalfOf::parse(person).unwrap());
        call.terms.max_pending = 2;
        call.terms.allows_reviewer = self != Self::WithoutKey;
        if self == Self::OverBudget {
            let budget =
                Budget { name: "none".into(), max_sum: None, max_calls: 0, window: PENDING_TTL };
            call.terms.charges = vec![Charge { budget, amount: Amount::default() }];
        }
        call
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Answer {
    Approve,
    Deny,
    AskForChange,
}

#[derive(Clone, Debug, PartialEq)]
enum ReviewStep {
    Ask(&'static str, Policy),
    Decide(usize, &'static str, Answer),
    Withdraw(usize),
    Move,
    Failover,
    /// A reload removes the program's binding, or restores it.
    ToggleBinding,
    Wait(SignedDuration),
}

struct Reviewers {
    max_steps: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ReviewState {
    world: World,
    /// The requests that the program may decide, judged from the steps and not by the gate.
    eligible: BTreeSet<Uuid>,
    /// When a request last ended unused, or the database failed over.
    last_setback: Option<Timestamp>,
    /// The properties that the last step has broken, and the examples that it has shown.
    findings: BTreeSet<&'static str>,
    left: StepsLeft,
}

const STAYS_IN_CASE: &str = "a program's approval is used only within its case, while it is bound";
const DECIDES_ELIGIBLE: &str = "a program decides only a first attempt within its case";
const SPARES_OTHERS: &str = "a program's verdict changes no other request";
const IS_MARKED: &str = "exactly the program's verdicts are marked";
const PERSON_DECIDES: &str = "a person can decide every pending request";
const RUNS: &str = "a program's approval is used";
const RECOVERS: &str = "a program decides again a day after a setback";

impl ReviewState {
    fn note(&mut self, finding: &'static str, has_happened: bool) {
        self.findings.extend(has_happened.then_some(finding));
    }

    fn ask(&mut self, person: &str, policy: Policy) {
        let now = self.world.now;
        let is_first_attempt = self.last_setback.is_none_or(|time| time + SETBACK_WINDOW <= now)
            && !self.world.approvals.iter().any(|one| one.state().is_open());

        let Transition { events, answer } = self.world.require(&policy.call(person));

        if policy == Policy::WithKey && is_first_attempt {
            let requests = events.iter().filter(|event| event.is_request());
            self.eligible.extend(requests.map(|event| event.approval.id()));
        }
        if let Ok(GateOutcome::Approved { approval, .. }) = answer
            && approval.status.verdicts.iter().any(|one| one.approver.subject() == PROGRAM)
        {
            let is_within_case = policy != Policy::WithoutKey
                && self.eligible.contains(&approval.id())
                && self.world.lapses.is_empty();
            self.note(STAYS_IN_CASE, !is_within_case);
            self.note(RUNS, true);
        }
    }

    fn decide(&mut self, index: usize, approver: &str, answer: Answer) {
        let before = self.world.approvals[index].clone();
        let verdict = Command::Decide {
            approver: Actor::example(approver),
            decision: if answer == Answer::Approve { Decision::Approve } else { Decision::Deny },
            reason: Text::empty(),
            request_hash: None,
            last_run: None,
            groups: Vec::new(),
            allow_retry: answer == Answer::AskForChange,
            passkeys: Vec::new(),
            signature: None,
        };

        let Transition { events, .. } = self.world.apply(index, &verdict);

        let is_program = approver == PROGRAM;
        let Some(recorded) = events.iter().find_map(|event| event.verdict()) else {
            self.note(PERSON_DECIDES, !is_program && !before.has_expired(self.world.now));
            return;
        };
        self.note(IS_MARKED, recorded.by_reviewer != is_program);
        if is_program {
            self.note(DECIDES_ELIGIBLE, !self.eligible.contains(&before.id()));
            self.note(SPARES_OTHERS, events.iter().any(|event| event.approval.id() != before.id()));
            self.note(RECOVERS, self.last_setback.is_some());
        }
    }

    fn move_leaf(&mut self) -> Option<()> {
        let id = WorkspaceId::parse("leaf").unwrap();
        let parent_id = WorkspaceId::parse("root").ok();
        if self.world.tree.0[&id].parent_id == parent_id {
            return None;
        }
        self.eligible.clear();
        let kind = ChangeKind::Put { parent_id, display_name: String::new(), tags: None };
        let change = Change { id, kind, actor: example_principal("admin"), actor_alias: None };
        self.world.change_tree(&change).ok()
    }

    /// The new primary has lost every closed request, and the server cancels the open ones.
    fn fail_over(&mut self) {
        self.world.approvals.retain(|approval| approval.state().is_open());
        let cancel = Command::Cancel { cause: CancelCause::Restore, by: None };
        for index in 0..self.world.approvals.len() {
            self.world.apply(index, &cancel);
        }
        self.world.history_change = Some(self.world.now);
        self.last_setback = Some(self.world.now);
        self.eligible.clear();
    }
}

fn count_unused(world: &World) -> usize {
    let closed = world.approvals.iter().filter(|one| !one.state().is_open());
    closed.filter(|one| one.state() != State::Consumed).count()
}

impl Model for Reviewers {
    type State = ReviewState;
    type Action = ReviewStep;

    fn init_states(&self) -> Vec<ReviewState> {
        vec![ReviewState {
            world: World { reviewer: Some(PROGRAM), ..World::new() },
            eligible: BTreeSet::new(),
            last_setback: None,
            findings: BTreeSet::new(),
            left: StepsLeft(self.max_steps),
        }]
    }

    fn actions(&self, state: &ReviewState, steps: &mut Vec<ReviewStep>) {
        if state.left.0 == 0 {
            return;
        }
        let policies = [Policy::WithKey, Policy::WithoutKey, Policy::OverBudget];
        steps.extend(policies.map(|policy| ReviewStep::Ask("sam", policy)));
        steps.push(ReviewStep::Ask("kim", Policy::WithKey));
        steps.extend([ReviewStep::Move, ReviewStep::Failover, ReviewStep::ToggleBinding]);
        steps.extend([PENDING_TTL, SETBACK_WINDOW].map(ReviewStep::Wait));

        // Without its binding, the program cannot call `Decide`.
        let is_bound = state.world.lapses.is_empty();
        let approvers: &[&str] = if is_bound { &[PERSON, PROGRAM] } else { &[PERSON] };
        for (index, approval) in state.world.approvals.iter().enumerate() {
            if approval.state().is_open() {
                steps.push(ReviewStep::Withdraw(index));
            }
            if approval.state() == State::Pending {
                for answer in [Answer::Approve, Answer::Deny, Answer::AskForChange] {
                    steps.extend(approvers.iter().map(|by| ReviewStep::Decide(index, by, answer)));
                }
            }
        }
    }

    fn next_state(&self, before: &ReviewState, step: ReviewStep) -> Option<ReviewState> {
        let mut after = ReviewState { left: StepsLeft(before.left.0 - 1), ..before.clone() };
        after.findings.clear();
        match step {
            ReviewStep::Ask(person, policy) => after.ask(person, policy),
            ReviewStep::Decide(index, approver, answer) => after.decide(index, approver, answer),
            ReviewStep::Withdraw(index) => {
                let requester = example_principal(REQUESTER);
                after.world.apply(index, &Command::Withdraw { requester, reason: Text::empty() });
            }
            ReviewStep::Move => after.move_leaf()?,
            ReviewStep::Failover => after.fail_over(),
            ReviewStep::ToggleBinding => {
                if after.world.lapses.pop().is_none() {
                    after.world.lapses.push(Lapse::Role(example_principal(PROGRAM)));
                }
            }
            ReviewStep::Wait(duration) => after.world.now += duration,
        }
        if count_unused(&after.world) > count_unused(&before.world) {
            after.last_setback = Some(after.world.now);
            for pending in after.world.approvals.iter().filter(|one| one.state() == State::Pending)
            {
                after.eligible.remove(&pending.id());
            }
        }
        (after != *before).then_some(after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        let sometimes = Property::<Self>::sometimes;
        vec![
            always(STAYS_IN_CASE, |_, state| !state.findings.contains(STAYS_IN_CASE)),
            always(DECIDES_ELIGIBLE, |_, state| !state.findings.contains(DECIDES_ELIGIBLE)),
            always(SPARES_OTHERS, |_, state| !state.findings.contains(SPARES_OTHERS)),
            always(IS_MARKED, |_, state| !state.findings.contains(IS_MARKED)),
            always(PERSON_DECIDES, |_, state| !state.findings.contains(PERSON_DECIDES)),
            sometimes(RUNS, |_, state| state.findings.contains(RUNS)),
            sometimes(RECOVERS, |_, state| state.findings.contains(RECOVERS)),
        ]
    }
}

#[test]
fn invariants_hold() {
    let model = Reviewers { max_steps: depth(5, 7) };
    model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join().assert_properties();
}
