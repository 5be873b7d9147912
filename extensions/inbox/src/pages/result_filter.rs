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
    filter: ResultFilter,
    pub(super) value: &'static str,
    pub(super) label: &'static str,
}

/// The options, below their headings.
pub(super) fn options() -> Vec<(&'static str, Vec<ResultOption>)> {
    let any = vec![
        ResultOption { filter: ResultFilter::AllButPending, value: "", label: "All but pending" },
        ResultOption { filter: ResultFilter::All, value: ALL, label: "All, including pending" },
    ];
    let counted = Category::ALL.iter().map(|&category| ResultOption {
        filter: ResultFilter::Counted(category),
        value: value_of(category),
        label: stats::label(category),
    });
    let states = STATES.map(|(state, label)| ResultOption {
        filter: ResultFilter::State(state),
        value: state.as_str(),
        label,
    });
    vec![("Any", any), ("As Insights counts them", counted.collect()), ("By state", states.into())]
}

/// The value of [`ResultFilter::All`].
pub(super) const ALL: &str = "ALL";

const STATES: [(State, &str); 5] = [
    (State::Approved, "Approved, not used yet"),
    (State::Expired, "Expired, approved or not"),
    (State::Withdrawn, "Withdrawn, approved or not"),
    (State::Revoked, "Revoked, approved or not"),
    (State::Cancelled, "Stopped or cancelled, approved or not"),
];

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
        Category::Failed => "FAILED",
        Category::Unknown => "RESULT_UNKNOWN",
        Category::Allowed => BudgetUseEvent::TYPE_NAME,
    }
}

impl ResultFilter {
    pub(super) fn parse(value: &str) -> Option<Self> {
        let mut all = options().into_iter().flat_map(|(_, options)| options);
        all.find(|option| option.value == value).map(|option| option.filter)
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
