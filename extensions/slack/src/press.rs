//! A press of one of our buttons, from Slack's payloads (`reference/interaction-payloads`).
//!
//! Slack vouches for the user, and for the dialog's `private_metadata`. The user's client chooses
//! the rest, so the `value` of *Approve* is never read.

use approval_slack_api::{REVIEW_ACTION_ID, ReviewTarget};
use serde_json::Value;

use crate::modal::{APPROVE_ID, CHANGE_ID, REASON_ID, Shown};

pub(crate) enum Press {
    /// *Review*, in a message.
    Review { user_id: String, trigger_id: String, target: ReviewTarget },
    /// A button of a dialog. `shown` is `None` if the dialog offered this user no decision.
    Decide { user_id: String, view_id: String, shown: Option<Shown>, choice: Choice },
}

pub(crate) enum Choice {
    Approve,
    Deny { reason: String, asks_for_change: bool },
}

impl Press {
    /// `None` for anything else, including *Approve* outside a dialog.
    pub(crate) fn parse(payload: &Value) -> Option<Self> {
        let user_id = payload["user"]["id"].as_str()?.to_owned();
        let action = &payload["actions"][0];
        let view = &payload["view"];

        let choice = match (payload["type"].as_str()?, action["action_id"].as_str()) {
            ("block_actions", Some(REVIEW_ACTION_ID)) => {
                let trigger_id = payload["trigger_id"].as_str()?.to_owned();
                let target = ReviewTarget::parse(action["value"].as_str()?)?;
                return Some(Self::Review { user_id, trigger_id, target });
            }
            ("block_actions", Some(APPROVE_ID)) => Choice::Approve,
            ("view_submission", _) => {
                let values = &view["state"]["values"];
                let reason = values[REASON_ID][REASON_ID]["value"].as_str().unwrap_or_default();
                let asks_for_change =
                    values[CHANGE_ID][CHANGE_ID]["selected_options"][0].is_object();
                Choice::Deny { reason: reason.trim().to_owned(), asks_for_change }
            }
            _ => return None,
        };

        let view_id = view["id"].as_str()?.to_owned();
        let metadata = view["private_metadata"].as_str().unwrap_or_default();
        let shown = serde_json::from_str::<Shown>(metadata).ok();
        let shown = shown.filter(|shown| shown.user_id == user_id);
        Some(Self::Decide { user_id, view_id, shown, choice })
    }
}
