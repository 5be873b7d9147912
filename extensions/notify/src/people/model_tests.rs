//! Explores the planner with every order of two requests, a reminder, their ends and a stop, while
//! messages fail and the server crashes.
//!
//! The planner and its state are the real ones. The log, the table and the channel are simulated.

use std::{collections::HashMap, sync::LazyLock, time::Duration};

use approval_api::names::Namespace;
use approval_core::approval::people::People;
use approval_service::extension::deliveries::Post;
use stateright::{Checker, Model, Property};
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    plan,
    state::{Background, Outcome, OutdatedMessage, Route, State, Step, Trigger, Unsent},
    test_util::{APP, CHAT, MAIL, PHONE, add_stop, address, unsent},
};
use crate::{Delays, channels::Capabilities};

const FIRST: usize = 0;
/// It has high severity. If the first has ended by then, it is for the same operation.
const SECOND: usize = 1;

const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Enough to send everything, even if every other attempt fails.
const STEPS_TO_CATCH_UP: usize = 30;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);
static NOBODY: LazyLock<People> = LazyLock::new(People::default);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Event {
    Requested(usize),
    /// About the first request.
    Reminder,
    Ended(usize),
    Stop,
}

/// What becomes of an attempt to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Accepted,
    Refused,
    /// The message arrives, but its response does not.
    TimedOut,
    /// The message arrives, and the server crashes before it records that.
    Crashed,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Append(Event),
    /// One round of the loop.
    Loop(Fate),
    FinishBackground(Fate),
    Crash,
}

/// The one message about the first request that the channel never accepts.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Poison {
    OwnMessage,
    Reminder,
    Edit,
}

/// A row of `announcements`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Row {
    is_outdated: bool,
    is_shown_as_ended: bool,
    is_own: bool,
    posted_revision: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Word {
    Pending,
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    log: Vec<Event>,
    cursor: usize,
    rows: [Option<Row>; 2],

    state: State,
    /// How far the server has read the log.
    position: usize,
    background: Option<Step>,
    now: Instant,

    /// What people have last read about each request.
    words: [Option<Word>; 2],
    /// The request that the newest message is about.
    last_subject: Option<usize>,
    is_stop_posted: bool,
    is_stop_overtaken: bool,
    faults_left: u8,
}

struct Notifier {
    channel: Capabilities,
    /// How many requests get their own message before the rest share a digest.
    room: usize,
    faults: u8,
    poison: Option<Poison>,
}

fn id(request: usize) -> Uuid {
    Uuid::from_u128(request as u128)
}

fn number(id: &Uuid) -> usize {
    id.as_u128() as usize
}

impl World {
    fn has(&self, event: Event) -> bool {
        self.log.contains(&event)
    }

    fn is_pending(&self, request: usize) -> bool {
        self.has(Event::Requested(request)) && !self.has(Event::Ended(request))
    }

    fn can_append(&self, event: Event) -> bool {
        !self.has(event)
            && match event {
                Event::Requested(SECOND) => self.has(Event::Requested(FIRST)),
                Event::Requested(_) | Event::Stop => true,
                Event::Reminder => self.is_pending(FIRST),
                Event::Ended(request) => self.is_pending(request),
            }
    }

    fn crash(&mut self) {
        self.state = State::new(Delays::default());
        self.position = self.cursor;
        self.background = None;
    }

    /// Whether people were asked to decide a request, if it is pending.
    fn is_announced(&self, request: usize) -> bool {
        !self.is_pending(request) || self.words[request] == Some(Word::Pending)
    }

    fn is_corrected(&self, request: usize) -> bool {
        self.is_pending(request) || self.words[request] != Some(Word::Pending)
    }

    /// Whether nothing about an earlier request for the same operation follows the pending one.
    fn is_in_order(&self) -> bool {
        let mut until_second = self.log.iter().take_while(|it| **it != Event::Requested(SECOND));
        let is_repeat = until_second.any(|event| *event == Event::Ended(FIRST));
        !is_repeat || !self.is_pending(SECOND) || self.last_subject == Some(SECOND)
    }
}

impl Notifier {
    /// As `Reader::read` does.
    fn read(&self, world: &mut World) {
        let World { state, log, rows, now, .. } = world;
        for (index, event) in log.iter().enumerate().skip(world.position) {
            let trigger =
                Trigger { revision: index as i64 + 1, is_reminder: *event == Event::Reminder };
            match *event {
                Event::Requested(request) => {
                    let is_severe = request == SECOND;
                    state.add_unsent(id(request), Unsent { trigger, is_severe, ..unsent() }, *now);
                }
                Event::Reminder => {
                    state.add_unsent(id(FIRST), Unsent { trigger, ..unsent() }, *now)
                }
                Event::Ended(request) => {
                    state.end_request(id(request), true);
                    if let Some(row) = &mut rows[request] {
                        row.is_outdated = !row.is_shown_as_ended;
                    }
                }
                Event::Stop => add_stop(state),
            }
        }
        world.position = log.len();

        let outdated = [FIRST, SECOND].into_iter().filter_map(|request| {
            let row = rows[request].filter(|row| row.is_outdated)?;
            Some(OutdatedMessage { id: id(request), is_own: row.is_own, is_pending: false })
        });
        state.set_outdated(outdated.collect(), self.channel, *now);

        for id in state.unrouted(self.channel, *now) {
            let earlier = rows[number(&id)].map(|row| Post {
                revision: row.posted_revision,
                message: row.is_own.then(address),
            });
            state.route(id, earlier.as_ref(), self.channel, &NOBODY, *now).unwrap();
        }
    }

