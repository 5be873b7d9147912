//! Finds budgets that limit less than they appear to, because another case allows the same
//! operations.

use super::{
    Linter,
    trial::{Trial, Variable},
};
use crate::CaseTerms;

impl Linter<'_> {
    /// A later `allow` case without a budget lets the same operations through uncounted.
    pub(super) fn bypassed_budget(&self, index: usize) -> Option<String> {
        let cases = &self.rule.cases;
        let name = &cases[index].budget.as_ref()?.budget.name;
        let mut later = (index + 1..cases.len()).filter(|&other| {
            cases[other].terms == CaseTerms::Allow && cases[other].budget.is_none()
        });
        later.find_map(|other| {
            let operations = self.overlap(index, other)?;
            Some(format!(
                "the budget {name:?} does not limit {operations}, which case {} allows without a \
                 budget: give that case the same budget, or make the conditions exclude each other",
                other + 1
            ))
        })
    }

    /// "40 an hour" followed by "200 a day" allows 240 at once, because an operation only needs
    /// room in one of them.
    pub(super) fn added_budget(&self, index: usize) -> Option<String> {
        let name = &self.rule.cases[index].budget.as_ref()?.budget.name;
        self.rule.cases[..index].iter().enumerate().find_map(|(earlier, case)| {
            // Cases with the same budget name share one total.
            let first = Some(&case.budget.as_ref()?.budget.name).filter(|first| *first != name)?;
            let operations = self.overlap(earlier, index)?;
            Some(format!(
                "the budgets {first:?} (case {}) and {name:?} add up for {operations}, because the \
                 second applies once the first is used up: keep one, or make the conditions \
                 exclude each other",
                earlier + 1
            ))
        })
    }

    /// Describes an operation to which both cases apply, if there is one.
    fn overlap(&self, first: usize, second: usize) -> Option<String> {
        let example = self.trials.iter().find(|(trial, matching)| {
            [first, second]
                .into_iter()
                .all(|index| self.reaches(matching, index) && self.is_countable(index, trial))
        });
        if let Some((trial, _)) = example {
            let mut variables = self.read[first].clone();
            variables.extend(self.read[second].clone());
            return Some(trial.describe(&variables));
        }

        // The trials are only a sample, and can miss a condition with many parts altogether.
        let is_untried = self.trials.iter().all(|(_, matching)| !matching.contains(&first));
        let is_same = self.rule.cases[first].when == self.rule.cases[second].when;
        (is_untried && is_same).then(|| "an operation that matches this condition".to_owned())
    }

    /// A case with a budget does not match a negative amount.
    fn is_countable(&self, index: usize, trial: &Trial) -> bool {
        let sum = self.rule.cases[index].budget.as_ref().and_then(|budget| budget.sum.clone());
        let amount = sum.and_then(|name| trial.value(&Variable::Field(name)).as_f64());
        amount.is_none_or(|amount| amount >= 0.0)
    }
}
