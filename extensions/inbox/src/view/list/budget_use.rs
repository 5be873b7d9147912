//! A budget use in the history. It has no page of its own, so its row shows everything.

use approval_api::escape::Sentence;
use approval_core::{approval::budget::BudgetUseEvent, error::Error};
use approval_display::{ERASED, StatusLine, record, user_or_you};
use approval_service::{
    proto::{convert, links::link},
    rpc::workspace_names::WorkspaceNames,
};

use crate::{
    auth::current_user::CurrentUser,
    view::text::{self, Html},
};

pub(crate) struct BudgetUseRow {
    pub(crate) id: String,
    pub(crate) heading: Html,
    pub(crate) requester: Html,
    /// Which budget allowed it and when, and the requester's reason.
    pub(crate) line: StatusLine,
    /// JSON with its invisible characters escaped.
    pub(crate) context: String,
    /// The link to the use's receipt. `None` without `[evidence]`.
    pub(crate) receipt_link: Option<String>,
}

impl BudgetUseRow {
    pub(crate) fn new(
        event: &BudgetUseEvent,
        user: &CurrentUser,
        names: &WorkspaceNames,
        has_receipt: bool,
    ) -> Result<Self, Error> {
        let policy = user.caller.policy();
        let used = convert::budget_use(event, policy)?;
        let receipt_path = format!("/approvals/{}/receipt", used.id);
        let operation = event.operation();
        let is_own = user.caller.is_named(operation.on_behalf_of.as_ref());
        let person = user_or_you(&used.on_behalf_of, is_own);

        Ok(Self {
            heading: text::title(&policy.describe(&operation), names.get(&used.workspace_id)),
            requester: text::sentence(&text::requester(&used.requested_by, &person)),
            context: if record::is_erased(&used) {
                ERASED.to_owned()
            } else {
                Sentence(event.used.context.as_str()).to_string()
            },
            receipt_link: has_receipt.then(|| link(&receipt_path, &user.namespace, &[])),
            line: StatusLine {
                word: "allowed",
                by: Default::default(),
                time: used.use_time,
                note: record::budget_share(&used, text::name),
                reason: used.reason,
            },
            id: used.id,
        })
    }
}
