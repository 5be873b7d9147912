//! A thief decides as alice, and the key is removed at any moment. The model checker tries every
//! order of verdicts, calls and sweeps for the first two requests.

use super::*;
use crate::approval::{Entry, batch::Answer};

const STOLEN: Uuid = Uuid::from_u128(1);
const NEW: Uuid = Uuid::from_u128(2);
const BOBS: Uuid = Uuid::from_u128(3);

/// An approver, and the keys of their session and their signature.
type Login = (&'static str, &'static [Uuid]);

const THIEF: Login = ("alice", &[STOLEN]);
/// The thief has the cookie of another session, and signs with the stolen key.
const THIEF_IN_OTHER_SESSION: Login = ("alice", &[NEW, STOLEN]);
const ALICE: Login = ("alice", &[NEW]);
const BOB: Login = ("bob", &[BOBS]);

#[derive(Clone, Copy, Debug, PartialEq)]
enum TheftStep {
    Ask,
    /// After the removal, the thief's steps are decisions that were in flight.
    Decide(Login, Decision),
    Lift(Login),
    Remove,
    Sweep,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct TheftState {
    world: World,
    /// The people who have approved the newest request without the stolen key.
    honest: BTreeSet<&'static str>,
    has_run_after_removal: bool,
    /// The first invariant that was violated.
    violation: Option<&'static str>,
}

impl TheftState {
    fn has_honest_quorum(&self) -> bool {
        self.honest.contains("alice") && self.honest.contains("bob")
    }
}

struct Theft {
    call: Require,
    /// Whether a group is required. Alice is in it with another principal than the thief has, so a
    /// request can have the thief's verdict and a quorum without it.
    needs_group: bool,
}

impl Theft {
    fn command(&self, step: TheftStep) -> Command {
        let is_member =
            self.needs_group && matches!(step, TheftStep::Decide(login, _) if login == ALICE);
        let issuer = if is_member { "corp" } else { "tokens" };
        match step {
            TheftStep::Decide((name, passkeys), decision) => Command::Decide {
                approver: Actor::without_alias(&Principal::new(issuer, name).unwrap()),
                decision,
                reason: Text::empty(),
                request_hash: None,
                last_run: None,
                allow_retry: false,
                groups: if is_member { vec![group()] } else { Vec::new() },
                passkeys: passkeys.to_vec(),
                signature: None,
            },
            TheftStep::Lift((name, passkeys)) => Command::LiftDenial {
                approver: Actor::example(name),
                reason: Text::empty(),
                passkeys: passkeys.to_vec(),
            },
            TheftStep::Sweep | TheftStep::Ask | TheftStep::Remove => Command::Recount,
        }
    }

    /// Runs a step, and returns each invariant with whether it holds.
    fn run(&self, state: &mut TheftState, step: TheftStep) -> Option<Vec<(&'static str, bool)>> {
        let is_removed = !state.world.removed_passkeys.is_empty();
        let was = state.world.approvals.last().map(Approval::state);
        let command = self.command(step);
        let input = match step {
            TheftStep::Remove => return state.world.removed_passkeys.insert(STOLEN).then(Vec::new),
            TheftStep::Ask => Input::Require(&self.call),
            _ => Input::Command(state.world.approvals.len().checked_sub(1)?, &command),
        };
        let (answers, log) = state.world.commit(&[input]);
        let is_accepted = matches!(answers[..], [Answer::Command(Ok(_))]);
        let is_thief = command.passkeys().contains(&STOLEN);
        let mut invariants =
            vec![("a removed key does nothing", !(is_removed && is_thief && is_accepted))];
        for event in log.iter().filter_map(Entry::of_approval) {
            let has_quorum = state.has_honest_quorum();
            match (event.kind, step) {
                (EventKind::Requested, _) => state.honest.clear(),
                (EventKind::Reviewed | EventKind::Approved, TheftStep::Decide((name, _), _)) => {
                    state.honest.extend((!is_thief).then_some(name));
                }
                (EventKind::Consumed, _) if is_removed => {
                    state.has_run_after_removal = true;
                    invariants.push(("nothing runs on a removed key's verdict", has_quorum));
                }
                (EventKind::Revoked, _) => {
                    invariants.push(("an honest quorum is not revoked", is_removed && !has_quorum));
                }
                _ => {}
            }
        }
        let newest = state.world.approvals.last()?;
        if is_removed && step == TheftStep::Sweep {
            let verdicts = &newest.status.verdicts;
            let is_clean = match newest.state() {
                State::Pending => verdicts.iter().all(|one| !one.passkeys.contains(&STOLEN)),
                State::Approved => state.has_honest_quorum(),
                _ => true,
            };
            invariants.push(("the sweep leaves no verdict that could mislead", is_clean));
            invariants.push(("a denial stays", was != Some(State::Denied) || log.is_empty()));
        }
        Some(invariants)
    }
}

impl Model for Theft {
    type State = TheftState;
    type Action = TheftStep;

    fn init_states(&self) -> Vec<TheftState> {
        let world = World::new();
        let honest = BTreeSet::new();
        vec![TheftState { world, honest, has_run_after_removal: false, violation: None }]
    }

    fn actions(&self, _: &TheftState, all: &mut Vec<TheftStep>) {
        let logins = [THIEF, THIEF_IN_OTHER_SESSION, ALICE, BOB];
        all.extend(logins.map(|login| TheftStep::Decide(login, Decision::Approve)));
        all.extend([TheftStep::Decide(THIEF, Decision::Deny), TheftStep::Lift(THIEF)]);
        all.extend([TheftStep::Ask, TheftStep::Remove, TheftStep::Sweep]);
    }

    fn next_state(&self, before: &TheftState, step: TheftStep) -> Option<TheftState> {
        let mut after = before.clone();
        let broken = self.run(&mut after, step)?.into_iter().find(|(_, holds)| !holds);
        after.violation = after.violation.or(broken.map(|(invariant, _)| invariant));
        (after != *before && after.world.approvals.len() <= 2).then_some(after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("no promise is broken", |_, state| state.violation.is_none()),
            Property::<Self>::sometimes(
                "alice approves again after a voided verdict",
                |_, state| {
                    // Requested, reviewed, voided, reviewed, approved and consumed.
                    let first = state.world.approvals.first();
                    state.has_run_after_removal && first.is_some_and(|one| one.status.version == 6)
                },
            ),
            Property::<Self>::sometimes("it runs without the thief's verdict", |model, state| {
                let has_three = |one: &Approval| one.status.verdicts.len() == 3;
                !model.needs_group
                    || state.has_run_after_removal && state.world.approvals.iter().any(has_three)
            }),
            Property::<Self>::sometimes("an unused approval is revoked", |model, state| {
                let mut states = state.world.approvals.iter().map(Approval::state);
                model.needs_group || states.any(|state| state == State::Revoked)
            }),
        ]
    }
}

#[test]
fn nothing_runs_on_the_verdict_of_a_removed_passkey() {
    for needs_group in [false, true] {
        let mut call = call(2, REQUESTER, None);
        if needs_group {
            call.terms.approvers_from = [group()].into();
        }
        let checker = Theft { call, needs_group }.checker();
        let explored = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        println!("{} states", explored.unique_state_count());
        explored.assert_properties();
    }
}
