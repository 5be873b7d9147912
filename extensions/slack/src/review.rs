//! What one person may read and do in the dialog about one request.

use approval_api::{
    escape::{exact, prose},
    proto::{ActionPolicy, Approval, ApprovalState, Decision, Eligibility},
};
use approval_core::approval::ApprovalView;
use approval_display::{self as display, StatusLine, capitalised};
use approval_layout::routine::{self, MAX_CHARS, NotRoutine};
use approval_service::{
    proto::{chat::ChatApproval, convert, policy::presentation},
    rpc::reader::Reader,
};

use crate::modal::{Link, Modal, Shown};

/// All strings are escaped, except those in `approval`.
pub(crate) struct Review {
    pub(crate) approval: ChatApproval,
    /// What a dialog for this person shows now.
    pub(crate) shown: Shown,
    /// The parameters if the person may approve here, or else the sentences that say why not.
    pub(crate) parameters: Result<Parameters, String>,
    effect: String,
    facts: Vec<(&'static str, String)>,
    /// The requester's reasons and the approvers' comments, with their labels.
    quotations: Vec<(String, String)>,
    may_deny: bool,
    may_ask_for_change: bool,
}

/// The lines of a routine request.
pub(crate) struct Parameters {
    values: String,
    /// The heading and the lines of a comparison with the last run of its series.
    changes: Option<(String, String)>,
}

impl Review {
    /// `reader` must be a detailed one, because a list's reader lacks some warnings.
    pub(crate) fn new(request: &ApprovalView, reader: &Reader<'_>) -> Self {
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
        let facts = facts(&approval, &reader.breadcrumbs(request));
        let quotations = quotations(&approval);

        let parameters = match view.approve() {
            Eligibility::Allowed => parameters(request, &approval, reader, &presentation(&rule))
                .and_then(|lines| check_text(&approval.title, &facts, &quotations).map(|()| lines))
                .map_err(why_not_routine),
            eligibility => Err(why_ineligible(eligibility, &approval)),
        };

        Self {
            shown: Shown {
                user_id: caller.principal().subject().to_owned(),
                namespace: request.request.namespace.clone(),
                id: request.id(),
                request_hash: approval.request_hash.clone(),
                last_run_id: approval.last_run().map(|run| run.id.clone()).unwrap_or_default(),
                has_approve: parameters.is_ok(),
            },
            parameters,
            effect: prose(&rule.description),
            facts,
            quotations,
            may_deny: view.deny() == Eligibility::Allowed,
            may_ask_for_change: reader.may_ask_for_change(request),
            approval,
        }
    }

    /// The same dialog without the parameters and *Approve*.
    pub(crate) fn not_routine(self, why: NotRoutine) -> Self {
        let shown = Shown { has_approve: false, ..self.shown };
        Self { shown, parameters: Err(why_not_routine(why)), ..self }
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

        let mut modal = Modal::default()
            .heading(&self.approval.title)
            .paragraph(&self.effect)
            .facts(&self.facts);
        for (label, words) in &self.quotations {
            modal = modal.quotation(label, words);
        }

        modal = modal
            .heading(if values.is_empty() { "No parameters" } else { "Parameters" })
            .code(values);
        if let Some((heading, lines)) = changes {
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
        let facts: Vec<_> =
            self.facts.iter().map(|(label, value)| (*label, shortened(value))).collect();
        let modal = Modal::default()
            .heading(&self.approval.title)
            .paragraph(why)
            .link(link)
            .facts(&facts)
            .quotation("Reason", &shortened(&prose(&self.approval.reason)));

        if !self.may_deny {
            return modal;
        }
        let shown = Shown { has_approve: false, ..self.shown.clone() };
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
    reader: &Reader<'_>,
    rule: &ActionPolicy,
) -> Result<Parameters, NotRoutine> {
    let context = &request.request.operation.context;
    let values = routine::parameters(approval, context, rule)?;

    let earlier = reader.compared();
    let earlier_summary = earlier.map(|one| convert::summary(one, reader.caller().policy()));
    let earlier = earlier_summary.as_ref().zip(earlier.map(|one| &one.request.operation.context));
    Ok(Parameters { values, changes: routine::changes((approval, context), earlier, rule)? })
}

fn facts(approval: &Approval, breadcrumbs: &[String]) -> Vec<(&'static str, String)> {
    let mut facts = Vec::new();
    for notice in approval.notices() {
        facts.push((if notice.warning { "Warning" } else { "Note" }, notice.message.clone()));
    }

    let place = breadcrumbs.join(" / ");
    facts.extend([
        ("Requested by", display::requester(approval)),
        ("Action", approval.action.clone()),
        ("Workspace", exact(&approval.workspace_id)),
        ("Where", if place == approval.workspace_id { String::new() } else { exact(&place) }),
        ("Namespace", display::namespace(approval).to_owned()),
        ("Approved by", display::approvers(approval)),
        ("State", state(approval)),
    ]);
    facts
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
    facts: &[(&str, String)],
    quotations: &[(String, String)],
) -> Result<(), NotRoutine> {
    let facts: Vec<&str> = facts.iter().map(|(_, value)| value.as_str()).collect();
    routine::checked(format!("{title}\n{}", facts.join("\n")))?;

    // Each quotation is a block of its own, so it can be in any language.
    let quoted: Vec<&str> = quotations.iter().map(|(_, words)| words.as_str()).collect();
    if routine::is_short(&quoted.join("\n")) { Ok(()) } else { Err(NotRoutine::TooLong) }
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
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
