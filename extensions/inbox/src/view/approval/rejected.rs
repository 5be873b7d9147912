//! The titles of the denied and revoked requests that a page's notices quote.

use std::{collections::HashMap, sync::Arc};

use approval_api::proto::{self, Notice};
use approval_core::approval::ApprovalView;
use approval_display::{
    capitalised, difference::differences, notices::rejected_id, outcome_word, summary::Summary,
};
use approval_policy::{Policy, title::Style};
use approval_service::proto::{convert, policy::presentation};

use crate::view::text::{self, Html, non_empty, sentence};

/// Titles by the ids of their requests.
#[derive(Default)]
pub(crate) struct RejectedTitles(HashMap<String, Arc<RejectedTitle>>);

/// A rejected request, named as in a row of a list.
pub(crate) struct RejectedTitle {
    /// `Denied`. Without it, the title could pass for that of the request to decide.
    pub(crate) outcome: String,
    pub(crate) plain: String,
    pub(crate) heading: Html,
    /// The parameter that tells the request apart from those on the page that have its title.
    pub(crate) difference: Option<Html>,
}

/// A rejected request before it is compared with the others.
struct Described {
    summary: proto::Approval,
    parameters: Summary,
    heading: Html,
}

impl RejectedTitles {
    /// `pending` are the requests on the page, with their parameters.
    pub(crate) fn new(
        rejected: &[&ApprovalView],
        pending: &[(&proto::Approval, &Summary)],
        policy: &Policy,
    ) -> Self {
        if rejected.is_empty() {
            return Self::default();
        }

        let described: Vec<_> = rejected.iter().map(|one| describe(one, pending, policy)).collect();
        let mut all: Vec<_> = described.iter().map(|one| (&one.summary, &one.parameters)).collect();
        all.extend_from_slice(pending);
        let differences = differences(&all, text::isolated);

        let mut titles = HashMap::new();
        for (Described { summary, heading, .. }, text) in described.into_iter().zip(differences) {
            let title = RejectedTitle {
                outcome: capitalised(outcome_word(&summary)),
                plain: summary.title,
                heading,
                difference: non_empty(text).as_deref().map(sentence),
            };
            titles.insert(summary.id, Arc::new(title));
        }
        Self(titles)
    }

    pub(crate) fn get(&self, notice: &Notice) -> Option<Arc<RejectedTitle>> {
        self.0.get(rejected_id(notice)?).cloned()
    }
}

fn describe(
    approval: &ApprovalView,
    pending: &[(&proto::Approval, &Summary)],
    policy: &Policy,
) -> Described {
    // A notice is about a pending request's own workspace, whose name the page has already read.
    let operation = &approval.request.operation;
    let workspace_name = pending
        .iter()
        .find(|(request, _)| request.workspace_id == operation.workspace_id.as_str())
        .map_or("", |(request, _)| request.workspace_name());

    let description = policy.describe(operation);
    let mut summary = convert::described(approval, &approval.annotations, policy, &description);
    summary.title = description.title(workspace_name, Style::PLAIN);
    Described {
        summary,
        parameters: Summary::new(
            &operation.context,
            &presentation(&policy.display_rule(operation)),
        ),
        heading: text::title(&description, workspace_name),
    }
}
