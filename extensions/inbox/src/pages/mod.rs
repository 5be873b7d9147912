//! The handlers of pages and forms. Their HTML is in `templates/`.

use crate::view::controls::draft::Draft;

pub(super) mod approval;
mod choose_workspace;
pub(super) mod decide;
mod decision_form;
pub(super) mod export;
mod group;
pub(super) mod history;
pub(super) mod insights;
mod list_query;
pub(super) mod outcome_link;
pub(super) mod outcomes;
pub(super) mod passkeys;
pub(super) mod pending_list;
pub(super) mod receipt_download;
pub(super) mod refresh;
pub(super) mod resubmit;
mod result_filter;
pub(super) mod review;
pub(super) mod stop;

/// A form that was refused, for the page that shows it again.
#[derive(Default)]
struct RefusedForm {
    /// Why it was refused.
    notice: String,
    draft: Draft,
}
