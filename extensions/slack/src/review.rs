//! What one person may read and do in the dialog about one request.

use std::collections::BTreeSet;

use approval_api::{
    digest::Context,
    ellipsis::{Keep, ellipsize},
    escape::{exact, prose},
    proto::{ActionPolicy, Approval, ApprovalState, Decision, Eligibility, Notice},
};
use approval_core::approval::ApprovalView;
use approval_display::{self as display, StatusLine, capitalised};
use approval_layout::{
    question::Question,
    routine::{self, MAX_CHARS, NotRoutine},
};
use approval_service::{
    proto::{chat::ChatApproval, convert, policy::presentation},
    rpc::reader::Reader,
};
use uuid::Uuid;

use crate::modal::{Link, Modal, ShownRequest};

/// All strings are escaped, except those in `approval`.
pub(crate) struct Review {
    pub(crate) approval: ChatApproval,
    /// What a dialog for this person shows now.
    pub(crate) shown: ShownRequest,
    /// The parameters if the person may approve here, or else the sentences that say why not.
    pub(crate) parameters: Result<Parameters, String>,
    effect: String,
    notices: Vec<NoticeLines>,
    facts: Vec<(&'static str, String)>,
    /// The requester's reasons and the approvers' comments, with their labels.
    quotations: Vec<(String, String)>,
    may_deny: bool,
    may_ask_for_change: bool,
}

struct NoticeLines {
    /// "Warning" or "Note", and the sentence.
    fact: (&'static str, String),
    /// An approver's words about an earlier request, and a label with that request's title.
    quotation: Option<(String, String)>,
}

/// The lines of a routine request.
pub(crate) struct Parameters {
    values: String,
    /// The headings and the lines of its comparisons: with the request that was sent back, and with
    /// the last run of its series.
    changes: Vec<(String, String)>,
}

/// The only request that an approver sent back before this one.
struct SentBack<'a> {
    request: &'a ApprovalView,
    approval: ChatApproval,
    question: Question,
}

impl<'a> SentBack<'a> {
    fn only(
        request: (&Approval, &Context),
        reader: &'a Reader<'_>,
        rule: &ActionPolicy,
    ) -> Option<Self> {
        let [earlier] = &reader.sent_back().closest[..] else { return None };
        let operation = &earlier.request.operation;
        let description = reader.caller().policy().describe(operation);
        let approval = ChatApproval::new(reader.described(earlier, &description), &description);
        let question = Question::new(request, (&*approval, &operation.context), rule, None);
        Some(Self { request: earlier, approval, question })
    }
}

impl Review {
    /// The earlier requests whose approvers a request's notices quote.
    pub(crate) fn quoted_ids(request: &ApprovalView, reader: &Reader<'_>) -> BTreeSet<Uuid> {
        let approval = reader.summary(request);
        let quoting = approval.notices().iter().filter(|notice| !notice.quote.is_empty());
        quoting.filter_map(|notice| notice.approval_id.parse().ok()).collect()
    }

    /// `reader` must be a detailed one, because a list's reader lacks some warnings. `quoted` has
    /// those of the [quoted requests](Self::quoted_ids) that the person may see.
    pub(crate) fn new(
        request: &ApprovalView,
        reader: &Reader<'_>,
        quoted: &[ApprovalView],
    ) -> Self {
        let caller = reader.caller();
        let operation = &request.request.operation;
        let description = caller.policy().describe(operation);
        let rule = caller.policy().display_rule(operation);

        let mut approval = reader.described(request, &description);
        if request.has_expired(reader.now()) {
            // The server records the expiry slightly later.
            approval.set_state(ApprovalState::Expired);
        }
        let approval = ChatApproval::new(approval, &description);
        let view = approval.reader_view.clone().unwrap_or_default();
        let presentation = presentation(&rule);
        let sent_back = SentBack::only((&*approval, &operation.context), reader, &presentation);
        let notices = notices(&approval, sent_back.as_ref(), reader, quoted);
        let facts = facts(&approval, &reader.breadcrumbs(request));
        let quotations = quotations(&approval);

        let parameters = match view.approve() {
            Eligibility::Allowed => {
                parameters(request, &approval, sent_back.as_ref(), reader, &presentation)
                    .and_then(|lines| {
                        check_text(&approval.title, &notices, &facts, &quotations).map(|()| lines)
                    })
                    .map_err(why_not_routine)
            }
            eligibility => Err(why_ineligible(eligibility, &approval)),
        };

        Self {
            shown: ShownRequest {
                user_id: caller.principal().subject().to_owned(),
                namespace: request.request.namespace.clone(),
                id: request.id(),
                request_hash: approval.request_hash.clone(),
                last_run_id: approval.last_run().map(|run| run.id.clone()).unwrap_or_default(),
                has_approve: parameters.is_ok(),
            },
            parameters,
            effect: prose(&rule.description),
            notices,
            facts,
            quotations,
            may_deny: view.deny() == Eligibility::Allowed,
            may_ask_for_change: reader.may_ask_for_change(request),
            approval,
        }
    }

