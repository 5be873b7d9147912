//! Sam's request needs two approvers. Sam and Kim have several logins, which only claimed names
//! connect, and approvers lose and regain their roles at any moment. The model knows who is behind
//! each login, and the rules don't.

use approval_api::names::OnBehalfOf;

use super::*;
use crate::approval::people::{Lapse, People};

#[derive(Clone, Copy, Debug, PartialEq)]
struct Login {
    human: &'static str,
    principal: &'static str,
    email: Option<&'static str>,
}

const SAM: Login = Login { human: "Sam", principal: "corp:00u1", email: Some("sam@example.com") };
const KIM: Login = Login { human: "Kim", principal: "corp:00u2", email: Some("kim@example.com") };
const BOB: Login = Login { human: "Bob", principal: "tokens:bob", email: None };

const LOGINS: [Login; 8] = [
    SAM,
    Login { principal: "partner:7", ..SAM },
    Login { principal: "corp:Sam@example.com", email: None, ..SAM },
    Login { principal: "tokens:sam", email: None, ..SAM },
    KIM,
    Login { principal: "corp:kim@example.com", email: None, ..KIM },
    Login { human: "another Sam", principal: "corp:00u3", email: Some("sam@other.example") },
    BOB,
];

impl Login {
    fn actor(self) -> Actor {
        let actor = Actor::without_alias(&Principal::parse(self.principal).unwrap());
        Actor { claimed_names: self.email.into_iter().collect(), ..actor }
    }

    fn lapse(self) -> Lapse {
        Lapse::Role(self.actor().principal)
    }

