//! Rules about the budget.

use std::collections::BTreeMap;

use super::{
    super::record::{Answer, Ask, Use},
    IndexedHistory,
};

pub fn no_window_exceeds_the_budget(indexed: &IndexedHistory) -> Vec<String> {
    let uses = &indexed.history.uses;
    let (calls, within) = indexed.history.terms.budget;
    let exceeds = |(place, last): &(usize, &Use)| {
        let recent = uses[..=*place].iter().rev().take_while(|one| last.time < one.time + within);
        recent.filter(|one| one.by == last.by).count() > calls
    };
    uses.iter()
        .enumerate()
        .filter(exceeds)
        .map(|(_, last)| format!("{last:?} is beyond the budget"))
        .collect()
}

/// The calls and uses of one principal with one key, or without any.
#[derive(Debug, Default)]
struct Counts {
    allowed: usize,
    replayed: usize,
    unknown: usize,
    logged: usize,
}

pub fn each_allowed_attempt_counts_once(indexed: &IndexedHistory) -> Vec<String> {
    let mut attempts: BTreeMap<_, Counts> = BTreeMap::new();
    for call in &indexed.history.calls {
        let Ask::Require { key, .. } = &call.ask else { continue };
        let counts = attempts.entry((&call.by, key)).or_default();
        counts.allowed += usize::from(call.answer == Answer::Allowed { replayed: false });
        counts.replayed += usize::from(call.answer == Answer::Allowed { replayed: true });
        counts.unknown += usize::from(call.answer == Answer::Unknown);
    }
    for used in &indexed.history.uses {
        attempts.entry((&used.by, &used.key)).or_default().logged += 1;
    }
    attempts.retain(|(_, key), &mut Counts { allowed, replayed, unknown, logged }| {
        !(allowed..=allowed + unknown).contains(&logged)
            || key.is_some() && logged > 1
            || replayed > 0 && (key.is_none() || logged == 0)
    });
    attempts.iter().map(|(attempt, counts)| format!("{attempt:?}: {counts:?}")).collect()
}
