//! The order and the timing of the planner's steps.

use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::{
    plan::{PRIORITIES, Priority, next_by},
    state::{Background, Outcome, OutdatedMessage, Route, State, Step, Unsent},
    test_util::{APP, CHAT, PHONE, add_stop, address, unsent},
};
use crate::{Delays, channels::Capabilities};

const SECOND: Duration = Duration::from_secs(1);

/// A planner with the default delays, and a clock that moves only while it waits.
struct Scene {
    priorities: [Priority; 6],
    state: State,
    channel: Capabilities,
    now: Instant,
}

impl Scene {
    fn new(channel: Capabilities) -> Self {
        Self {
            priorities: PRIORITIES,
            state: State::new(Delays::default()),
            channel,
            now: Instant::now(),
        }
    }

    fn request(&mut self, number: u128, request: Unsent, route: Route) {
        let id = Uuid::from_u128(number);
        self.state.add_unsent(id, request, self.now);
        self.state.unsent.get_mut(&id).unwrap().route = Some(route);
    }

    fn outdate(&mut self, number: u128, is_own: bool) {
        let message = OutdatedMessage { id: Uuid::from_u128(number), is_own, is_pending: false };
        let outdated = [&self.state.outdated[..], &[message]].concat();
        self.state.set_outdated(outdated, self.channel, self.now);
    }

    /// Waits for the next step, and describes it.
    fn take(&mut self, is_accepted: bool) -> String {
        let step = next_by(&self.priorities, &self.state, self.channel, self.now);
        let (name, ids, settled) = match &step {
            Step::WaitUntil(Some(time)) => {
                self.now = *time;
                return self.take(is_accepted);
            }
            Step::WaitUntil(None) => return "nothing".to_owned(),
            Step::AbandonFollowUps => return "abandon".to_owned(),
            Step::Stop { .. } => ("stop", vec![], vec![]),
            Step::Post { id, follow_ups, .. } => ("post", vec![*id], follow_ups.clone()),
            Step::Digest { ids, follow_ups } => ("digest", ids.clone(), follow_ups.clone()),
            Step::FollowUps(ids) => ("follow up", ids.clone(), ids.clone()),
            Step::Edit(id) => ("edit", vec![*id], vec![*id]),
            Step::Clear(ids) => ("clear", vec![], ids.clone()),
        };

        let mut outcome = Outcome::Failed { retry_time: self.now + SECOND };
        if is_accepted {
            outcome = Outcome::Sent;
            self.state.outdated.retain(|one| !settled.contains(&one.id));
        }
        self.state.record(&step, outcome, self.now);
        ids.iter().fold(name.to_owned(), |text, id| format!("{text} {}", id.as_u128()))
    }

    fn accept(&mut self, count: usize) -> Vec<String> {
        (0..count).map(|_| self.take(true)).collect()
    }

    fn refuse(&mut self) -> String {
        self.take(false)
    }

    /// Leaves room for so many separate messages.
    fn leave_room_for(&mut self, messages: usize) {
        for _ in messages..5 {
            self.state.own_messages.spend(self.now, self.now + 30 * SECOND);
        }
    }
}

fn severe() -> Unsent {
    Unsent { is_severe: true, ..unsent() }
}

/// The steps of three scenes in which different priorities compete.
fn steps_with(priorities: [Priority; 6]) -> [Vec<String>; 3] {
    let mut busy = Scene { priorities, ..Scene::new(APP) };
    busy.leave_room_for(2);
    busy.outdate(1, true);
    busy.request(2, unsent(), Route::Reminder(address()));
    for number in 3..=5 {
        busy.request(number, unsent(), Route::Channel);
    }
    busy.request(6, severe(), Route::Channel);
    add_stop(&mut busy.state);
    busy.now += 2 * SECOND;

    let mut failing = Scene { priorities, ..Scene::new(APP) };
    failing.leave_room_for(0);
    failing.request(1, unsent(), Route::Reminder(address()));
    failing.refuse();
    failing.request(2, unsent(), Route::Channel);

    let mut outdated = Scene { priorities, ..Scene::new(APP) };
    outdated.outdate(1, true);
    outdated.outdate(2, false);
    outdated.now += SECOND;

    [busy.accept(7), failing.accept(2), outdated.accept(2)]
}

