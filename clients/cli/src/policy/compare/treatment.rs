//! How two policies treat one request. Budgets are not replayed, so a request that was over budget
//! never counts as unchanged: a larger budget could allow it without anybody's approval.

use std::fmt;

use approval_api::proto::Approval;
use approval_core::approval::describe_quorum;

/// The recorded treatment of a request. Terms are written by [`approvals`].
pub(super) enum OldTreatment {
    WithinBudget,
    OverBudget(String),
    Held(String),
}

/// The request's treatment under the new policy.
pub(super) enum NewTreatment {
    Allowed,
    /// An unused budget has room for it. These terms apply once that is used up.
    BudgetThen(String),
    Held(String),
    /// The new policy refuses the operation, for this reason.
    Refused(String),
}

pub(super) enum Comparison {
    Same,
    Different,
    DependsOnBudget,
}

impl OldTreatment {
    pub(super) fn of(approval: &Approval) -> Self {
        let required = approval.approvals_required.cast_unsigned();
        let terms = approvals(
            required,
            &approval.approvers_from,
            approval.self_approval,
            approval.reviewable,
        );
        if approval.budget_excess.is_some() { Self::OverBudget(terms) } else { Self::Held(terms) }
    }

    pub(super) fn compare(&self, new: &NewTreatment) -> Comparison {
        match (self, new) {
            (Self::WithinBudget, NewTreatment::BudgetThen(_)) => Comparison::Same,
            (Self::Held(old), NewTreatment::Held(new)) if old == new => Comparison::Same,
            (Self::OverBudget(old), NewTreatment::BudgetThen(new) | NewTreatment::Held(new))
                if old == new =>
            {
                Comparison::DependsOnBudget
            }
            _ => Comparison::Different,
        }
    }
}

impl fmt::Display for OldTreatment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WithinBudget => f.write_str("within a budget"),
            Self::OverBudget(terms) => write!(f, "over budget: {terms}"),
            Self::Held(terms) => f.write_str(terms),
        }
    }
}

impl fmt::Display for NewTreatment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Allowed => f.write_str("no approval"),
            Self::BudgetThen(terms) => {
                write!(f, "no approval while the budget lasts, then {terms}")
            }
            Self::Held(terms) => f.write_str(terms),
            Self::Refused(why) => write!(f, "refused: {why}"),
        }
    }
}

/// The quorum and the groups of a request, and whether its user or a program can approve it.
pub(super) fn approvals(
    required: u32,
    from: &[String],
    self_approval: bool,
    reviewer: bool,
) -> String {
    let count =
        if required == 1 { "1 approval".to_owned() } else { format!("{required} approvals") };
    let own = if self_approval { ", self-approval allowed" } else { "" };
    let program = if reviewer { ", a program may approve" } else { "" };
    describe_quorum(format!("{count}{own}{program}"), from)
}

/// Each request is in exactly one count.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) same: usize,
    pub(super) different: usize,
    pub(super) over_budget: usize,
    pub(super) erased: usize,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { same, different, over_budget, erased } = *self;
        let compared = same + different;
        write!(f, "{different} of {compared} recorded requests would be treated differently")?;
        if over_budget > 0 {
            write!(
                f,
                ", not counting {over_budget} over budget, which a changed budget may allow \
                 without approval"
            )?;
        }
        writeln!(f, ".")?;
        if erased > 0 {
            writeln!(f, "Another {erased} cannot be compared, because the context was erased.")?;
        }
        Ok(())
    }
}
