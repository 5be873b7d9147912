//! The titles of the denied and revoked requests that an approval's notices quote.

use approval_client::proto::{ActionPolicy, Approval};
use approval_display::{
    capitalised, context::rule_for, difference::differences, notices::rejected_id, outcome_word,
    summary::Summary,
};

use super::{
    describe::{RejectedTitles, after, title},
    listing::context_of,
};
use crate::authority::Authority;

/// Reads each request once. An erased or unreadable request gets no title. The server has already
/// sent the warnings, so a failure here must not prevent a decision.
pub(crate) async fn read_titles(
    authority: &Authority,
    approval: &Approval,
    rule: &ActionPolicy,
) -> RejectedTitles {
    let mut titles = RejectedTitles::new();
    for id in approval.notices().iter().filter_map(rejected_id) {
        if let Ok(rejected) = authority.get(id).await
            && rejected.erase_time.is_none()
        {
            let outcome = capitalised(outcome_word(&rejected));
            let difference = after("\ndiffers by ", &difference(&rejected, approval, rule));
            titles.insert(id.to_owned(), format!("{outcome}: {}{difference}", title(&rejected)));
        }
    }
    titles
}

/// The parameter that tells a rejected request from the pending one. Empty if their titles do.
fn difference(rejected: &Approval, pending: &Approval, rule: &ActionPolicy) -> String {
    let rejected_parameters = Summary::new(&context_of(rejected), &rule_for(rejected, rule));
    let pending_parameters = Summary::new(&context_of(pending), &rule_for(pending, rule));
    let requests = [(rejected, &rejected_parameters), (pending, &pending_parameters)];
    differences(&requests, str::to_owned).swap_remove(0)
}
