//! Agents ask for the same operation for Sam and for Kim, while the policy and the tree change,
//! stops come and go, and denials are lifted. Each call brings its own policy, as it does while
//! servers reload.

use approval_api::names::OnBehalfOf;

use super::*;
use crate::approval::{
    CancelCause, Request,
    budget::{Amount, Budget, Charge},
    tree::{Change, ChangeKind},
};

const APPROVERS: [&str; 2] = ["olivia", "kim"];

/// Each differs from `Lenient` in one respect.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Policy {
    Lenient,
    /// This policy also has a budget with room.
    TwoApprovers,
    Finance,
    NoSelfApproval,
    Confirm,
}

impl Policy {
    const ALL: [Self; 5] =
        [Self::Lenient, Self::TwoApprovers, Self::Finance, Self::NoSelfApproval, Self::Confirm];

    fn call(self, person: &str) -> Require {
        let mut call = call(1, REQUESTER, None);
        call.operation = in_leaf(REQUESTER);
        call.operation.on_behalf_of = Some(OnBehalfOf::parse(person).unwrap());
        call.terms.max_pending = 2;
        call.terms.self_approval = true;
        match self {
            Self::Lenient => {}
            Self::TwoApprovers => {
                let budget =
                    Budget { name: "one".into(), max_sum: None, max_calls: 1, window: PENDING_TTL };
                call.terms.charges = vec![Charge { budget, amount: Amount::default() }];
                call.terms.approvals_required = 2;
            }
            Self::Finance => call.terms.approvers_from = [group()].into(),
            Self::NoSelfApproval => call.terms.self_approval = false,
            Self::Confirm => call.terms.needs_confirmation = true,
        }
        call
    }

    fn accepts(self, request: &Request) -> bool {
        match self {
            Self::Lenient => true,
            Self::TwoApprovers => request.approvals_required == 2,
            Self::Finance => !request.approvers_from.is_empty(),
            Self::NoSelfApproval => !request.self_approval,
            Self::Confirm => request.needs_confirmation == Some(true),
        }
    }
}