    /// Whether the person's approval is on record, so that another press changes nothing.
    pub(crate) fn is_approved_by(&self, principal: &str) -> bool {
        let mut verdicts = self.approval.verdicts.iter();
        verdicts.any(|one| one.approver == principal && one.decision() == Decision::Approve)
    }

    pub(crate) fn modal(&self, link: &Link) -> Modal {
        let Parameters { values, changes } = match &self.parameters {
            Ok(parameters) => parameters,
            Err(why) => return self.modal_without_approve(why, link),
        };

        let mut modal = Modal::default().heading(&self.approval.title).paragraph(&self.effect);
        for NoticeLines { fact, quotation } in &self.notices {
            modal = modal.facts(std::slice::from_ref(fact));
            if let Some((label, words)) = quotation {
                modal = modal.quotation(label, words);
            }
        }

        modal = modal.facts(&self.facts);
        for (label, words) in &self.quotations {
            modal = modal.quotation(label, words);
        }

        modal = modal
            .heading(if values.is_empty() { "No parameters" } else { "Parameters" })
            .code(values);
        for (heading, lines) in changes {
            modal = modal.heading(heading).code(lines);
        }

        modal
            .approve_button()
            .link(link)
            .deny_form(self.may_ask_for_change)
            .about(self.shown.clone())
    }

