//! An approver's question about an earlier request, and what the requester has changed since.

use approval_api::{
    digest::Context,
    escape::{prose, quoted},
    proto::{ActionPolicy, Approval, Notice, NoticeKind},
};
use approval_display::{ActorName, context::rule_for, notices, reasons};

use crate::comparison::Comparison;

/// All its strings are escaped, except for the notice's quotation.
pub struct Question {
    /// Says who asked it and when, quotes it, and names the earlier request.
    pub notice: Notice,
    /// The earlier request's workspace and this one's, if they differ.
    pub workspaces: Option<[String; 2]>,
    /// `None` if the parameters are the same.
    pub comparison: Option<Comparison>,
    /// `Nothing has changed since you asked`. `None` if the operation differs.
    pub unchanged: Option<String>,
    /// The reasons that the earlier request did not give.
    pub new_reasons: Vec<String>,
}

impl Question {
    /// Both requests come with their contexts. `reader` is the reader's principal, if it is known.
    pub fn new(
        (approval, context): (&Approval, &Context),
        (earlier, earlier_context): (&Approval, &Context),
        rule: &ActionPolicy,
        reader: Option<&str>,
    ) -> Self {
        let is_readers_question = reader == Some(earlier.closed_by.as_str());
        let mut question = Self {
            notice: notices::question(approval, earlier, is_readers_question),
            workspaces: None,
            comparison: None,
            unchanged: None,
            new_reasons: reasons(approval)
                .filter(|reason| !reasons(earlier).any(|old| old == *reason))
                .map(prose)
                .collect(),
        };

        if earlier.workspace_id != approval.workspace_id {
            question.workspaces = Some([workspace(earlier), workspace(approval)]);
        }
        if earlier_context != context {
            let rule = rule_for(approval, rule);
            question.comparison = Some(Comparison::with_sent_back(earlier_context, context, &rule));
        }
        if question.workspaces.is_none() && question.comparison.is_none() {
            let asker = ActorName::of(earlier, &earlier.closed_by, &earlier.closed_by_alias);
            let name = if is_readers_question { "you" } else { asker.name() };
            question.unchanged = Some(format!("Nothing has changed since {name} asked"));
        }
        question
    }

    /// Whether a notice only repeats this question.
    pub fn replaces(&self, notice: &Notice) -> bool {
        matches!(notice.kind(), NoticeKind::ChangeRequested | NoticeKind::ActionChangeRequested)
            && notice.approval_id == self.notice.approval_id
    }
}

/// Names are not unique, so the id is always there.
fn workspace(approval: &Approval) -> String {
    let id = quoted(&approval.workspace_id);
    match approval.workspace_name() {
        "" => id,
        name => format!("{} ({id})", quoted(name)),
    }
}
