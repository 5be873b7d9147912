//! Explores every sequence of steps up to a depth: one operation, two attempts to execute it, the
//! logins of three people (one of them the requester), the background jobs, a clock that passes
//! every deadline, and lost responses. Each state is checked against the core rules.

use super::*;

const ATTEMPTS: &[&str] = &["attempt-1", "attempt-2"];

struct Approvals {
    required: u32,
    /// The principals that try to approve.
    approvers: &'static [&'static str],
    /// Whether an approval is required from a group whose only member is alice.
    needs_group: bool,
    /// Whether a single temporary stop of everything can occur.
    stops: bool,
    max_steps: usize,
    /// The call of each attempt.
    calls: Vec<Require>,
    /// Calls for the same operation, by other callers or without a key.
    other_calls: Vec<Require>,
    checked: AtomicUsize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ModelState {
    world: World,
    /// The progress of each attempt.
    attempts: [Attempt; 2],
    /// The attempts that the gate has permitted, with their approvals, whether or not the response
    /// arrived.
    permitted: BTreeSet<(usize, Uuid)>,
    /// The people who approved each approval.
    approvers: BTreeSet<(Uuid, &'static str)>,
    /// The state before everything was stopped.
    before_stop: Option<BeforeStop>,
    left: StepsLeft,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct BeforeStop {
    permitted: BTreeSet<(usize, Uuid)>,
    approvals: Vec<Uuid>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Attempt {
    /// The attempt calls the gate until it is permitted.
    Asks,
    /// The attempt knows that it is permitted. `again` means that an earlier response was lost.
    Runs { under: Uuid, again: bool },
    /// The attempt has reported its result.
    Ended,
}

#[derive(Clone, Debug, PartialEq)]
enum ApprovalStep {
    Ask { attempt: usize, lost: bool },
    Report { attempt: usize, lost: bool },
    Decide { on: usize, approver: &'static str, decision: Decision },
    Withdraw { on: usize },
    Revoke { on: usize },
    ApplyDeadlines { on: usize },
    Tick,
    Stop,
    Resume,
    Sweep { on: usize },
}

impl Approvals {
    fn new(required: u32, approvers: &'static [&'static str], needs_group: bool) -> Self {
        let call = |requester, key| {
            let mut call = call(required, requester, key);
            if needs_group {
                call.terms.approvers_from = [group()].into();
            }
            call
        };
        let other_calls =
            [(REQUESTER, None), (REQUESTER, Some("another")), ("other-backend", None)];
        Self {
            required,
            approvers,
            needs_group,
            stops: false,
            max_steps: MAX_STEPS,
            calls: ATTEMPTS.iter().map(|key| call(REQUESTER, Some(key))).collect(),
            other_calls: other_calls.map(|(requester, key)| call(requester, key)).into(),
            checked: AtomicUsize::new(0),
        }
    }

    fn ask(&self, current: &mut ModelState, attempt: usize) -> Result<GateOutcome, Error> {
        current.world.require(&self.calls[attempt]).answer
    }

    /// The answer that an attempt would get now.
    fn peek_answer(&self, current: &ModelState, attempt: usize) -> Result<GateOutcome, Error> {
        self.ask(&mut current.clone(), attempt)
    }
}

impl ModelState {
    fn any(&self, state: State) -> bool {
        self.world.approvals.iter().any(|approval| approval.state() == state)
    }

    fn is_stopped(&self) -> bool {
        self.world.stop.as_ref().is_some_and(|stop| !stop.is_resumed)
    }

    /// Whether everything was stopped after an approval was requested.
    fn was_stopped(&self, id: Uuid) -> bool {
        self.before_stop.as_ref().is_some_and(|before| before.approvals.contains(&id))
    }

    /// Whether the attempt that used an approval can still read its response.
    fn can_replay(&self, id: Uuid) -> bool {
        self.world.approvals.iter().filter(|approval| approval.id() == id).any(|approval| {
            let used = approval.status.consumption.as_ref().unwrap().time;
            self.world.now < used + TEN_MINUTES && approval.status.result.is_none()
        })
    }
}

impl Model for Approvals {
    type State = ModelState;
    type Action = ApprovalStep;

    fn init_states(&self) -> Vec<ModelState> {
        vec![ModelState {
            world: World::new(),
            attempts: [Attempt::Asks; 2],
            permitted: BTreeSet::new(),
            approvers: BTreeSet::new(),
            before_stop: None,
            left: StepsLeft(self.max_steps),
        }]
    }

    fn actions(&self, current: &ModelState, steps: &mut Vec<ApprovalStep>) {
        if current.left.0 == 0 {
            return;
        }
        for (attempt, progress) in current.attempts.iter().enumerate() {
            for lost in [false, true] {
                match progress {
                    Attempt::Asks => steps.push(ApprovalStep::Ask { attempt, lost }),
                    Attempt::Runs { .. } => steps.push(ApprovalStep::Report { attempt, lost }),
                    Attempt::Ended => {}
                }
            }
        }
        for on in 0..current.world.approvals.len() {
            for &approver in self.approvers {
                for &decision in Decision::ALL {
                    steps.push(ApprovalStep::Decide { on, approver, decision });
                }
            }
            steps.extend([
                ApprovalStep::Withdraw { on },
                ApprovalStep::Revoke { on },
                ApprovalStep::ApplyDeadlines { on },
            ]);
        }
        steps.push(ApprovalStep::Tick);
        match &current.world.stop {
            None if self.stops => steps.push(ApprovalStep::Stop),
            Some(stop) if !stop.is_resumed => steps.push(ApprovalStep::Resume),
            Some(_) | None => {}
        }
        if current.world.stop.is_some() {
            steps.extend((0..current.world.approvals.len()).map(|on| ApprovalStep::Sweep { on }));
        }
    }

    fn next_state(&self, before: &ModelState, step: ApprovalStep) -> Option<ModelState> {
        let mut after = ModelState { left: StepsLeft(before.left.0 - 1), ..before.clone() };
        let reason = Text::empty();
        match step {
            ApprovalStep::Ask { attempt, lost } => {
                if let Ok(GateOutcome::Approved { approval, replayed }) =
                    self.ask(&mut after, attempt)
                {
                    let under = approval.id();
                    after.permitted.insert((attempt, under));
                    if !lost {
                        after.attempts[attempt] = Attempt::Runs { under, again: replayed };
                    }
                }
            }
            ApprovalStep::Report { attempt, lost } => {
                let Attempt::Runs { under, .. } = before.attempts[attempt] else { return None };
                let on = before.world.approvals.iter().position(|a| a.id() == under)?;
                let consumer = Actor::example(REQUESTER);
                let result = OperationResult::Succeeded;
                let report = Command::Report { reporter: consumer, result, detail: reason };
                let reported = after.world.apply(on, &report);
                if reported.answer.is_ok() && !lost {
                    after.attempts[attempt] = Attempt::Ended;
                }
            }
            ApprovalStep::Decide { on, approver, decision } => {
                let by = Actor::new(Principal::parse(approver).unwrap(), None);
                let groups = if approver.ends_with("alice") { vec![group()] } else { vec![] };
                let verdict = Command::Decide {
                    approver: by,
                    decision,
                    reason,
                    request_hash: None,
                    last_run: None,
                    allow_retry: false,
                    groups,
                    signature: None,
                    passkeys: Vec::new(),
                };
                let decided = after.world.apply(on, &verdict);
                if let (Ok(approval), Decision::Approve) = (decided.answer, decision) {
                    let (_, person) = approver.split_once(':').unwrap();
                    after.approvers.insert((approval.id(), person));
                }
            }
            ApprovalStep::Withdraw { on } => {
                let requester = example_principal(REQUESTER);
                after.world.apply(on, &Command::Withdraw { requester, reason });
            }
            ApprovalStep::Revoke { on } => {
                let approver = Actor::example("alice");
                after.world.apply(on, &Command::Revoke { approver, is_identified: true, reason });
            }
            ApprovalStep::ApplyDeadlines { on } => {
                after.world.commit(&[Input::Deadlines(on)]);
            }
            ApprovalStep::Tick => after.world.now += TICK,
            ApprovalStep::Stop => {
                let permitted = before.permitted.clone();
                let approvals = before.world.approvals.iter().map(Approval::id).collect();
                after.before_stop = Some(BeforeStop { permitted, approvals });
                after.world.stop = Some(stop_of_everything(before.world.now));
            }
            ApprovalStep::Resume => {
                after.world.now += TICK;
                after.world.stop.as_mut()?.is_resumed = true;
            }
            ApprovalStep::Sweep { on } => {
                let stop = before.world.stop.as_ref()?;
                if stop.cancels(&before.world.approvals[on]) {
                    after.world.apply(on, &stop.cancel_command());
                }
            }
        }
        (after != *before).then_some(after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        let sometimes = Property::<Self>::sometimes;
        vec![
            always("each state is counted", |model, _| {
                model.checked.fetch_add(1, Ordering::Relaxed);
                true
            }),
            always("an approval lets one attempt through at most", |_, current| {
                let ids: BTreeSet<Uuid> = current.permitted.iter().map(|(_, id)| *id).collect();
                ids.len() == current.permitted.len()
            }),
            always("an attempt is let through under one approval", |_, current| {
                let attempts: BTreeSet<_> = current.permitted.iter().map(|(n, _)| n).collect();
                attempts.len() == current.permitted.len()
            }),
            always("what lets through was approved by enough others", |model, current| {
                current.permitted.iter().all(|(_, under)| {
                    let others = current
                        .approvers
                        .iter()
                        .filter(|(id, who)| id == under && *who != REQUESTER);
                    others.count() >= model.required as usize
                })
            }),
            always("somebody of the group has approved what lets through", |model, current| {
                !model.needs_group
                    || current
                        .permitted
                        .iter()
                        .all(|(_, under)| current.approvers.contains(&(*under, "alice")))
            }),
            always("what lets through had not expired, and is used for ever", |_, current| {
                current.permitted.iter().all(|(_, id)| {
                    current.world.approvals.iter().filter(|a| a.id() == *id).all(|approval| {
                        let used = approval.status.consumption.as_ref().unwrap().time;
                        approval.state() == State::Consumed && used < approval.status.expire_time
                    })
                })
            }),
            always("a stop holds, and what is older than it is never consumed", |_, current| {
                let Some(before) = &current.before_stop else { return true };
                let mut since = current.permitted.difference(&before.permitted);
                let is_resumed = current.world.stop.as_ref().unwrap().is_resumed;
                since.all(|(_, id)| is_resumed && !before.approvals.contains(id))
            }),
            always("an attempt reads its answer again, for a while", |model, current| {
                current.permitted.iter().all(|(attempt, id)| {
                    match model.peek_answer(current, *attempt) {
                        Err(Error::StoppedAfterUse { .. }) => {
                            current.is_stopped() || current.was_stopped(*id)
                        }
                        Ok(GateOutcome::Approved { approval, replayed }) => {
                            replayed
                                && approval.id() == *id
                                && current.can_replay(*id)
                                && !current.was_stopped(*id)
                        }
                        answer => {
                            answer == Err(Error::IdempotencyKeySpent) && !current.can_replay(*id)
                        }
                    }
                })
            }),
            always("a denial holds for everybody", |model, current| {
                let in_cooldown = current.world.approvals.iter().any(|approval| {
                    approval.state() == State::Denied
                        && current.world.now < approval.status.decide_time.unwrap() + COOLDOWN
                });
                model.other_calls.iter().all(|call| {
                    let answer = current.world.clone().require(call).answer;
                    matches!(answer, Err(Error::Stopped { .. }))
                        || matches!(answer, Ok(GateOutcome::Denied { .. })) == in_cooldown
                })
            }),
            always("whoever only asks consumes nothing", |model, current| {
                let newest = current.world.approvals.last().map(|one| Consumes::PollOnly(one.id()));
                [Consumes::Nothing].into_iter().chain(newest).all(|consumes| {
                    let asking = Require { consumes, ..model.other_calls[0].clone() };
                    let outcome = current.world.clone().require(&asking);
                    outcome.events.iter().all(|event| event.kind != EventKind::Consumed)
                        && !matches!(outcome.answer, Ok(GateOutcome::Approved { .. }))
                })
            }),
            always(
                "an approval that a call names is consumed, or nobody is asked",
                |model, current| {
                    // Uses the key of an attempt, which may have consumed a different approval.
                    current.world.approvals.iter().all(|named| {
                        let consumes = Consumes::Only(named.id());
                        let call = Require { consumes, ..model.calls[0].clone() };
                        let Transition { events, answer } = current.world.clone().require(&call);
                        events.iter().all(|event| event.approval.id() == named.id())
                            && match answer {
                                Ok(GateOutcome::Approved { approval, .. }) => {
                                    approval.id() == named.id()
                                }
                                _ => true,
                            }
                    })
                },
            ),
            always("one request at a time", |_, current| {
                current.world.approvals.iter().filter(|a| a.state().is_open()).count() <= 1
            }),
            always("what is pending has fewer verdicts than it needs", |model, current| {
                let mut approvals = current.world.approvals.iter();
                approvals.all(|approval| {
                    approval.state() != State::Pending
                        || model.needs_group
                        || approval.status.verdicts.len() < model.required as usize
                })
            }),
            sometimes("an answer is read again", |_, current| {
                current.attempts.iter().any(|a| matches!(a, Attempt::Runs { again: true, .. }))
            }),
            sometimes("a lost answer is lost for good", |_, current| {
                current.permitted.iter().any(|(attempt, id)| {
                    current.attempts[*attempt] == Attempt::Asks && !current.can_replay(*id)
                })
            }),
            sometimes("both attempts run, each under its own", |_, current| {
                current.attempts.iter().all(|a| matches!(a, Attempt::Runs { .. }))
            }),
            sometimes("a result is reported", |_, current| {
                current.attempts.contains(&Attempt::Ended)
            }),
            sometimes("denied", |_, current| current.any(State::Denied)),
            sometimes("withdrawn undecided", |_, current| {
                let approvals = current.world.approvals.iter();
                let mut withdrawn = approvals.filter(|a| a.state() == State::Withdrawn);
                withdrawn.any(|approval| approval.status.decide_time.is_none())
            }),
            sometimes("withdrawn unused", |_, current| {
                let approvals = current.world.approvals.iter();
                let mut withdrawn = approvals.filter(|a| a.state() == State::Withdrawn);
                withdrawn.any(|approval| approval.status.decide_time.is_some())
            }),
            sometimes("revoked undecided", |_, current| {
                let approvals = current.world.approvals.iter();
                let mut revoked = approvals.filter(|a| a.state() == State::Revoked);
                revoked.any(|approval| approval.status.decide_time.is_none())
            }),
            sometimes("revoked unused", |_, current| {
                let approvals = current.world.approvals.iter();
                let mut revoked = approvals.filter(|a| a.state() == State::Revoked);
                revoked.any(|approval| approval.status.decide_time.is_some())
            }),
            sometimes("cancelled", |model, current| !model.stops || current.any(State::Cancelled)),
            sometimes("expired undecided", |_, current| {
                let approvals = current.world.approvals.iter();
                let mut expired = approvals.filter(|a| a.state() == State::Expired);
                expired.any(|approval| approval.status.decide_time.is_none())
            }),
            sometimes("expired unused", |_, current| {
                let approvals = current.world.approvals.iter();
                let mut expired = approvals.filter(|a| a.state() == State::Expired);
                expired.any(|approval| approval.status.decide_time.is_some())
            }),
            sometimes("asked anew after a denial", |_, current| {
                let approvals = &current.world.approvals;
                approvals.len() > 1 && approvals[0].state() == State::Denied
            }),
        ]
    }
}

/// One thread, so that the search is breadth-first and misses no state within the depth.
fn explore(model: Approvals) {
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures);
    let explored = checker.spawn_bfs().join();
    let checked = explored.model().checked.load(Ordering::Relaxed);
    println!("{checked} states");
    explored.assert_properties();
}

#[test]
fn invariants_hold_for_six_steps() {
    let model = Approvals::new(1, &["tokens:alice", "corp:backend"], false);
    explore(Approvals { stops: true, max_steps: 6, ..model });
}

#[test]
#[ignore = "slow"]
fn invariants_hold_with_a_quorum_of_one() {
    // The requester has another login.
    explore(Approvals::new(1, &["tokens:alice", "tokens:bob", "corp:backend"], false));
}

#[test]
#[ignore = "slow"]
fn invariants_hold_with_a_quorum_of_two() {
    // One approver has two logins.
    explore(Approvals::new(2, &["tokens:alice", "corp:alice", "tokens:bob"], false));
}

#[test]
#[ignore = "slow"]
fn invariants_hold_with_a_required_group() {
    explore(Approvals::new(1, &["tokens:alice", "tokens:bob"], true));
}

#[test]
#[ignore = "slow"]
fn invariants_hold_with_a_stop() {
    let model = Approvals {
        stops: true,
        max_steps: MAX_STEPS - 1,
        ..Approvals::new(1, &["tokens:alice"], false)
    };
    explore(model);
}