    /// It has no parameters, and shortens long text, as the channel's message does.
    pub(crate) fn modal_without_approve(&self, why: &str, link: &Link) -> Modal {
        let facts = self.notices.iter().map(|notice| &notice.fact).chain(&self.facts);
        let facts: Vec<_> = facts.map(|(label, value)| (*label, shortened(value))).collect();
        let modal = Modal::default()
            .heading(&self.approval.title)
            .paragraph(why)
            .link(link)
            .facts(&facts)
            .quotation("Reason", &shortened(&prose(&self.approval.reason)));

        if !self.may_deny {
            return modal;
        }
        let shown = ShownRequest { has_approve: false, ..self.shown.clone() };
        modal.deny_form(self.may_ask_for_change).about(shown)
    }
}

/// `Pending: 1 of 2 approvals, expires 3 Dec 2026, 21:04 UTC`. A dialog is not updated, so it has
/// no relative time.
pub(crate) fn state(approval: &Approval) -> String {
    let StatusLine { word, note, .. } =
        display::state_with_expiry(approval, display::deadline(approval));
    if note.is_empty() { capitalised(word) } else { format!("{}: {note}", capitalised(word)) }
}

fn parameters(
    request: &ApprovalView,
    approval: &Approval,
    sent_back: Option<&SentBack<'_>>,
    reader: &Reader<'_>,
    rule: &ActionPolicy,
) -> Result<Parameters, NotRoutine> {
    let questions = reader.sent_back();
    if questions.closest.len() + questions.others.len() > usize::from(sent_back.is_some()) {
        return Err(NotRoutine::SeveralQuestions);
    }
    let context = &request.request.operation.context;
    let values = routine::parameters(approval, context, rule, sent_back.map(|it| &it.question))?;

    let mut changes = Vec::new();
    if let Some(earlier) = sent_back {
        let operation = &earlier.request.request.operation;
        let rule = presentation(&reader.caller().policy().display_rule(operation));
        changes =
            routine::answer(&earlier.question, (&*earlier.approval, &operation.context), &rule)?;
    }

    let earlier = reader.compared();
    let earlier_summary = earlier.map(|one| convert::summary(one, reader.caller().policy()));
    let earlier = earlier_summary.as_ref().zip(earlier.map(|one| &one.request.operation.context));
    changes.extend(routine::changes((approval, context), earlier, rule)?);
    Ok(Parameters { values, changes })
}

/// The question comes first. It has no notice of its own if it was asked in another workspace.
fn notices(
    approval: &Approval,
    sent_back: Option<&SentBack<'_>>,
    reader: &Reader<'_>,
    quoted: &[ApprovalView],
) -> Vec<NoticeLines> {
    let mut lines = Vec::new();
    if let Some(SentBack { request, question, .. }) = sent_back {
        lines.push(notice_lines(&question.notice, reader, std::slice::from_ref(*request)));
    }
    for notice in approval.notices() {
        if !sent_back.is_some_and(|it| it.question.replaces(notice)) {
            lines.push(notice_lines(notice, reader, quoted));
        }
    }
    lines
}

/// "That is production." would mislead beside a harmless request, so a quotation needs the title of
/// its own request.
fn notice_lines(notice: &Notice, reader: &Reader<'_>, quoted: &[ApprovalView]) -> NoticeLines {
    let earlier = quoted.iter().find(|one| one.id().to_string() == notice.approval_id);
    let quotation = earlier.filter(|_| !notice.quote.is_empty()).map(|earlier| {
        let description = reader.caller().policy().describe(&earlier.request.operation);
        let title = description.message_title(reader.workspace_name(earlier));
        (format!("Said about that request: {title}"), prose(&notice.quote))
    });

    let label = if notice.warning { "Warning" } else { "Note" };
    NoticeLines { fact: (label, notice.message.clone()), quotation }
}

fn facts(approval: &Approval, breadcrumbs: &[String]) -> Vec<(&'static str, String)> {
    let place = breadcrumbs.join(" / ");
    vec![
        ("Requested by", display::requester(approval)),
        ("Action", approval.action.clone()),
        ("Workspace", exact(&approval.workspace_id)),
        ("Where", if place == approval.workspace_id { String::new() } else { exact(&place) }),
        ("Namespace", display::namespace(approval).to_owned()),
        ("Approved by", display::approvers(approval)),
        ("State", state(approval)),
    ]
}

fn quotations(approval: &Approval) -> Vec<(String, String)> {
    let reasons = display::reasons(approval).map(|reason| ("Reason".to_owned(), prose(reason)));
    let comments = display::approvals(approval)
        .filter(|line| !line.reason.is_empty())
        .map(|line| (format!("Comment of {}", line.by.name()), prose(&line.reason)));
    reasons.chain(comments).collect()
}

/// A dialog with *Approve* shortens nothing, so the text above the parameters must be short too.
fn check_text(
    title: &str,
    notices: &[NoticeLines],
    facts: &[(&'static str, String)],
    quotations: &[(String, String)],
) -> Result<(), NotRoutine> {
    let of_notices = notices.iter().filter_map(|notice| notice.quotation.as_ref());
    let facts = notices.iter().map(|notice| &notice.fact).chain(facts);

    let mut lines = vec![title];
    lines.extend(facts.map(|(_, value)| value.as_str()));
    lines.extend(of_notices.clone().map(|(label, _)| label.as_str()));
    routine::checked(lines.join("\n"))?;

    // Each quotation is a block of its own, so it can be in any language.
    let quoted: Vec<&str> = of_notices.chain(quotations).map(|(_, words)| words.as_str()).collect();
    if routine::is_short(&quoted.join("\n")) { Ok(()) } else { Err(NotRoutine::TooLong) }
}

fn shortened(text: &str) -> String {
    ellipsize(text, MAX_CHARS, Keep::Start(MAX_CHARS)).into_owned()
}

fn why_not_routine(why: NotRoutine) -> String {
    format!("You cannot approve this in Slack, because {}.", why.cause())
}

/// Some obstacles exist only in Slack, so the usual sentence would mislead.
fn why_ineligible(eligibility: Eligibility, approval: &Approval) -> String {
    match eligibility {
        Eligibility::LoginRequired => {
            "You cannot decide this in Slack, because it needs a fresh sign-in.".to_owned()
        }
        Eligibility::GroupRequired => {
            "You cannot approve this in Slack, because it needs a member of a group, and \
             you have no groups here."
                .to_owned()
        }
        Eligibility::RequestedForCaller if approval.self_approval => {
            "You cannot approve this in Slack, because it was requested on your behalf.".to_owned()
        }
        Eligibility::AlreadyCounted => {
            "You have already approved this request with another sign-in.".to_owned()
        }
        eligibility => format!("{}.", display::ineligible(eligibility)),
    }
}
