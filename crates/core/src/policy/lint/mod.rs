//! Finds cases that do something else than their author seems to mean, for `policy check`.
//!
//! It tries operations with values around the constants of the conditions. So it can show an
//! operation for each remark. It proves nothing: some mistakes stay unseen.

use std::collections::BTreeSet;

use self::trial::{Trial, Variable, Variables, surprises, trials, unlisted, variables};
use super::{Case, CaseTerms, Rule, condition::MemberKind};

mod budgets;
mod trial;

/// A rule whose cases are tried.
struct Tried<'a> {
    rule: &'a Rule,
    /// The variables that the condition of each case reads.
    read: Vec<Variables>,
    /// The operations, with the places of the cases whose conditions they make true.
    trials: Vec<(Trial, Vec<usize>)>,
}

/// Remarks about the cases of a rule: the place of the case, counted from 0, and a sentence.
pub fn warnings(rule: &Rule) -> Vec<(usize, String)> {
    if rule.cases.is_empty() {
        return Vec::new();
    }
    let tried = Tried::new(rule);
    let cases = rule.cases.iter().enumerate();
    cases
        .flat_map(|(place, case)| {
            tried.warnings(place, case).into_iter().map(move |one| (place, one))
        })
        .collect()
}

impl<'a> Tried<'a> {
    fn new(rule: &'a Rule) -> Self {
        let of_case = |case: &Case| {
            let mut found = Variables::new();
            variables(case.when.expression(), &mut found);
            found
        };
        let read: Vec<Variables> = rule.cases.iter().map(of_case).collect();
        let mut all = Variables::new();
        rule.cases.iter().for_each(|case| variables(case.when.expression(), &mut all));
        let trials = trials(rule, all).into_iter().map(|trial| {
            let fitting = fitting(rule, &trial);
            (trial, fitting)
        });
        Self { rule, read, trials: trials.collect() }
    }

    fn warnings(&self, place: usize, case: &Case) -> Vec<String> {
        let whole = unread(self.rule, case).or_else(|| self.always(place));
        let mut warnings = match whole.or_else(|| self.covered(place)) {
            Some(remark) => vec![remark],
            None => [
                self.open_limits(place, case),
                self.open_texts(place, case),
                self.deleted(place, case).into_iter().collect(),
            ]
            .concat(),
        };
        warnings.extend(self.bypassed_budget(place));
        warnings.extend(self.added_budget(place));
        warnings.extend(unrecorded_in_series(self.rule, case));
        warnings
    }

    /// The operations whose terms the case sets.
    fn taken(&self, place: usize) -> impl Iterator<Item = &Trial> {
        let taken = self.trials.iter().filter(move |(_, fitting)| self.reaches(fitting, place));
        taken.map(|(trial, _)| trial)
    }

    /// Whether the case sets the terms of an operation.
    fn takes(&self, place: usize, trial: &Trial) -> bool {
        self.reaches(&fitting(self.rule, trial), place)
    }

    /// Whether a case is the first of some that fit. Beyond a budget, the next one applies.
    fn reaches(&self, fitting: &[usize], place: usize) -> bool {
        let ends = |one: &&usize| **one == place || self.rule.cases[**one].budget.is_none();
        fitting.iter().find(ends) == Some(&place)
    }

    fn describe(&self, place: usize, trial: &Trial) -> String {
        trial.describe(&self.read[place])
    }

    /// `env != 'a' || env != 'b'`
    fn always(&self, place: usize) -> Option<String> {
        // A budget can be the only limit.
        let (trial, _) = self.trials.first().filter(|_| self.rule.cases[place].budget.is_none())?;
        let is_always = self.trials.iter().all(|(_, fitting)| fitting.contains(&place));
        is_always.then(|| {
            let example = self.describe(place, trial);
            format!("the condition is always true, for example for {example}")
        })
    }

    /// `amount > 0` before `amount > 1000`.
    fn covered(&self, place: usize) -> Option<String> {
        let mut fitting = self.trials.iter().filter(|(_, fitting)| fitting.contains(&place));
        let (trial, first) = fitting.next().map(|(trial, fitting)| (trial, fitting[0]))?;
        // Of operations with more members, an earlier case allows none.
        let is_for_others = !self.rule.cases[first].when.reads.is_empty()
            && self.rule.cases[first].terms == CaseTerms::Allow
            && self.trials.iter().all(|(_, fits)| fits.contains(&first) == fits.contains(&place));
        (self.taken(place).next().is_none() && !is_for_others).then(|| {
            format!(
                "no operation reaches this case: case {} comes first, also for {}",
                first + 1,
                self.describe(place, trial)
            )
        })
    }