    /// As `Run::until_draining` does. False if the round has sent nothing that could have `fate`.
    fn run_loop(&self, world: &mut World, fate: Fate) -> bool {
        self.read(world);
        let step = plan::next(&world.state, self.channel, world.now);
        let is_sending = !matches!(step, Step::Stop { .. } | Step::WaitUntil(_));
        world.is_stop_overtaken |= is_sending && world.has(Event::Stop) && !world.is_stop_posted;

        let is_post = matches!(step, Step::Stop { .. } | Step::Post { .. } | Step::Digest { .. });
        match step {
            Step::Stop { .. } | Step::Post { .. } | Step::Digest { .. } => {
                self.send(world, &step, fate);
            }
            Step::FollowUps(_) => {
                world.state.background = Some(Background::FollowUps);
                world.background = Some(step);
            }
            Step::Edit(_) | Step::Clear(_) => {
                world.state.background = Some(Background::EditOrClear);
                world.background = Some(step);
            }
            Step::AbandonFollowUps => {
                let abandoned = world.background.take().unwrap();
                world.state.record(&abandoned, Outcome::NotSent, world.now);
            }
            Step::WaitUntil(time) => world.now = time.unwrap_or(world.now),
        }

        let mut positions = HashMap::from([(Namespace::default_namespace(), world.position)]);
        if let Some((_, position)) = world.state.take_sent(&mut positions).pop() {
            world.cursor = position;
        }
        is_post
    }

    fn is_poison(&self, step: &Step) -> bool {
        match (self.poison, step) {
            (Some(Poison::OwnMessage), Step::Post { id, route: Route::Channel, .. })
            | (Some(Poison::Reminder), Step::Post { id, route: Route::Reminder(_), .. })
            | (Some(Poison::Edit), Step::Edit(id)) => number(id) == FIRST,
            _ => false,
        }
    }

    /// As the methods of `Sender` do: rows are written before a post, and updated after it.
    fn send(&self, world: &mut World, step: &Step, fate: Fate) {
        let (posted, corrected): (Vec<usize>, Vec<usize>) = match step {
            Step::Post { id, follow_ups, .. } => {
                self.correct(world, &follow_ups.iter().map(number).collect::<Vec<_>>(), step, fate);
                (vec![number(id)], Vec::new())
            }
            Step::Digest { ids, follow_ups } => {
                (ids.iter().map(number).collect(), follow_ups.iter().map(number).collect())
            }
            Step::FollowUps(ids) | Step::Clear(ids) => {
                (Vec::new(), ids.iter().map(number).collect())
            }
            Step::Edit(id) => (Vec::new(), vec![number(id)]),
            _ => Default::default(),
        };
        let fate = if self.is_poison(step) { Fate::Refused } else { fate };

        self.correct(world, &corrected, step, fate);
        for request in posted {
            let revision = world.state.unsent[&id(request)].trigger.revision;
            if fate != Fate::Refused {
                world.words[request] = Some(Word::Pending);
                world.last_subject = Some(request);
            }
            if self.channel.tracks_messages() {
                let row = world.rows[request].get_or_insert_default();
                if fate == Fate::Accepted && self.channel.edits {
                    row.posted_revision = revision;
                    row.is_own |= matches!(step, Step::Post { route: Route::Channel, .. });
                }
            }
        }
        world.is_stop_posted |= matches!(step, Step::Stop { .. }) && fate != Fate::Refused;

        let outcome = match fate {
            Fate::Accepted => Outcome::Sent,
            Fate::Refused | Fate::TimedOut => {
                Outcome::Failed { retry_time: world.now + RETRY_DELAY }
            }
            Fate::Crashed => return world.crash(),
        };
        world.state.record(step, outcome, world.now);
    }

    fn correct(&self, world: &mut World, requests: &[usize], step: &Step, fate: Fate) {
        let is_new_message = self.channel.is_chat && !matches!(step, Step::Edit(_));
        for &request in requests.iter().filter(|_| fate != Fate::Refused) {
            world.words[request] = Some(Word::Ended);
            if is_new_message {
                world.last_subject = Some(request);
            }
            if let Some(row) = world.rows[request].as_mut().filter(|_| fate == Fate::Accepted) {
                row.is_outdated = false;
                row.is_shown_as_ended = true;
            }
        }
    }

