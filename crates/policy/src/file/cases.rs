//! The cases of an action: `[[actions.NAME.cases]]`.

use std::{collections::BTreeSet, ops::Range};

use approval_api::names::Principal;
use approval_core::approval::has_more_places;
use serde::Deserialize;
use toml::Spanned;

use crate::{
    Case, CaseTerms, GroupPattern,
    condition::{Condition, FieldTypes},
    parse::document::FileErrors,
    severity::Severity,
};

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CaseTable {
    pub(super) when: Spanned<String>,
    #[serde(default)]
    allow: bool,
    #[serde(default)]
    reviewer: bool,
    #[serde(default)]
    extra_fields: Vec<String>,
    approvals_required: Option<u32>,
    approvers_from: Option<Vec<Principal>>,
    self_approval: Option<bool>,
    severity: Option<Severity>,
    budget: Option<Spanned<super::budgets::BudgetTable>>,
}

/// The terms of an action. Its cases inherit them, and can only relax them.
pub(super) struct ActionTerms<'a> {
    pub(super) approvals_required: u32,
    pub(super) approvers_from: &'a [Principal],
    pub(super) severity: Severity,
    pub(super) self_approval: bool,
    pub(super) needs_confirmation: bool,
}

impl CaseTable {
    /// The key with which the case lets an operation run without a person, if it does.
    fn unattended_key(&self) -> Option<&'static str> {
        if self.allow { Some("allow") } else { self.reviewer.then_some("reviewer") }
    }

    /// Fills in the unset terms, and checks that none is stricter than the action's.
    fn terms(&self, action: &ActionTerms<'_>, errors: &mut FileErrors) -> (CaseTerms, Severity) {
        let span = self.when.span();
        let sets_terms = self.approvals_required.is_some()
            || self.approvers_from.is_some()
            || self.self_approval.is_some()
            || self.severity.is_some()
            || self.reviewer;
        if self.allow == sets_terms {
            errors.add(
                &span,
                "a case sets either allow = true, or approvals_required, approvers_from, \
                 self_approval, severity or reviewer",
            );
        }

        let required = self.approvals_required.unwrap_or(action.approvals_required);
        let from = self.approvers_from.clone().unwrap_or_else(|| action.approvers_from.to_vec());
        let self_approval = self.self_approval.unwrap_or(action.self_approval);
        let severity = self.severity.unwrap_or(action.severity);
        if required > action.approvals_required
            || has_more_places(&from, action.approvers_from)
            || severity > action.severity
            || action.self_approval && !self_approval
        {
            errors.add(
                &span,
                "a case must not be stricter than its action, which is the fallback when no \
                 case matches",
            );
        }
        if self.approvals_required == Some(0) {
            errors.add(
                &span,
                "approvals_required must be at least 1; for a case that needs no approval, set \
                 allow = true instead",
            );
        } else {
            check_groups(&from, required, &span, errors);
        }

        let is_routine = required == 1
            && from.is_empty()
            && severity == Severity::Normal
            && !action.needs_confirmation;
        if self.reviewer && !is_routine {
            errors.add(
                &span,
                "a case with reviewer needs approvals_required = 1, approvers_from = [] and \
                 severity = \"normal\", and its action must not have confirm",
            );
        }

        let terms = if self.allow {
            CaseTerms::Allow
        } else {
            CaseTerms::Approvals { required, from, self_approval }
        };
        (terms, severity)
    }
}

/// Parses the cases. Unset terms default to the action's, which are the strictest.
pub(super) fn cases(
    tables: &[CaseTable],
    fields: &FieldTypes,
    action: &ActionTerms<'_>,
    errors: &mut FileErrors,
) -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    for table in tables {
        let CaseTable { when, allow, reviewer, extra_fields, budget, .. } = table;
        let span = when.span();
        let (terms, severity) = table.terms(action, errors);

        let mut when = match Condition::parse(when.get_ref(), fields) {
            Ok(when) => when,
            Err(why) => {
                errors.add(&span, format!("the condition {why}"));
                continue;
            }
        };

        if budget.is_some() && !*allow {
            errors.add(&span, "budget requires allow = true");
        }
        let budget =
            budget.as_ref().map(|table| table.get_ref().budget(fields, &table.span(), errors));
        // A sum limits nothing if the context can contain a second amount.
        when.reads.extend(budget.as_ref().and_then(|budget| budget.sum.clone()));

        if let Some(key) = table.unattended_key()
            && (when.reads_placement || cases.iter().any(|case| case.when.reads_placement))
        {
            let message = format!(
                "a case with {key} must not read path or tags, or follow a case that does, because \
                 an admin can move a workspace or change its tags"
            );
            errors.add(&span, message);
        }
        if !extra_fields.is_empty() && (table.unattended_key().is_none() || when.reads.is_empty()) {
            let message = "extra_fields requires allow = true or reviewer = true, and a condition \
                 that reads the context: other cases already match regardless of extra fields";
            errors.add(&span, message);
        }

        cases.push(Case {
            when,
            extra_fields: extra_fields.clone(),
            terms,
            reviewer: *reviewer,
            budget,
            severity,
        });
    }
    cases
}

/// Reports the cases that need no person. Used for an action whose refusal reads the path or the
/// tags.
pub(super) fn check_none_allows(tables: &[CaseTable], errors: &mut FileErrors) {
    for table in tables {
        let Some(key) = table.unattended_key() else { continue };
        let message = format!(
            "a case with {key} must not follow a refusal that reads path or tags, because an admin \
             can move a workspace or change its tags"
        );
        errors.add(&table.when.span(), message);
    }
}

/// One person counts for one entry, so more entries than people could never be filled.
pub(super) fn check_groups(
    groups: &[Principal],
    required: u32,
    span: &Range<usize>,
    errors: &mut FileErrors,
) {
    for group in groups.iter().collect::<BTreeSet<_>>() {
        match GroupPattern::parse(group) {
            Ok(Some(pattern)) if pattern.has_workspace() => {
                errors.add(span, "approvers_from can use {namespace}, but not {workspace}");
            }
            Ok(_) => {}
            Err(why) => errors.add(span, why.to_string()),
        }
    }
    if groups.len() > required as usize {
        let message = "approvers_from has more entries than approvals_required, but each entry \
             needs its own approver; to let any one of the groups approve, list them in an \
             approver binding instead";
        errors.add(span, message);
    }
}
