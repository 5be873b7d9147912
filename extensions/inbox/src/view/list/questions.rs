//! The questions with which approvers sent back a group's earlier requests.

use approval_api::escape::prose;
use approval_core::approval::{Request, State};
use approval_display::{ActorName, questions::asker};
use approval_service::{
    extension::{DistinctQuestions, auth::Caller},
    proto::{
        convert,
        links::{link, page_of},
    },
};
use askama::Template;

use crate::view::{
    layout::time_element,
    text::{self, Html},
};

/// It renders as nothing if there are no questions.
#[derive(Default, Template)]
#[template(path = "group_questions.html", whitespace = "minimize")]
pub(crate) struct GroupQuestions {
    lines: Vec<Line>,
    /// How many further questions there are.
    unlisted: usize,
    /// The link to the requester's denied requests, which have those questions.
    history: String,
}

struct Line {
    asker: Html,
    time: Html,
    quote: String,
    link: String,
    workspace: Html,
    /// How many other requests got the same question.
    others: u32,
}

impl GroupQuestions {
    /// `request` is any request of the group.
    pub(crate) fn new(questions: &DistinctQuestions, request: &Request, caller: &Caller) -> Self {
        let mut lines = Vec::new();
        for question in &questions.first {
            let verdict = &question.verdict;
            let alias = verdict.alias.as_ref().map_or("", |alias| alias.as_str());
            let name = ActorName::new(verdict.approver.as_str(), alias);
            let is_reader = verdict.approver == *caller.principal();
            lines.push(Line {
                asker: text::isolated_html(&asker(&name, verdict.by_reviewer, is_reader)),
                time: time_element(&convert::timestamp(verdict.time)),
                quote: prose(verdict.reason.as_str().trim()),
                link: page_of(&request.namespace, &[question.approval_id]),
                workspace: text::sentence(&text::workspace(question.workspace_id.as_str(), "")),
                others: question.requests - 1,
            });
        }

        let operation = &request.operation;
        let filters = [
            ("state", State::Denied.as_str()),
            ("action", operation.action.as_str()),
            ("person", operation.requested_by.as_str()),
        ];
        Self {
            unlisted: questions.total - lines.len(),
            history: link("/history", &request.namespace, &filters),
            lines,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }
}