struct ChangingPolicy {
    max_steps: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PolicyState {
    world: World,
    /// How many approvals existed at the last move or stop.
    invalidated: usize,
    /// Whether a stricter policy has cancelled an approval since the operation last consumed one.
    needs_person: bool,
    /// When the last denial by Olivia that Kim lifted would have ended.
    overruled_until: Option<Timestamp>,
    /// The properties that the last step has broken, and the examples that it has shown.
    findings: BTreeSet<&'static str>,
    left: StepsLeft,
}

#[derive(Clone, Debug, PartialEq)]
enum PolicyStep {
    Ask(&'static str, Policy, Consumes),
    Decide(usize, &'static str, Decision),
    Lift(usize, &'static str),
    Move(&'static str),
    Stop,
    Resume,
    EndCooldown,
}

const MEETS_TERMS: &str = "calls consume and join only approvals that meet their terms";
const KEEPS_STRICTER: &str = "only weaker approvals are cancelled";
const ASKS_AGAIN: &str = "a cancelling call asks again, unless it names the approval";
const BLOCKS_BUDGET: &str = "no budget allows what a stricter policy has cancelled";
const OBEYS_OTHERS: &str = "nothing runs despite a denial, a stop or a move";
const BARS_LIFTER: &str = "Kim is barred exactly while a denial that she overruled would last";
const LIFTS_OWN: &str = "Kim lifts the denial of her request only if it is her own";
const DENIAL_BINDS: &str = "denying a duplicate succeeds only during a cooldown";
const CANCELS_APPROVED: &str = "a stricter policy cancels an approved request";
const IS_BARRED: &str = "Kim is barred";
const TAKES_BACK: &str = "Kim takes back her own denial";

fn is_for_kim(approval: &Approval) -> bool {
    approval.request.operation.on_behalf_of.as_ref().is_some_and(|name| name.as_str() == "kim")
}

impl PolicyState {
    fn note(&mut self, finding: &'static str, has_happened: bool) {
        self.findings.extend(has_happened.then_some(finding));
    }

    fn check(&mut self, property: &'static str, holds: bool) {
        self.note(property, !holds);
    }

    fn is_denied(&self) -> bool {
        self.world.approvals.iter().any(|one| one.status.cooldown_end > Some(self.world.now))
    }

    fn is_stopped(&self) -> bool {
        self.world.stop.as_ref().is_some_and(|stop| !stop.is_resumed)
    }

    fn ask(&mut self, person: &str, policy: Policy, consumes: Consumes) {
        let may_run = !self.is_denied() && !self.is_stopped();
        let Transition { events, answer } =
            self.world.require(&Require { consumes, ..policy.call(person) });
        let cause = CancelCause::StricterPolicy;
        for event in events.iter().filter(|event| event.approval.cancellation() == Some(cause)) {
            self.needs_person = true;
            self.check(KEEPS_STRICTER, !policy.accepts(&event.approval.request));
            self.note(CANCELS_APPROVED, event.approval.status.was_overturned());
            let is_expected = match consumes.named() {
                Some(_) => events.last() == Some(event) && answer == Err(Error::Cancelled(cause)),
                None => matches!(answer, Ok(GateOutcome::Pending { .. })),
            };
            self.check(ASKS_AGAIN, is_expected);
        }
        match answer {
            Ok(GateOutcome::Approved { approval, .. }) => {
                let is_invalid = self.world.approvals[..self.invalidated].contains(&approval);
                self.check(OBEYS_OTHERS, may_run && !is_invalid);
                self.check(MEETS_TERMS, policy.accepts(&approval.request));
                self.needs_person = false;
            }
            Ok(GateOutcome::Pending { approval, .. } | GateOutcome::Unused(approval)) => {
                self.check(MEETS_TERMS, policy.accepts(&approval.request));
            }
            Ok(GateOutcome::Allowed(_) | GateOutcome::BudgetHasRoom) => {
                self.check(OBEYS_OTHERS, may_run);
                self.check(BLOCKS_BUDGET, !self.needs_person);
            }
            Ok(GateOutcome::Denied { .. }) | Err(_) => {}
        }
    }

    fn decide(&mut self, index: usize, approver: &str, decision: Decision) {
        let before = self.world.approvals[index].clone();
        let now = self.world.now;
        let verdict = Command::Decide {
            approver: Actor::example(approver),
            decision,
            reason: Text::empty(),
            request_hash: None,
            last_run: None,
            groups: Vec::from_iter((approver == "olivia").then(group)),
            allow_retry: false,
            passkeys: Vec::new(),
            signature: None,
        };
        let Transition { events, answer } = self.world.apply(index, &verdict);
        if decision == Decision::Approve {
            let must_fail =
                approver == "kim" && is_for_kim(&before) && self.overruled_until > Some(now);
            let is_recorded = events.iter().any(|event| event.verdict().is_some());
            let is_barred = answer == Err(Error::LiftedByCaller);
            self.check(BARS_LIFTER, if must_fail { !is_recorded } else { !is_barred });
            self.note(IS_BARRED, is_barred);
        } else if before.state() == State::Cancelled {
            self.check(DENIAL_BINDS, answer.is_err() || self.is_denied());
        }
    }

    fn lift(&mut self, index: usize, approver: &str) {
        let denied = self.world.approvals[index].clone();
        let lift = Command::LiftDenial {
            approver: Actor::example(approver),
            reason: Text::empty(),
            passkeys: Vec::new(),
        };
        let is_lifted = !self.world.apply(index, &lift).events.is_empty();
        if approver != "kim" {
            return;
        }
        let is_own = denied.closing().unwrap().by == Some(example_principal("kim"));
        if is_for_kim(&denied) {
            self.check(LIFTS_OWN, is_lifted == is_own);
            self.note(TAKES_BACK, is_lifted);
        } else if !is_own {
            self.overruled_until = denied.status.cooldown_end;
        }
    }

    fn move_leaf(&mut self, parent: &str) -> Option<()> {
        let id = WorkspaceId::parse("leaf").unwrap();
        let parent_id = WorkspaceId::parse(parent).ok();
        if self.world.tree.0[&id].parent_id == parent_id {
            return None;
        }
        self.invalidated = self.world.approvals.len();
        let kind = ChangeKind::Put { parent_id, display_name: String::new(), tags: None };
        self.world
            .change_tree(&Change { id, kind, actor: example_principal("admin"), actor_alias: None })
            .ok()
    }
}

impl Model for ChangingPolicy {
    type State = PolicyState;
    type Action = PolicyStep;

    fn init_states(&self) -> Vec<PolicyState> {
        vec![PolicyState {
            world: World::new(),
            invalidated: 0,
            needs_person: false,
            overruled_until: None,
            findings: BTreeSet::new(),
            left: StepsLeft(self.max_steps),
        }]
    }

    fn actions(&self, state: &PolicyState, steps: &mut Vec<PolicyStep>) {
        if state.left.0 == 0 {
            return;
        }
        let now = Some(state.world.now);
        steps.push(PolicyStep::Ask("sam", Policy::Lenient, Consumes::Any));
        steps.extend(Policy::ALL.map(|policy| PolicyStep::Ask("kim", policy, Consumes::Any)));
        steps.extend(["team", "root"].map(PolicyStep::Move));
        steps.extend(state.world.stop.is_none().then_some(PolicyStep::Stop));
        steps.extend(state.is_stopped().then_some(PolicyStep::Resume));
        if state.is_denied() || state.overruled_until > now {
            steps.push(PolicyStep::EndCooldown);
        }
        for (index, approval) in state.world.approvals.iter().enumerate() {
            if approval.state().is_open() && is_for_kim(approval) {
                let named = Consumes::Only(approval.id());
                steps.extend(Policy::ALL.map(|policy| PolicyStep::Ask("kim", policy, named)));
            }
            let is_duplicate = approval.cancellation().and_then(CancelCause::denial_id).is_some();
            if approval.state() == State::Pending || is_duplicate {
                for &decision in Decision::ALL {
                    steps.extend(APPROVERS.map(|name| PolicyStep::Decide(index, name, decision)));
                }
            }
            if approval.status.cooldown_end > now {
                steps.extend(APPROVERS.map(|name| PolicyStep::Lift(index, name)));
            }
        }
    }

    fn next_state(&self, before: &PolicyState, step: PolicyStep) -> Option<PolicyState> {
        let mut after = PolicyState { left: StepsLeft(before.left.0 - 1), ..before.clone() };
        after.findings.clear();
        match step {
            PolicyStep::Ask(person, policy, consumes) => after.ask(person, policy, consumes),
            PolicyStep::Decide(index, name, decision) => after.decide(index, name, decision),
            PolicyStep::Lift(index, name) => after.lift(index, name),
            PolicyStep::Move(parent) => after.move_leaf(parent)?,
            PolicyStep::Stop => {
                after.world.stop = Some(stop_of_everything(before.world.now));
                after.invalidated = before.world.approvals.len();
            }
            PolicyStep::Resume => {
                after.world.stop.as_mut()?.is_resumed = true;
                // Later requests must be newer than the stop.
                after.world.now += SignedDuration::from_secs(1);
            }
            PolicyStep::EndCooldown => after.world.now += COOLDOWN,
        }
        (after != *before).then_some(after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        let sometimes = Property::<Self>::sometimes;
        vec![
            always(MEETS_TERMS, |_, state| !state.findings.contains(MEETS_TERMS)),
            always(KEEPS_STRICTER, |_, state| !state.findings.contains(KEEPS_STRICTER)),
            always(ASKS_AGAIN, |_, state| !state.findings.contains(ASKS_AGAIN)),
            always(BLOCKS_BUDGET, |_, state| !state.findings.contains(BLOCKS_BUDGET)),
            always(OBEYS_OTHERS, |_, state| !state.findings.contains(OBEYS_OTHERS)),
            always(BARS_LIFTER, |_, state| !state.findings.contains(BARS_LIFTER)),
            always(LIFTS_OWN, |_, state| !state.findings.contains(LIFTS_OWN)),
            always(DENIAL_BINDS, |_, state| !state.findings.contains(DENIAL_BINDS)),
            sometimes(CANCELS_APPROVED, |_, state| state.findings.contains(CANCELS_APPROVED)),
            sometimes(IS_BARRED, |_, state| state.findings.contains(IS_BARRED)),
            sometimes(TAKES_BACK, |_, state| state.findings.contains(TAKES_BACK)),
        ]
    }
}

fn explore(max_steps: usize) {
    let checker = ChangingPolicy { max_steps }.checker().finish_when(HasDiscoveries::AnyFailures);
    checker.spawn_bfs().join().assert_properties();
}

#[test]
fn invariants_hold() {
    explore(depth(5, 6));
}