#[test]
fn steps_follow_the_priorities() {
    let [busy, failing, outdated] = steps_with(PRIORITIES);

    assert_eq!(busy, ["stop", "post 6", "post 3", "post 2", "digest 4 5", "edit 1", "nothing"]);
    assert_eq!(failing, ["digest 2", "post 1"]);
    assert_eq!(outdated, ["follow up 2", "edit 1"]);
}

#[test]
fn swapping_two_priorities_changes_those_steps() {
    for second in 0..PRIORITIES.len() {
        for first in 0..second {
            let mut swapped = PRIORITIES;
            swapped.swap(first, second);

            // These two never compete, because follow-ups wait until no request is unsent.
            let is_same = (first, second) == (3, 4);
            assert_eq!(steps_with(swapped) == steps_with(PRIORITIES), is_same, "{first}, {second}");
        }
    }
}

#[test]
fn messages_about_pending_requests_are_edited_last() {
    let mut scene = Scene::new(APP);
    scene.outdate(1, true);
    scene.outdate(2, true);
    scene.state.outdated[0].is_pending = true;

    assert_eq!(scene.accept(2), ["edit 2", "edit 1"]);
}

#[test]
fn stop_goes_first_after_an_outage() {
    let mut scene = Scene::new(APP);
    scene.request(1, severe(), Route::Channel);
    assert_eq!(scene.refuse(), "post 1");
    add_stop(&mut scene.state);
    scene.outdate(2, true);

    assert_eq!(scene.refuse(), "stop");
    assert_eq!(scene.accept(3), ["stop", "post 1", "edit 2"]);
}

#[test]
fn request_that_a_stop_has_overtaken_gets_two_attempts_before_the_next_stop() {
    let mut scene = Scene::new(CHAT);
    scene.request(1, unsent(), Route::Channel);
    scene.now += 2 * SECOND;
    for _ in 0..3 {
        add_stop(&mut scene.state);
    }

    assert_eq!(scene.accept(1), ["stop"]);
    assert_eq!([scene.refuse(), scene.refuse()], ["digest 1"; 2]);
    assert_eq!(scene.accept(3), ["stop", "digest 1", "stop"]);
}

#[test]
fn failed_messages_let_the_others_go_first_and_take_turns() {
    let mut scene = Scene::new(APP);
    scene.leave_room_for(0);
    scene.request(1, unsent(), Route::Reminder(address()));
    scene.request(2, unsent(), Route::Reminder(address()));
    let attempts = [scene.refuse(), scene.refuse(), scene.refuse()];
    assert_eq!(attempts, ["post 1", "post 2", "post 1"]);

    scene.request(3, unsent(), Route::Channel);

    assert_eq!(scene.accept(3), ["digest 3", "post 1", "post 2"]);
}

#[test]
fn slow_step_in_the_background_delays_no_post() {
    for (background, expected) in
        [(Background::EditOrClear, "post 1"), (Background::FollowUps, "abandon")]
    {
        let mut scene = Scene::new(APP);
        scene.state.background = Some(background);
        scene.request(1, unsent(), Route::Channel);
        add_stop(&mut scene.state);

        assert_eq!(scene.accept(2), ["stop", expected]);
    }
}

#[test]
fn notification_is_not_cleared_while_a_post_is_retried() {
    let mut scene = Scene::new(PHONE);
    scene.request(1, unsent(), Route::Channel);
    scene.refuse();
    scene.outdate(2, false);

    assert_eq!(scene.accept(2), ["digest 1", "clear"]);
}

#[test]
fn digest_waits_for_the_interval_unless_it_is_severe_or_the_last_one_is_decided() {
    for (request, is_decided, seconds) in
        [(unsent(), false, 30), (severe(), false, 2), (unsent(), true, 2)]
    {
        let mut scene = Scene::new(CHAT);
        scene.request(1, unsent(), Route::Channel);
        scene.accept(1);
        let first_digest = scene.now;
        scene.state.end_request(Uuid::from_u128(1), is_decided);
        scene.request(2, request, Route::Channel);

        assert_eq!(scene.accept(1), ["digest 2"]);
        assert_eq!(scene.now - first_digest, seconds * SECOND);
    }
}
