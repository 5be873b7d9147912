//! Finds cases that behave differently from what their author probably intended, for
//! `policy check`.
//!
//! It tries operations with values around the constants in the conditions, so each warning comes
//! with an example. It is not exhaustive, and can miss mistakes.

use std::collections::BTreeSet;

use approval_shell::field::{DIRECTORY_FIELD, TOOL_FIELD};

use self::trial::{Trial, Variable, Variables, near_misses, trials, unlisted, variables};
use super::{Case, CaseTerms, Rule, condition::FieldType};

mod budgets;
mod trial;

/// A rule whose cases are tried.
struct Linter<'a> {
    rule: &'a Rule,
    /// The variables that the condition of each case reads.
    read: Vec<Variables>,
    /// The operations, with the indices of the cases whose conditions they make true.
    trials: Vec<(Trial, Vec<usize>)>,
}

/// Warnings about the cases of a rule: the index of the case, and a message.
pub fn warnings(rule: &Rule) -> Vec<(usize, String)> {
    if rule.cases.is_empty() {
        return Vec::new();
    }
    let linter = Linter::new(rule);
    let cases = rule.cases.iter().enumerate();
    cases
        .flat_map(|(index, case)| {
            linter.warnings(index, case).into_iter().map(move |one| (index, one))
        })
        .collect()
}

impl<'a> Linter<'a> {
    fn new(rule: &'a Rule) -> Self {
        let mut read = Vec::new();
        for case in &rule.cases {
            let mut found = Variables::new();
            variables(case.when.expression(), &mut found);
            read.push(found);
        }

        let mut all = Variables::new();
        rule.cases.iter().for_each(|case| variables(case.when.expression(), &mut all));
        let trials = trials(rule, all).into_iter().map(|trial| {
            let matching = matching_cases(rule, &trial);
            (trial, matching)
        });
        Self { rule, read, trials: trials.collect() }
    }

    fn warnings(&self, index: usize, case: &Case) -> Vec<String> {
        let whole = unread(self.rule, case)
            .or_else(|| unread_by_hook(self.rule, case))
            .or_else(|| self.always_true(index));
        let mut warnings = match whole.or_else(|| self.shadowed(index)) {
            Some(warning) => vec![warning],
            None => [
                self.missing_lower_bounds(index, case),
                self.loose_string_tests(index, case),
                self.deleted(index, case).into_iter().collect(),
                self.missing_tag(index, case).into_iter().collect(),
            ]
            .concat(),
        };
        warnings.extend(self.bypassed_budget(index));
        warnings.extend(self.added_budget(index));
        warnings.extend(unrecorded_in_series(self.rule, case));
        warnings
    }

    /// The operations whose terms the case sets.
    fn taken(&self, index: usize) -> impl Iterator<Item = &Trial> {
        let taken = self.trials.iter().filter(move |(_, matching)| self.reaches(matching, index));
        taken.map(|(trial, _)| trial)
    }

    /// Whether the case sets the terms of an operation.
    fn takes(&self, index: usize, trial: &Trial) -> bool {
        self.reaches(&matching_cases(self.rule, trial), index)
    }

    /// Whether a case is reached among the matching ones. When a budget is exhausted, the next case
    /// applies.
    fn reaches(&self, matching: &[usize], index: usize) -> bool {
        let last_reached =
            matching.iter().find(|&&at| at == index || self.rule.cases[at].budget.is_none());
        last_reached == Some(&index)
    }

    fn describe(&self, index: usize, trial: &Trial) -> String {
        trial.describe(&self.read[index])
    }

    /// `env != 'a' || env != 'b'`
    fn always_true(&self, index: usize) -> Option<String> {
        // A budget can be the only limit.
        if self.rule.cases[index].budget.is_some() {
            return None;
        }

        let (trial, _) = self.trials.first()?;
        let is_always = self.trials.iter().all(|(_, matching)| matching.contains(&index));
        is_always.then(|| {
            let example = self.describe(index, trial);
            format!("the condition is always true, for example for {example}")
        })
    }

    /// `amount > 0` before `amount > 1000`.
    fn shadowed(&self, index: usize) -> Option<String> {
        let mut matching = self.trials.iter().filter(|(_, matching)| matching.contains(&index));
        let (trial, first) = matching.next().map(|(trial, matching)| (trial, matching[0]))?;
        // An earlier `allow` case does not match operations with additional fields.
        let is_for_others = !self.rule.cases[first].when.reads.is_empty()
            && self.rule.cases[first].is_unattended()
            && self
                .trials
                .iter()
                .all(|(_, matching)| matching.contains(&first) == matching.contains(&index));
        (self.taken(index).next().is_none() && !is_for_others).then(|| {
            format!(
                "this case is unreachable: case {} matches first, for example for {}",
                first + 1,
                self.describe(index, trial)
            )
        })
    }

    /// `amount <= 50` also matches -5000.
    fn missing_lower_bounds(&self, index: usize, case: &Case) -> Vec<String> {
        // A budget does not count negative amounts.
        let sum = case.budget.as_ref().and_then(|budget| budget.sum.as_ref());
        case.when
            .reads
            .iter()
            .filter(|name| self.rule.fields.get(*name) == Some(&FieldType::Number))
            .filter(|name| sum != Some(name))
            .filter_map(|name| self.missing_lower_bound(index, case, name))
            .collect()
    }

