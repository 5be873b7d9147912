//! The denied, revoked and sent-back requests that an approval's notices quote.

use approval_api::escape::Visible;
use approval_client::proto::{ActionPolicy, Approval};
use approval_display::{
    capitalised, context::rule_for, difference::differences, notices::rejected_id, outcome_word,
    questions::MAX_SHOWN_QUESTIONS, summary::Summary,
};

use super::{
    describe::{Rejected, after, question_about, title},
    listing::context_of,
};
use crate::authority::Authority;

/// Reads each request once. An erased or unreadable request is left out. The server has already
/// sent the warnings, so a failure here must not prevent a decision.
pub(crate) async fn read(
    authority: &Authority,
    approval: &Approval,
    rule: &ActionPolicy,
) -> Rejected {
    let mut found = Rejected::default();
    for id in approval.reader_view.iter().flat_map(|view| &view.sent_back_approval_ids) {
        if found.questions.len() < MAX_SHOWN_QUESTIONS
            && let Ok(earlier) = authority.get(id).await
            && earlier.erase_time.is_none()
            && let Ok(question) = question_about(approval, &earlier, rule)
        {
            found.titles.insert(id.clone(), outcome_and_title(&earlier));
            found.questions.push(question);
        } else {
            found.other_sent_back.push(Visible(id).to_string());
        }
    }

    for notice in approval.notices() {
        let Some(id) = rejected_id(notice) else { continue };
        if found.titles.contains_key(id) {
            continue;
        }
        let Ok(rejected) = authority.get(id).await else { continue };
        if rejected.erase_time.is_some() {
            continue;
        }

        let difference = after("\ndiffers by ", &difference(&rejected, approval, rule));
        found.titles.insert(id.to_owned(), outcome_and_title(&rejected) + &difference);
    }
    found
}

fn outcome_and_title(rejected: &Approval) -> String {
    format!("{}: {}", capitalised(outcome_word(rejected)), title(rejected))
}

/// The parameter that tells a rejected request from the pending one. Empty if their titles do.
fn difference(rejected: &Approval, pending: &Approval, rule: &ActionPolicy) -> String {
    let rejected_parameters = Summary::new(&context_of(rejected), &rule_for(rejected, rule));
    let pending_parameters = Summary::new(&context_of(pending), &rule_for(pending, rule));
    let requests = [(rejected, &rejected_parameters), (pending, &pending_parameters)];
    differences(&requests, str::to_owned).swap_remove(0)
}