    fn verdict(self, decision: Decision) -> Command {
        Command::Decide {
            approver: self.actor(),
            decision,
            reason: Text::empty(),
            request_hash: None,
            last_run: None,
            groups: Vec::new(),
            allow_retry: false,
            passkeys: Vec::new(),
            signature: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum PeopleStep {
    Ask,
    Approve(Login),
    Deny,
    Lift(Login),
    RemoveRole(Login),
    RestoreRole(Login),
    StopSam,
}

const NEEDS_TWO: &str = "only two people with a role, besides Sam, complete a quorum";
const ACCEPTS_OTHERS: &str = "the first verdict of anybody but Sam is accepted";
const KEEPS_QUORUM: &str = "an approval with a quorum is not revoked";
const BINDS_SAM: &str = "everybody but Sam can lift the denial and resume the stop";
const STOPS_SAM: &str = "a stop of Sam's address refuses his calls";
const REVOKES: &str = "a lost role revokes an approval";
const REPLACES: &str = "an operation runs with a verdict that no longer counts";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PeopleState {
    world: World,
    /// The properties that the last step has broken, and the examples that it has shown.
    findings: BTreeSet<&'static str>,
    left: StepsLeft,
}

impl PeopleState {
    fn check(&mut self, property: &'static str, holds: bool) {
        self.findings.extend((!holds).then_some(property));
    }

    fn has_role(&self, login: Login) -> bool {
        !self.world.lapses.contains(&login.lapse())
    }

    /// The people besides Sam who have approved with a login that still has its role.
    fn approvers(&self, approval: &Approval) -> BTreeSet<&'static str> {
        let verdicts = &approval.status.verdicts;
        LOGINS
            .into_iter()
            .filter(|login| verdicts.iter().any(|one| one.approver.as_str() == login.principal))
            .filter(|login| login.human != SAM.human && self.has_role(*login))
            .map(|login| login.human)
            .collect()
    }

    fn ask(&mut self, call: &Require) {
        let Transition { events, answer } = self.world.require(call);
        self.check(STOPS_SAM, self.world.stop.is_none() || answer.is_err());
        for event in events {
            let has_quorum = self.approvers(&event.approval).len() >= 2;
            if event.kind == EventKind::Consumed {
                self.check(NEEDS_TWO, has_quorum);
                self.findings
                    .extend((event.approval.status.verdicts.len() > 2).then_some(REPLACES));
            } else if event.kind == EventKind::Revoked {
                self.check(KEEPS_QUORUM, !has_quorum);
                self.findings.insert(REVOKES);
            }
        }
    }

    fn approve(&mut self, index: usize, login: Login) {
        let earlier = self.approvers(&self.world.approvals[index]);
        let Transition { answer, .. } = self.world.apply(index, &login.verdict(Decision::Approve));

        let is_new = login.human != SAM.human && !earlier.contains(login.human);
        self.check(ACCEPTS_OTHERS, !is_new || answer.is_ok());
        if let Ok(approval) = answer {
            let has_quorum = self.approvers(&approval).len() >= 2;
            self.check(NEEDS_TWO, (approval.state() == State::Approved) == has_quorum);
        }
    }

    fn lift(&mut self, index: usize, login: Login) {
        let lift = Command::LiftDenial {
            approver: login.actor(),
            reason: Text::empty(),
            passkeys: Vec::new(),
        };
        let is_lifted = self.world.apply(index, &lift).answer.is_ok();
        self.check(BINDS_SAM, is_lifted == (login.human != SAM.human));
    }

    fn stop_sam(&mut self) {
        let requester = OnBehalfOf::parse("sam@example.com").ok();
        let stop = Stop { requester, ..stop_of_everything(self.world.now) };
        for login in LOGINS {
            let resumed = stop.check_resumer(Some(&login.actor()), &[], &People::default());
            self.check(BINDS_SAM, resumed.is_ok() == (login.human != SAM.human));
        }
        self.world.stop = Some(stop);
    }
}

struct SamsRequest(Require);

impl Model for SamsRequest {
    type State = PeopleState;
    type Action = PeopleStep;

    fn init_states(&self) -> Vec<PeopleState> {
        let left = StepsLeft(depth(7, 9));
        vec![PeopleState { world: World::new(), findings: BTreeSet::new(), left }]
    }

    fn actions(&self, state: &PeopleState, steps: &mut Vec<PeopleStep>) {
        if state.left.0 == 0 {
            return;
        }
        steps.push(PeopleStep::Ask);
        if state.world.stop.is_some() {
            return;
        }

        steps.push(PeopleStep::StopSam);
        for login in [KIM, BOB] {
            steps.push(if state.has_role(login) {
                PeopleStep::RemoveRole(login)
            } else {
                PeopleStep::RestoreRole(login)
            });
        }

        let Some(newest) = state.world.approvals.last() else { return };
        let with_role = LOGINS.into_iter().filter(|login| state.has_role(*login));
        if newest.state() == State::Pending {
            steps.push(PeopleStep::Deny);
            steps.extend(with_role.map(PeopleStep::Approve));
        } else if newest.status.cooldown_end > Some(state.world.now) {
            steps.extend(with_role.map(PeopleStep::Lift));
        }
    }

    fn next_state(&self, before: &PeopleState, step: PeopleStep) -> Option<PeopleState> {
        let mut after = PeopleState { left: StepsLeft(before.left.0 - 1), ..before.clone() };
        after.findings.clear();
        let newest = before.world.approvals.len().saturating_sub(1);
        match step {
            PeopleStep::Ask => after.ask(&self.0),
            PeopleStep::Approve(login) => after.approve(newest, login),
            PeopleStep::Deny => drop(after.world.apply(newest, &BOB.verdict(Decision::Deny))),
            PeopleStep::Lift(login) => after.lift(newest, login),
            PeopleStep::RemoveRole(login) => after.world.lapses.push(login.lapse()),
            PeopleStep::RestoreRole(login) => {
                after.world.lapses.retain(|one| *one != login.lapse())
            }
            PeopleStep::StopSam => after.stop_sam(),
        }
        (after != *before).then_some(after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        let sometimes = Property::<Self>::sometimes;
        vec![
            always(NEEDS_TWO, |_, state| !state.findings.contains(NEEDS_TWO)),
            always(ACCEPTS_OTHERS, |_, state| !state.findings.contains(ACCEPTS_OTHERS)),
            always(KEEPS_QUORUM, |_, state| !state.findings.contains(KEEPS_QUORUM)),
            always(BINDS_SAM, |_, state| !state.findings.contains(BINDS_SAM)),
            always(STOPS_SAM, |_, state| !state.findings.contains(STOPS_SAM)),
            sometimes(REVOKES, |_, state| state.findings.contains(REVOKES)),
            sometimes(REPLACES, |_, state| state.findings.contains(REPLACES)),
        ]
    }
}

fn explore(call: Require) {
    let checker = SamsRequest(call).checker().finish_when(HasDiscoveries::AnyFailures);
    checker.spawn_bfs().join().assert_properties();
}

#[test]
fn invariants_hold_if_a_backend_asks_for_sam() {
    let mut call = call(2, REQUESTER, None);
    call.operation.on_behalf_of = OnBehalfOf::parse("sam@example.com").ok();
    explore(call);
}

#[test]
fn invariants_hold_if_sam_asks_with_his_own_token() {
    let mut call = call(2, REQUESTER, None);
    let sam = SAM.actor();
    call.operation.requested_by = sam.principal;
    call.requester_names = sam.claimed_names;
    explore(call);
}