    fn missing_lower_bound(&self, index: usize, case: &Case, name: &str) -> Option<String> {
        let variable = Variable::Field(name.to_owned());
        let numbers = self.trials.iter().filter_map(|(trial, _)| trial.value(&variable).as_f64());
        let furthest = numbers.fold(0.0, f64::max);

        let mut positive = self
            .taken(index)
            .filter(|trial| trial.value(&variable).as_f64().is_some_and(|number| number > 0.0));
        let example = positive.find_map(|trial| {
            let lowest = trial.with(&variable, -furthest);
            let is_limited = !trial.with(&variable, furthest).matches(self.rule, case);
            (is_limited && self.takes(index, &lowest)).then_some(lowest)
        })?;

        Some(format!(
            "{name} has an upper limit but no lower limit, so the case also matches {}",
            self.describe(index, &example)
        ))
    }

    /// `startsWith('/tmp/')` allows `/tmp/../etc`, and `!contains('prod')` allows `PROD`.
    fn loose_string_tests(&self, index: usize, case: &Case) -> Vec<String> {
        if !case.is_unattended() {
            return Vec::new();
        }

        let open = self.read[index].iter().filter_map(|(variable, constants)| {
            let near_misses = [near_misses(variable, constants), unlisted(constants)].concat();
            let tested: BTreeSet<&str> = self
                .trials
                .iter()
                .filter_map(|(trial, _)| trial.value(variable).as_str())
                .collect();

            let example = self.taken(index).find_map(|trial| {
                let mut new =
                    near_misses.iter().filter(|text| !trial.has_elsewhere(variable, text));
                let near_miss = new.find_map(|text| {
                    let other = trial.with(variable, text.as_str());
                    self.takes(index, &other).then_some(other)
                })?;
                let is_tested =
                    tested.iter().any(|text| !trial.with(variable, *text).matches(self.rule, case));
                if is_tested { Some(near_miss) } else { None }
            })?;
            Some(format!(
                "the case also allows {}: compare strings with == or in [...]",
                self.describe(index, &example)
            ))
        });
        open.collect()
    }

    /// `!('prod' in path)` is true below `prod` after somebody has deleted `prod`.
    fn deleted(&self, index: usize, case: &Case) -> Option<String> {
        let name = self.excluded_name(index, case, &Variable::Above)?;
        Some(format!(
            "if the workspace {name} is deleted, the case matches all its former \
             descendants: list the workspaces that the case is for, as in 'test' in path"
        ))
    }

    /// `!('prod' in tags)` is true wherever somebody forgets that tag.
    fn missing_tag(&self, index: usize, case: &Case) -> Option<String> {
        let name = self.excluded_name(index, case, &Variable::Tags)?;
        Some(format!(
            "the case matches wherever the tag {name} is forgotten: tag the workspaces that the \
             case is for, as in 'sandbox' in tags"
        ))
    }

    /// A name whose removal from a list makes the case match.
    fn excluded_name(&self, index: usize, case: &Case, list: &Variable) -> Option<&str> {
        if !case.when.reads_placement {
            return None;
        }

        let mut others = self.trials.iter().filter(|(_, matching)| !matching.contains(&index));
        others.find_map(|(trial, _)| {
            trial.list(list).into_iter().find(|removed| {
                let mut left = trial.list(list);
                left.retain(|name| name != removed);
                trial.with(list, left).matches(self.rule, case)
            })
        })
    }
}

/// The indices of the cases that match an operation.
fn matching_cases(rule: &Rule, trial: &Trial) -> Vec<usize> {
    let cases = rule.cases.iter().enumerate();
    let matching =
        cases.filter(|(_, case)| unread(rule, case).is_none() && trial.matches(rule, case));
    matching.map(|(index, _)| index).collect()
}

/// A series only knows about runs that are recorded, and an `allow` case records them only if it
/// has a budget.
fn unrecorded_in_series(rule: &Rule, case: &Case) -> Option<String> {
    let is_unrecorded = case.terms == CaseTerms::Allow && case.budget.is_none();
    (is_unrecorded && rule.series_key.is_some()).then(|| {
        "the case allows operations without recording them, so they do not count as runs of the \
         series and an earlier approval can still undo them: add a budget to the case"
            .to_owned()
    })
}

/// A case on a shell command that forgets the other fields of every call from the hook.
fn unread_by_hook(rule: &Rule, case: &Case) -> Option<String> {
    let is_shell = rule.fields.get("command") == Some(&FieldType::Shell);
    let unread: Vec<&str> =
        [DIRECTORY_FIELD, TOOL_FIELD].into_iter().filter(|name| is_unread(case, name)).collect();
    let applies = is_shell && case.is_unattended() && case.when.reads.contains("command");
    (applies && !unread.is_empty()).then(|| {
        format!(
            "the case allows no command from `approvalctl hook`, which also sends {}. Declare \
             them in `fields` and compare them, or add: extra_fields = {unread:?}",
            unread.join(" and ")
        )
    })
}

/// An `allow` case that ignores a field that every request has.
fn unread(rule: &Rule, case: &Case) -> Option<String> {
    let reads = &case.when.reads;
    if !case.is_unattended() || reads.is_empty() {
        return None;
    }

    let required: BTreeSet<&String> = rule.fields.keys().chain(&rule.required_context).collect();
    let unread: Vec<&String> = required.into_iter().filter(|name| is_unread(case, name)).collect();
    (!unread.is_empty()).then(|| {
        format!(
            "the case allows nothing, because it does not read all the fields that every \
             request has. If they do not matter, add: extra_fields = {unread:?}"
        )
    })
}

fn is_unread(case: &Case, field: &str) -> bool {
    !case.when.reads.contains(field) && !case.extra_fields.iter().any(|extra| extra == field)
}

#[cfg(test)]
mod tests;
