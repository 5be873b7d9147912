//! The denied, revoked and sent-back requests that an approval's notices quote.

use approval_client::proto::{ActionPolicy, Approval};
use approval_display::{
    capitalised,
    context::rule_for,
    difference::differences,
    notices::{is_sent_back, rejected_id},
    outcome_word,
    summary::Summary,
};

use super::{
    describe::{Rejected, after, compare_with_sent_back, title},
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
    for notice in approval.notices() {
        let Some(id) = rejected_id(notice) else { continue };
        let Ok(rejected) = authority.get(id).await else { continue };
        if rejected.erase_time.is_some() {
            continue;
        }

        let mut line = format!("{}: {}", capitalised(outcome_word(&rejected)), title(&rejected));
        if is_sent_back(notice) {
            found.changes = compare_with_sent_back(approval, &rejected, rule).ok();
        } else {
            line += &after("\ndiffers by ", &difference(&rejected, approval, rule));
        }
        found.titles.insert(id.to_owned(), line);
    }
    found
}

/// The parameter that tells a rejected request from the pending one. Empty if their titles do.
fn difference(rejected: &Approval, pending: &Approval, rule: &ActionPolicy) -> String {
    let rejected_parameters = Summary::new(&context_of(rejected), &rule_for(rejected, rule));
    let pending_parameters = Summary::new(&context_of(pending), &rule_for(pending, rule));
    let requests = [(rejected, &rejected_parameters), (pending, &pending_parameters)];
    differences(&requests, str::to_owned).swap_remove(0)
}
