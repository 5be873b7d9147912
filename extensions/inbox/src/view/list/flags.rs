//! The flags of a row, in the order of their importance.

use approval_api::proto::{Approval, ApprovalState, Notice};
use approval_display::{
    groups::{self, Compared, UNUSUAL},
    notices::{BLOCKED_LABEL, is_about_others},
    summary::Summary,
};

use super::row::Row;

/// A group's flag for a request that its row does not show completely.
pub(crate) const INCOMPLETE: &str = "Open to read";

pub(crate) const UNUSUAL_EXPLANATION: &str =
    "This differs from the pattern of the requester's pending or recently approved requests.";

/// How the flags begin that come from a group instead of a notice, and what they mean.
pub(crate) const GROUP_FLAGS: [(&str, &str); 2] =
    [(UNUSUAL, UNUSUAL_EXPLANATION), (INCOMPLETE, "This row does not show the whole request.")];

/// From the most important to the least.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Severe,
    Blocked,
    /// A person objected to this operation, or its run failed.
    Emphasized,
    Unusual,
    Warning,
    AboutOthers,
    Note,
}

pub(crate) struct Flag<'a> {
    pub(crate) label: &'a str,
    rank: Rank,
}

impl Flag<'_> {
    /// The badge's class in the stylesheet.
    pub(crate) fn class(&self) -> &'static str {
        if self.rank == Rank::Severe { "severe" } else { "flagged" }
    }
}

impl Row {
    /// All flags, starting with the most important. A list shows the first, and counts the others.
    /// `with_shared` includes those about other operations, which a group's row says only once.
    pub(crate) fn ranked_flags(&self, with_shared: bool) -> Vec<Flag<'_>> {
        let notices = self.card.summary.notices();
        let shared = if with_shared { &self.shared_labels[..] } else { &[] };

        let mut flags = Vec::new();
        if self.card.is_severe() {
            flags.push(Flag { label: "High severity", rank: Rank::Severe });
        }
        for label in self.flags.iter().chain(shared) {
            let notice = notices.iter().find(|notice| notice.label == *label);
            flags.push(Flag { label, rank: notice.map_or(Rank::Unusual, rank) });
        }
        if self.card.summary.budget_excess.is_some() {
            flags.push(Flag { label: "Not covered by budget", rank: Rank::Note });
        }

        flags.sort_by(|left, right| left.rank.cmp(&right.rank));
        flags
    }
}

/// Flags the pending rows that are unlike their requester's other requests. `peers` are the pending
/// and the recently approved requests that have no row.
pub(crate) fn flag_outliers(rows: &mut [Row], peers: &[(Approval, Summary)]) {
    let (unlisted, approved): (Vec<Compared<'_>>, Vec<Compared<'_>>) = peers
        .iter()
        .map(|(approval, parameters)| (approval, parameters))
        .partition(|(approval, _)| approval.state() == ApprovalState::Pending);
    let listed = rows.iter().map(|row| (&row.card.summary, &row.parameters));
    let pending: Vec<Compared<'_>> = listed.chain(unlisted).collect();
    let outliers = groups::outliers(&pending, &approved);

    for (row, outlier) in rows.iter_mut().zip(outliers) {
        row.flags.extend(outlier.as_ref().map(|outlier| outlier.label.clone()));
        row.outlier = outlier;
    }
}

fn rank(notice: &Notice) -> Rank {
    if notice.label == BLOCKED_LABEL {
        Rank::Blocked
    } else if notice.emphasized {
        Rank::Emphasized
    } else if is_about_others(notice) {
        Rank::AboutOthers
    } else if notice.warning {
        Rank::Warning
    } else {
        Rank::Note
    }
}
