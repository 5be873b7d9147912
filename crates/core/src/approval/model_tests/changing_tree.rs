//! Two requesters ask for the same operation in root > team > leaf, while an admin registers,
//! moves, tags, deletes and revives these workspaces. Each call chooses its terms in one step, and
//! reaches the gate in another.

use std::sync::Arc;

use approval_api::names::{OnBehalfOf, Tag};

use super::*;
use crate::approval::{
    CancelCause,
    people::People,
    tree::{Change, ChangeKind},
    workspace::Placement,
};

const REQUESTERS: [&str; 2] = ["sam", "kim"];

struct ChangingTree {
    max_steps: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct TreeState {
    world: World,
    /// The placement for which the calls have chosen their terms.
    known_placement: Arc<Placement>,
    /// How many approvals existed when the leaf's place last changed, and when it was last revived.
    before_change: usize,
    before_revival: usize,
    /// Whether a call has changed anything on outdated terms, or in a deleted workspace.
    has_acted_wrongly: bool,
    /// How many approvals existed when a stop of the leaf began.
    before_stop: usize,
    has_left_active_stop: bool,
    has_stop_refused_change: bool,
    has_registered_stopped_approval: bool,
    left: StepsLeft,
}

#[derive(Clone, Debug, PartialEq)]
enum TreeStep {
    ReadPlacement,
    Ask(&'static str),
    Decide(usize, Decision),
    Put(&'static str, &'static str),
    Delete(&'static str),
    TagRoot,
    /// Stops the team for one requester, or for everybody.
    StopTeam(Option<&'static str>),
    Resume,
    ResumeCarried,
    EndCooldown,
}

fn id(name: &str) -> WorkspaceId {
    WorkspaceId::parse(name).unwrap()
}

impl TreeState {
    fn placement(&self) -> Placement {
        self.world.tree.placement(&id("leaf"))
    }

    fn is_deleted(&self) -> bool {
        self.world.tree.node(&id("leaf")).is_deleted
    }

    fn is_stopped(&self, requester: &str) -> bool {
        let requester = Actor::new(example_principal(requester), None);
        let stops = self.world.stops_of(&id("leaf"));
        stops
            .iter()
            .any(|stop| !stop.is_resumed && stop.applies_to(&requester, None, &People::default()))
    }

    /// The approvals that the team's stop covered when it began.
    fn stopped_approvals(&self) -> impl Iterator<Item = &Approval> {
        self.world.approvals[..self.before_stop].iter().filter(|approval| {
            self.world.stop.iter().any(|stop| stop.applies_to_request(approval, &People::default()))
        })
    }

    fn call(&self, requester: &str) -> Require {
        let mut call = call(1, requester, Some("attempt"));
        call.operation = in_leaf(requester);
        call.terms.max_pending = 2;
        call.terms.placement = Some(self.known_placement.clone());
        call
    }

    /// The answer for a call that names an approval, on current terms.
    fn answer_for(&self, approval: &Approval, with_key: bool) -> Result<GateOutcome, Error> {
        let mut call = self.call(approval.request.operation.requested_by.subject());
        call.consumes = Consumes::Only(approval.id());
        if !with_key {
            call.key = None;
        }
        call.terms.placement = None;
        self.world.clone().require(&call).answer
    }

    fn change(&mut self, name: &str, kind: ChangeKind) -> Option<()> {
        let old_placement = self.placement();
        let was_deleted = self.is_deleted();
        let stopped: Vec<_> = REQUESTERS.into_iter().filter(|name| self.is_stopped(name)).collect();
        let change =
            Change { id: id(name), kind, actor: example_principal("admin"), actor_alias: None };
        match self.world.change_tree(&change) {
            Ok(()) => {}
            Err(Error::Stopped { .. }) => self.has_stop_refused_change = true,
            Err(_) => return None,
        }
        let was_registered = !old_placement.path.is_empty();
        if !was_registered {
            let mut open = self.world.approvals.iter().filter(|one| one.state().is_open());
            self.has_registered_stopped_approval |=
                open.any(|one| self.is_stopped(one.request.operation.requested_by.subject()));
        }
        if (was_registered && self.placement() != old_placement) || self.is_deleted() != was_deleted
        {
            self.before_change = self.world.approvals.len();
        }
        if was_deleted && !self.is_deleted() {
            self.before_revival = self.world.approvals.len();
        }
        self.has_left_active_stop |= stopped.iter().any(|name| !self.is_stopped(name));
        Some(())
    }

    fn causes(&self) -> impl Iterator<Item = CancelCause> {
        self.world.approvals.iter().filter_map(Approval::cancellation)
    }
}

impl Model for ChangingTree {
    type State = TreeState;
    type Action = TreeStep;

    fn init_states(&self) -> Vec<TreeState> {
        let mut without_leaf = World::new();
        Arc::make_mut(&mut without_leaf.tree).0.remove(&id("leaf"));
        let start = |world: World| TreeState {
            known_placement: world.tree.placement(&id("leaf")).into(),
            world,
            before_change: 0,
            before_revival: 0,
            has_acted_wrongly: false,
            before_stop: 0,
            has_left_active_stop: false,
            has_stop_refused_change: false,
            has_registered_stopped_approval: false,
            left: StepsLeft(self.max_steps),
        };
        vec![start(World::new()), start(without_leaf)]
    }

    fn actions(&self, state: &TreeState, steps: &mut Vec<TreeStep>) {
        if state.left.0 == 0 {
            return;
        }
        steps.extend([TreeStep::ReadPlacement, TreeStep::Delete("leaf"), TreeStep::Delete("team")]);
        let places = [("leaf", "team"), ("leaf", "root"), ("team", "root"), ("team", "")];
        steps.extend(places.map(|(name, parent)| TreeStep::Put(name, parent)));
        steps.extend(REQUESTERS.map(TreeStep::Ask));
        steps.push(TreeStep::TagRoot);
        steps.extend(match state.world.stop {
            None => [None, Some("sam")].map(TreeStep::StopTeam),
            Some(_) => [TreeStep::Resume, TreeStep::ResumeCarried],
        });
        for (index, approval) in state.world.approvals.iter().enumerate() {
            steps.extend(Decision::ALL.iter().map(|&decision| TreeStep::Decide(index, decision)));
            if approval.status.cooldown_end > Some(state.world.now) {
                steps.push(TreeStep::EndCooldown);
            }
        }
    }

    fn next_state(&self, before: &TreeState, step: TreeStep) -> Option<TreeState> {
        let mut after = TreeState { left: StepsLeft(before.left.0 - 1), ..before.clone() };
        match step {
            TreeStep::ReadPlacement => after.known_placement = before.placement().into(),
            TreeStep::Ask(requester) => {
                let events = after.world.require(&before.call(requester)).events;
                let must_not_act =
                    before.is_deleted() || *before.known_placement != before.placement();
                after.has_acted_wrongly |= must_not_act && !events.is_empty();
            }
            TreeStep::Decide(index, decision) => {
                let verdict = Command::Decide {
                    approver: Actor::new(example_principal("alice"), None),
                    decision,
                    reason: Text::empty(),
                    request_hash: None,
                    last_run: None,
                    groups: Vec::new(),
                    allow_retry: false,
                    passkeys: Vec::new(),
                    signature: None,
                };
                after.world.apply(index, &verdict);
            }
            TreeStep::Put(name, parent) => {
                let parent_id = WorkspaceId::parse(parent).ok();
                after.change(
                    name,
                    ChangeKind::Put { parent_id, display_name: String::new(), tags: None },
                )?;
            }
            TreeStep::Delete(name) => after.change(name, ChangeKind::Delete { force: true })?,
            TreeStep::TagRoot => {
                let tags = Some([Tag::parse("sandbox").unwrap()].into());
                after.change(
                    "root",
                    ChangeKind::Put { parent_id: None, display_name: String::new(), tags },
                )?;
            }
            TreeStep::StopTeam(requester) => {
                after.world.stop = Some(Stop {
                    workspace_id: id("team"),
                    requester: requester.map(OnBehalfOf::stored),
                    ..stop_of_everything(before.world.now)
                });
                if after.is_stopped("sam") {
                    after.before_stop = before.world.approvals.len();
                }
            }
            TreeStep::Resume => after.world.stop.as_mut()?.is_resumed = true,
            TreeStep::ResumeCarried => after.world.carried_stops.last_mut()?.is_resumed = true,
            TreeStep::EndCooldown => after.world.now += COOLDOWN,
        }
        (after != *before).then_some(after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        let sometimes = Property::<Self>::sometimes;
        vec![
            always("no approval outlives a change of its path or tags", |_, state| {
                state.world.approvals[..state.before_change]
                    .iter()
                    .all(|old| !old.state().is_open())
            }),
            always("calls act only on current terms, in a live workspace", |_, state| {
                !state.has_acted_wrongly
            }),
            always(
                "a key replays after a deletion, but not after a revival or a stop",
                |_, state| {
                    let approvals = &state.world.approvals;
                    let replays = |approval| {
                        matches!(state.answer_for(approval, true), Ok(GateOutcome::Approved { .. }))
                    };
                    let must_replay = |approval: &&Approval| {
                        approval
                            .status
                            .consumption
                            .as_ref()
                            .is_some_and(|used| used.time == state.world.now)
                            && state.world.stop.is_none()
                            && state.world.tree.node(&id("leaf")).replay_cutoff.is_none()
                    };
                    !approvals[..state.before_revival].iter().any(replays)
                        && !state.stopped_approvals().any(replays)
                        && approvals.iter().filter(must_replay).all(replays)
                },
            ),
            always("no change leaves an active stop", |_, state| !state.has_left_active_stop),
            always("no stop refuses a change", |_, state| !state.has_stop_refused_change),
            always("registering cancels what a stop covers", |_, state| {
                !state.has_registered_stopped_approval
            }),
            always("moving back and forth adds no duplicate stop", |_, state| {
                state.world.carried_stops.iter().filter(|stop| !stop.is_resumed).count() <= 1
            }),
            always("a deletion is never refused", |_, state| {
                state.clone().change("leaf", ChangeKind::Delete { force: false }).is_some()
            }),
            always("a deleted workspace has no live child", |_, state| {
                let nodes = &state.world.tree.0;
                let parents =
                    nodes.values().filter(|node| !node.is_deleted).flat_map(|node| &node.parent_id);
                parents.map(|parent| &nodes[parent]).all(|parent| !parent.is_deleted)
            }),
            always("no duplicate is open during a cooldown", |_, state| {
                let World { approvals, now, .. } = &state.world;
                !approvals.iter().any(|approval| approval.status.cooldown_end > Some(*now))
                    || approvals.iter().all(|approval| !approval.state().is_open())
            }),
            always("a call that names a cancelled approval learns the cause", |_, state| {
                state.world.approvals.iter().all(|named| match named.cancellation() {
                    None => true,
                    Some(CancelCause::Denial(id)) => {
                        let answer = state.answer_for(named, false);
                        matches!(answer, Ok(GateOutcome::Denied { approval, .. }) if approval.id() == id)
                    }
                    Some(cause) => state.answer_for(named, false) == Err(Error::Cancelled(cause)),
                })
            }),
            sometimes("a move cancels", |_, state| {
                state.causes().any(|cause| cause == CancelCause::WorkspaceMoved)
            }),
            sometimes("a move carries the stop of one requester", |_, state| {
                !state.world.carried_stops.is_empty()
                    && state.is_stopped("sam")
                    && !state.is_stopped("kim")
            }),
            sometimes("a tag cancels", |_, state| {
                state.causes().any(|cause| cause == CancelCause::WorkspaceTagsChanged)
            }),
            sometimes("a workspace leaves a resumed stop after a run", |_, state| {
                let older = &state.world.approvals[..state.before_stop];
                older.iter().any(|old| old.state() == State::Consumed)
                    && !state.placement().path.contains(&id("team"))
            }),
            sometimes("a denial cancels", |_, state| {
                state.causes().any(|cause| cause.denial_id().is_some())
            }),
            // This model has no sweep, so only a change of the tree can record that cause.
            sometimes("a stop stays the cause", |_, state| {
                state.causes().any(|cause| cause.stop_id().is_some())
            }),
            sometimes("a workspace is revived after a run", |_, state| {
                state.world.approvals[..state.before_revival]
                    .iter()
                    .any(|old| old.state() == State::Consumed)
            }),
        ]
    }
}

fn explore(max_steps: usize) {
    let checker = ChangingTree { max_steps }.checker().finish_when(HasDiscoveries::AnyFailures);
    checker.spawn_bfs().join().assert_properties();
}

#[test]
fn invariants_hold() {
    explore(depth(6, 8));
}
