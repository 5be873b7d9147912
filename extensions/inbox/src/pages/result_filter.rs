//! The options of the history's filter "Result".

use approval_core::approval::{State, budget::BudgetUseEvent, category::Category};
use approval_display::stats;
use approval_service::{extension::BudgetUses, rpc::read::ApprovalQuery};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ResultFilter {
    /// The default, because pending requests are in the inbox.
    AllButPending,
    All,
    /// The records behind a figure of Insights.
    Counted(Category),
    /// A state that is not also a category.
    State(State),
}

/// An option's value in a query, and its label.
pub(super) struct ResultOption {
    pub(super) value: &'static str,
    pub(super) label: &'static str,
}

/// The value of [`ResultFilter::All`].
pub(super) const ALL: &str = "ALL";

/// The filters that the form offers, below their headings.
const OFFERED: [(&str, &[ResultFilter]); 4] = [
    ("Any", &[ResultFilter::AllButPending, ResultFilter::All]),
    ("Open", &[ResultFilter::Counted(Category::Pending), ResultFilter::State(State::Approved)]),
    (
        "Allowed to run",
        &[
            ResultFilter::Counted(Category::Used),
            ResultFilter::Counted(Category::Succeeded),
            ResultFilter::Counted(Category::Failed),
            ResultFilter::Counted(Category::Unknown),
            ResultFilter::Counted(Category::Unreported),
            ResultFilter::Counted(Category::Allowed),
        ],
    ),
    (
        "Closed",
        &[
            ResultFilter::Counted(Category::Denied),
            ResultFilter::State(State::Expired),
            ResultFilter::State(State::Withdrawn),
            ResultFilter::State(State::Revoked),
            ResultFilter::State(State::Cancelled),
        ],
    ),
];

/// The options, below their headings. The other figures of Insights nearly repeat these, so one of
/// them appears only while a link has `chosen` it.
pub(super) fn offered(chosen: &str) -> Vec<(&'static str, Vec<ResultOption>)> {
    let mut groups = Vec::new();
    for (heading, filters) in OFFERED {
        groups.push((heading, filters.iter().map(|filter| filter.option()).collect()));
    }

    if let Some(filter) = ResultFilter::parse(chosen)
        && !OFFERED.iter().any(|(_, filters)| filters.contains(&filter))
    {
        groups.push(("As Insights counts them", vec![filter.option()]));
    }
    groups
}

/// A category's value in a query. If it is the same as a state, it has that state's name.
pub(super) fn value_of(category: Category) -> &'static str {
    match category {
        Category::Requests => "REQUESTS",
        Category::Decided => "DECIDED",
        Category::Approved => "EVER_APPROVED",
        Category::Denied => State::Denied.as_str(),
        Category::ExpiredUndecided => "EXPIRED_UNDECIDED",
        Category::WithdrawnUndecided => "WITHDRAWN_UNDECIDED",
        Category::CancelledUndecided => "CANCELLED_UNDECIDED",
        Category::Pending => State::Pending.as_str(),
        Category::Used => State::Consumed.as_str(),
        Category::NeverUsed => "NEVER_USED",
        Category::Succeeded => "SUCCEEDED",
        Category::Unreported => "RESULT_UNREPORTED",
        Category::Failed => "FAILED",
        Category::Unknown => "RESULT_UNKNOWN",
        Category::Allowed => BudgetUseEvent::TYPE_NAME,
    }
}

fn state_label(state: State) -> &'static str {
    match state {
        State::Pending => stats::label(Category::Pending),
        State::Denied => stats::label(Category::Denied),
        State::Consumed => stats::label(Category::Used),
        State::Approved => "Approved, not used yet",
        State::Expired => "Expired",
        State::Withdrawn => "Withdrawn",
        State::Revoked => "Revoked",
        State::Cancelled => "Stopped or cancelled",
    }
}

impl ResultFilter {
    pub(super) fn parse(value: &str) -> Option<Self> {
        let offered = OFFERED.into_iter().flat_map(|(_, filters)| filters.iter().copied());
        let counted = Category::ALL.iter().copied().map(Self::Counted);
        offered.chain(counted).find(|filter| filter.option().value == value)
    }

    fn option(self) -> ResultOption {
        let (value, label) = match self {
            Self::AllButPending => ("", "All but pending"),
            Self::All => (ALL, "All, including pending"),
            Self::Counted(category) => (value_of(category), stats::label(category)),
            Self::State(state) => (state.as_str(), state_label(state)),
        };
        ResultOption { value, label }
    }

    /// Replaces the parts of a query that select by result.
    pub(super) fn apply(self, query: ApprovalQuery) -> ApprovalQuery {
        let (states, category, budget_uses) = match self {
            Self::AllButPending => {
                let states = State::ALL.iter().copied().filter(|state| *state != State::Pending);
                (states.collect(), None, BudgetUses::Included)
            }
            Self::All => (Vec::new(), None, BudgetUses::Included),
            Self::Counted(Category::Allowed) => (Vec::new(), None, BudgetUses::Only),
            Self::Counted(category) => {
                (category.states().to_vec(), Some(category), BudgetUses::Excluded)
            }
            Self::State(state) => (vec![state], None, BudgetUses::Excluded),
        };
        ApprovalQuery { states, category, budget_uses, ..query }
    }
}
