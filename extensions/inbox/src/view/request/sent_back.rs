//! The question with which an approver sent a request back, and what its successor has changed.

use std::sync::Arc;

use approval_api::{
    digest::Context,
    escape::prose,
    proto::{ActionPolicy, Notice},
};
use approval_core::approval::ApprovalView;
use approval_display::{context::rule_for, notices::is_sent_back};
use approval_layout::comparison::Comparison;

use crate::view::approval::{
    card::Card,
    rejected::{RejectedTitle, RejectedTitles},
};

pub(crate) struct SentBack {
    pub(crate) notice: Notice,
    pub(crate) question: String,
    pub(crate) link: String,
    /// The title of the earlier request, and the comparison. `None` if it cannot be read.
    pub(crate) title: Option<Arc<RejectedTitle>>,
    pub(crate) comparison: Option<Comparison>,
}

impl SentBack {
    /// `rejected` has the requests that the page's notices quote, if the person may see them.
    pub(super) fn new(
        card: &Card,
        context: &Context,
        rejected: &[ApprovalView],
        titles: &RejectedTitles,
        rule: &ActionPolicy,
    ) -> Option<Self> {
        let summary = &card.summary;
        let notice = summary.notices().iter().find(|notice| is_sent_back(notice))?;

        let earlier = rejected.iter().find(|one| one.id().to_string() == notice.approval_id);
        let comparison = earlier.map(|earlier| {
            Comparison::with_sent_back(
                &earlier.request.operation.context,
                context,
                &rule_for(summary, rule),
            )
        });

        Some(Self {
            notice: notice.clone(),
            question: prose(notice.quote.trim()),
            link: card.link_to(notice),
            title: titles.get(notice),
            comparison,
        })
    }
}
