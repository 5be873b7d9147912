//! The two properties of the order, over many batches.

use std::collections::{BTreeMap, HashSet};

use approval_api::names::{Namespace, Principal, Text};
use approval_core::approval::{Decision, people::Actor, transition::Command};
use approval_fuzz::run;
use proptest::{collection::vec, prelude::*, sample::select};
use uuid::Uuid;

use self::Kind::{Approve, Deny, Other, Revoke};
use super::Scheduler;
use crate::{
    auth::commit_permissions::CommitPermissions,
    executor::{Job, Reply, Task, job},
};

/// Small, so that a short queue fills many batches.
const BATCH_SIZE: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Approve,
    Deny,
    Revoke,
    Other,
}

/// A command, and the number of its approval.
type Arrival = (Kind, u128);

fn command(kind: Kind) -> Command {
    let approver = Actor::new(Principal::parse("tokens:alice").unwrap(), None);
    let decision = match kind {
        Approve => Decision::Approve,
        Deny => Decision::Deny,
        Revoke => return Command::Revoke { approver, is_identified: true, reason: Text::empty() },
        Other => return Command::Recount,
    };
    Command::Decide {
        approver,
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

/// Runs batches until the queue is empty. `waves[n]` arrives just before batch `n`. Returns the
/// number of each job's batch, in order of arrival.
fn batch_numbers(waves: &[Vec<Arrival>]) -> Vec<usize> {
    let mut scheduler = Scheduler::new(BATCH_SIZE);
    let mut queue = Vec::new();
    let mut callers = Vec::new();
    let mut numbers = BTreeMap::new();
    let mut number = 0;
    while number < waves.len() || !queue.is_empty() {
        for &(kind, approval) in waves.get(number).into_iter().flatten() {
            let (reply, receiver) = Reply::new();
            let task = Task::Command(Uuid::from_u128(approval), Box::new(command(kind)), reply);
            let permissions = CommitPermissions::unchecked();
            let job = job(Namespace::default_namespace(), task, permissions, Default::default());
            callers.push((job.id, receiver));
            queue.push(job);
        }
        let (batch, rest) = scheduler.split_batch(queue);
        let approvals: HashSet<_> = batch.iter().map(Job::target).collect();
        assert!(approvals.len() == batch.len() && batch.len() <= BATCH_SIZE * 3 / 2);
        numbers.extend(batch.iter().map(|job| (job.id, number)));
        queue = rest;
        number += 1;
    }
    callers.iter().map(|(id, _)| numbers[id]).collect()
}

/// Mostly commands that compete for a few approvals.
fn arrivals(max: usize) -> impl Strategy<Value = Vec<Arrival>> {
    let approval = prop_oneof![2 => 0..3u128, 1 => 3..100u128];
    vec((select(vec![Approve, Deny, Revoke, Other]), approval), 0..=max)
}

/// Jobs that compete only for room in a batch, as a requester's calls do.
fn flood(size: u128) -> Vec<Arrival> {
    (0..size).map(|number| (Other, 1000 + number)).collect()
}

#[test]
fn later_arrivals_at_most_about_double_a_wait() {
    let cases = (vec(arrivals(12), 1..4), arrivals(6));
    run("waits", &["delayed", "not delayed"], cases, |(earlier, repeated)| {
        let undisturbed = batch_numbers(&earlier);
        let disturbed = batch_numbers(&[earlier.clone(), vec![repeated; 20]].concat());
        let arrival_times = earlier.iter().enumerate().flat_map(|(n, wave)| vec![n; wave.len()]);
        for (job, arrival) in arrival_times.enumerate() {
            let usual_wait = undisturbed[job] - arrival;
            let wait = disturbed[job] - arrival;
            prop_assert!(wait <= 2 * usual_wait + 2, "job {job}: {wait} instead of {usual_wait}");
        }
        Ok(if disturbed.starts_with(&undisturbed) { "not delayed" } else { "delayed" })
    });
}

/// Meanwhile, another approver keeps sending revocations for another approval.
#[test]
fn denial_or_revocation_skips_a_flood_and_older_commands() {
    let older = vec(select(vec![Approve, Other]), 0..4);
    let cases = (0..60u128, older, select(vec![Deny, Revoke]), 0..6usize);
    run("floods", &["promoted"], cases, |(size, older, urgent, arrival)| {
        let mut waves = vec![vec![(Revoke, 2); 3]; arrival + 1];
        waves[0].extend(flood(size));
        waves[arrival].extend(older.into_iter().chain([urgent]).map(|kind| (kind, 1)));
        prop_assert_eq!(batch_numbers(&waves).pop(), Some(arrival));
        Ok("promoted")
    });
}

#[test]
fn half_a_batch_is_promoted_without_displacing_other_jobs() {
    let denials = (0..4).map(|approval| (Deny, approval)).collect();
    assert_eq!(batch_numbers(&[[flood(4), denials].concat()]), [0, 0, 0, 0, 0, 0, 1, 1]);
}

#[test]
fn revocation_at_the_front_does_not_cost_a_denial_its_promotion() {
    assert_eq!(batch_numbers(&[vec![(Revoke, 1), (Approve, 1), (Deny, 1)]]), [0, 2, 1]);
}