    /// `amount <= 50` also fits -5000.
    fn open_limits(&self, place: usize, case: &Case) -> Vec<String> {
        // A budget counts nothing below 0.
        let sum = case.budget.as_ref().and_then(|budget| budget.sum.as_ref());
        let is_number = |name: &&String| self.rule.members.get(*name) == Some(&MemberKind::Number);
        let open =
            case.when.reads.iter().filter(is_number).filter(|name| sum != Some(name)).filter_map(
                |name| {
                    let variable = Variable::Member(name.clone());
                    let number =
                        |trial: &Trial| trial.value(&variable).as_f64().unwrap_or_default();
                    let numbers = self.trials.iter().map(|(trial, _)| number(trial));
                    let furthest = numbers.fold(0.0, f64::max);
                    let example = self.taken(place).filter(|trial| number(trial) > 0.0).find_map(
                        |trial| {
                            let lowest = trial.with(&variable, -furthest);
                            let is_limited = !trial.with(&variable, furthest).fits(self.rule, case);
                            (is_limited && self.takes(place, &lowest)).then_some(lowest)
                        },
                    )?;
                    Some(format!(
                        "{name} has an upper limit and no lower one, so the case also fits {}",
                        self.describe(place, &example)
                    ))
                },
            );
        open.collect()
    }

    /// `startsWith('/tmp/')` allows `/tmp/../etc`, and `!contains('prod')` allows `PROD`.
    fn open_texts(&self, place: usize, case: &Case) -> Vec<String> {
        if case.terms != CaseTerms::Allow {
            return Vec::new();
        }
        let open = self.read[place].iter().filter_map(|(variable, constants)| {
            let surprises = [surprises(variable, constants), unlisted(constants)].concat();
            let tested: BTreeSet<&str> = self
                .trials
                .iter()
                .filter_map(|(trial, _)| trial.value(variable).as_str())
                .collect();
            let example = self.taken(place).find_map(|trial| {
                let is_tested =
                    || tested.iter().any(|text| !trial.with(variable, *text).fits(self.rule, case));
                let is_new = |text: &&String| !trial.has_elsewhere(variable, text);
                let mut new = surprises.iter().filter(is_new);
                let surprise = new.find_map(|text| {
                    let other = trial.with(variable, text.as_str());
                    self.takes(place, &other).then_some(other)
                });
                surprise.filter(|_| is_tested())
            })?;
            Some(format!(
                "the case also allows {}: compare texts with == or in [...]",
                self.describe(place, &example)
            ))
        });
        open.collect()
    }

    /// `!('prod' in path)` is true below `prod` after somebody has deleted `prod`.
    fn deleted(&self, place: usize, case: &Case) -> Option<String> {
        let others = self.trials.iter().filter(|(_, fitting)| !fitting.contains(&place));
        others.filter(|_| case.when.reads_path).find_map(|(trial, _)| {
            let above = trial.above();
            let deleted = above.iter().enumerate().find(|(index, _)| {
                let mut left = above.clone();
                left.remove(*index);
                trial.with(&Variable::Above, left).fits(self.rule, case)
            });
            let (_, name) = deleted?;
            Some(format!(
                "if somebody deletes the workspace {name}, the case fits all that was below it: name the workspaces \
                 that it is for, as in 'test' in path"
            ))
        })
    }
}

/// The places of the cases that fit an operation.
fn fitting(rule: &Rule, trial: &Trial) -> Vec<usize> {
    let cases = rule.cases.iter().enumerate();
    let fitting = cases.filter(|(_, case)| unread(rule, case).is_none() && trial.fits(rule, case));
    fitting.map(|(place, _)| place).collect()
}

/// A series only knows about runs that are recorded, and an `allow` case records them only if it
/// has a budget.
fn unrecorded_in_series(rule: &Rule, case: &Case) -> Option<String> {
    let is_unrecorded = case.terms == CaseTerms::Allow && case.budget.is_none();
    (is_unrecorded && rule.replaces.is_some()).then(|| {
        "the case allows operations without recording them, so they do not count as runs of the \
         series and an earlier approval can still undo them: add a budget to the case"
            .to_owned()
    })
}

/// A case with `allow` that leaves out a member which each request has.
fn unread(rule: &Rule, case: &Case) -> Option<String> {
    let reads = &case.when.reads;
    if case.terms != CaseTerms::Allow || reads.is_empty() {
        return None;
    }
    let required: BTreeSet<&String> = rule.members.keys().chain(&rule.required_context).collect();
    let is_unread = |name: &&String| !reads.contains(*name) && !case.others.contains(name);
    let unread: Vec<&String> = required.into_iter().filter(is_unread).collect();
    (!unread.is_empty()).then(|| {
        format!(
            "the case allows nothing, because it does not read all members that each request has. If they do not \
             matter, add: others = {unread:?}"
        )
    })
}

#[cfg(test)]
mod tests;
