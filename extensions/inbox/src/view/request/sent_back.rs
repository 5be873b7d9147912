//! The questions with which approvers sent earlier requests back, and what this one has changed.

use approval_api::{
    digest::Context,
    proto::{self, ActionPolicy, Notice},
};
use approval_core::approval::ApprovalView;
use approval_display::short_id;
use approval_layout::question::Question;
use approval_service::{proto::links::page_of, rpc::reader::Reader};

use crate::view::text::{self, Html};

/// What was read about the requests that were sent back.
pub(crate) struct SentBackRequests {
    closest: Vec<EarlierRequest>,
    other_links: Vec<(String, String)>,
    reader_principal: String,
}

struct EarlierRequest {
    summary: proto::Approval,
    context: Context,
    heading: Html,
    link: String,
}

/// The panels of a request's page.
pub(crate) struct Questions {
    pub(crate) panels: Vec<QuestionPanel>,
    /// The short id and the link of each request that has no panel.
    pub(crate) other_links: Vec<(String, String)>,
}

pub(crate) struct QuestionPanel {
    pub(crate) question: Question,
    /// The earlier request's title.
    pub(crate) heading: Html,
    pub(crate) link: String,
}

impl SentBackRequests {
    pub(crate) fn new(approval: &ApprovalView, reader: &Reader<'_>) -> Self {
        let namespace = &approval.request.namespace;
        let sent_back = reader.sent_back();

        let mut closest = Vec::new();
        for earlier in &sent_back.closest {
            let description = reader.caller().policy().describe(&earlier.request.operation);
            closest.push(EarlierRequest {
                summary: reader.described(earlier, &description),
                context: earlier.request.operation.context.clone(),
                heading: text::title(&description, reader.workspace_name(earlier)),
                link: page_of(namespace, &[earlier.id()]),
            });
        }

        let others = sent_back.others.iter();
        let other_links =
            others.map(|id| (short_id(&id.to_string()).to_owned(), page_of(namespace, &[*id])));
        Self {
            closest,
            other_links: other_links.collect(),
            reader_principal: reader.caller().principal().to_string(),
        }
    }

    pub(super) fn lay_out(
        self,
        request: (&proto::Approval, &Context),
        rule: &ActionPolicy,
    ) -> Questions {
        let reader = Some(self.reader_principal.as_str());
        let panels = self.closest.into_iter().map(|earlier| QuestionPanel {
            question: Question::new(request, (&earlier.summary, &earlier.context), rule, reader),
            heading: earlier.heading,
            link: earlier.link,
        });
        Questions { panels: panels.collect(), other_links: self.other_links }
    }
}

impl Questions {
    /// Whether a panel says all that the notice does.
    pub(crate) fn replace(&self, notice: &Notice) -> bool {
        self.panels.iter().any(|panel| panel.question.replaces(notice))
    }
}