    /// The world after some time without new events or faults.
    fn caught_up(&self, world: &World) -> World {
        let mut world = world.clone();
        for _ in 0..STEPS_TO_CATCH_UP {
            if let Some(step) = world.background.take() {
                self.send(&mut world, &step, Fate::Accepted);
            }
            self.run_loop(&mut world, Fate::Accepted);
        }
        world
    }

    /// Whether the planner has seen everything, and has nothing left to do.
    fn is_idle(&self, world: &World) -> bool {
        let mut world = world.clone();
        self.read(&mut world);
        world.background.is_none()
            && plan::next(&world.state, self.channel, world.now) == Step::WaitUntil(None)
    }
}

impl Model for Notifier {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let mut state = State::new(Delays::default());
        for _ in self.room..5 {
            state.own_messages.spend(*START, *START + Delays::default().message_interval);
        }
        vec![World {
            log: Vec::new(),
            cursor: 0,
            rows: [None; 2],
            state,
            position: 0,
            background: None,
            now: *START,
            words: [None; 2],
            last_subject: None,
            is_stop_posted: false,
            is_stop_overtaken: false,
            faults_left: self.faults,
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        let mut events = vec![Event::Reminder];
        events.extend([FIRST, SECOND].map(Event::Requested));
        events.extend([FIRST, SECOND].map(Event::Ended));
        // A stop is never the poison, and would only multiply the states.
        if self.poison.is_none() {
            events.push(Event::Stop);
        }
        actions.extend(events.into_iter().filter(|it| world.can_append(*it)).map(Action::Append));

        let mut fates = vec![Fate::Accepted];
        if world.faults_left > 0 {
            fates.extend([Fate::Refused, Fate::TimedOut, Fate::Crashed]);
            actions.push(Action::Crash);
        }
        for fate in fates {
            actions.push(Action::Loop(fate));
            if world.background.is_some() {
                actions.push(Action::FinishBackground(fate));
            }
        }
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        match action {
            Action::Append(event) => world.log.push(event),
            Action::Loop(fate) => {
                if !self.run_loop(&mut world, fate) && fate != Fate::Accepted {
                    return None;
                }
            }
            Action::FinishBackground(fate) => {
                let step = world.background.take()?;
                self.send(&mut world, &step, fate);
            }
            Action::Crash => world.crash(),
        }

        let is_healthy = matches!(
            action,
            Action::Append(_)
                | Action::Loop(Fate::Accepted)
                | Action::FinishBackground(Fate::Accepted)
        );
        world.faults_left -= u8::from(!is_healthy);
        Some(world)
    }

    /// The poison is retried for ever.
    fn within_boundary(&self, world: &World) -> bool {
        self.poison.is_none() || world.now <= *START + 2 * RETRY_DELAY
    }

    fn properties(&self) -> Vec<Property<Self>> {
        if self.poison.is_some() {
            return vec![
                Property::always("no message holds up the others", |model: &Self, world| {
                    let world = model.caught_up(world);
                    world.is_announced(SECOND) && world.is_corrected(SECOND)
                }),
                Property::sometimes("the poison fails", |_, world: &World| {
                    let State { posts, edits, .. } = &world.state;
                    posts.has_failed() || edits.has_failed()
                }),
            ];
        }

        vec![
            Property::always("a stop goes first", |_, world: &World| !world.is_stop_overtaken),
            Property::always("nothing is lost", |model: &Self, world: &World| {
                world.is_announced(FIRST)
                    && world.is_announced(SECOND)
                    && world.is_stop_posted == world.has(Event::Stop)
                    || !model.is_idle(world)
            }),
            Property::always("the last word is true", |model: &Self, world: &World| {
                !model.channel.tracks_messages()
                    || world.is_corrected(FIRST)
                        && world.is_corrected(SECOND)
                        && world.is_in_order()
                    || !model.is_idle(world)
            }),
            Property::sometimes(
                "it catches up after every fault",
                |model: &Self, world: &World| {
                    world.faults_left == 0 && world.words[SECOND].is_some() && model.is_idle(world)
                },
            ),
        ]
    }
}

fn check(channel: Capabilities, room: usize, faults: u8, poison: Option<Poison>) {
    let checker = Notifier { channel, room, faults, poison }.checker().spawn_bfs().join();
    println!("{channel:?}, room for {room}, {poison:?}: {} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
#[ignore = "slow"]
fn stop_goes_first_nothing_is_lost_and_the_last_word_is_true() {
    for (channel, room) in [(MAIL, 5), (PHONE, 5), (CHAT, 5), (APP, 1), (APP, 0)] {
        check(channel, room, 1, None);
    }
}

#[test]
#[ignore = "slow"]
fn no_single_message_holds_up_the_others() {
    for poison in [Poison::OwnMessage, Poison::Reminder, Poison::Edit] {
        for room in [1, 5] {
            check(APP, room, 0, Some(poison));
        }
    }
}
