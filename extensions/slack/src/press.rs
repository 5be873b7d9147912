//! A press of one of our buttons, from Slack's payloads (`reference/interaction-payloads`).
//!
//! Slack vouches for the user, and for the dialog's `private_metadata`. The user's client chooses
//! the rest, so the `value` of *Approve* is never read.

use approval_slack_api::{REVIEW_ACTION_ID, ReviewTarget};
use serde_json::Value;

use crate::modal::{APPROVE_ID, CHANGE_ID, REASON_ID, ShownRequest};

pub(crate) enum Press {
    /// *Review*, in a message.
    Review { user_id: String, trigger_id: String, target: ReviewTarget },
    /// A button of a dialog. `shown` is `None` if the dialog offered this user no decision.
    Decide { user_id: String, view_id: String, shown: Option<ShownRequest>, choice: Choice },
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
        let shown = serde_json::from_str::<ShownRequest>(metadata).ok();
        let shown = shown.filter(|shown| shown.user_id == user_id);
        Some(Self::Decide { user_id, view_id, shown, choice })
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_api::names::Namespace;
    use approval_fuzz::{self as fuzz, mutate_text, mutations, run, texts};
    use proptest::{prelude::*, sample::select};
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::modal::Modal;

    fn shown(id: u128) -> ShownRequest {
        ShownRequest {
            user_id: "U1".to_owned(),
            namespace: Namespace::default_namespace(),
            id: Uuid::from_u128(id),
            request_hash: "a hash".to_owned(),
            last_run_id: String::new(),
            has_approve: true,
        }
    }

    /// A press in a dialog that has shown request 1 to U1. The button can name another request.
    fn payloads() -> impl Strategy<Value = Value> {
        let kind = select(vec!["block_actions", "view_submission", "view_closed"]);
        let action = select(vec![APPROVE_ID, REVIEW_ACTION_ID, CHANGE_ID]);
        let value = prop_oneof![
            Just(json!(format!("default/{}", Uuid::from_u128(2)))),
            Just(json!(serde_json::to_string(&shown(2)).unwrap())),
            fuzz::json(),
        ];
        let options = select(vec![json!([]), json!([{"value": CHANGE_ID}]), Value::Null]);

        (kind, select(vec!["U1", "U2"]), action, value, texts(), options).prop_map(
            |(kind, user, action, value, reason, options)| {
                let mut view = Modal::default().about(shown(1)).view();
                view["id"] = json!("V1");
                let inputs = &mut view["state"]["values"];
                inputs[REASON_ID][REASON_ID]["value"] = json!(reason);
                inputs[CHANGE_ID][CHANGE_ID]["selected_options"] = options;
                json!({
                    "type": kind,
                    "user": {"id": user},
                    "trigger_id": "T1",
                    "actions": [{"action_id": action, "value": value}],
                    "view": view,
                })
            },
        )
    }

    #[test]
    fn decision_is_about_the_request_that_this_user_saw() {
        run("presses", &["approve", "deny", "no decision"], payloads(), |payload| {
            let Some(Press::Decide { user_id, shown: seen, choice, .. }) = Press::parse(&payload)
            else {
                return Ok("no decision");
            };

            prop_assert_eq!(seen, (user_id == "U1").then(|| shown(1)));
            let Choice::Deny { reason, asks_for_change } = choice else { return Ok("approve") };
            let inputs = &payload["view"]["state"]["values"];
            let typed = inputs[REASON_ID][REASON_ID]["value"].as_str().unwrap();
            prop_assert_eq!(reason, typed.trim());
            let options = inputs[CHANGE_ID][CHANGE_ID]["selected_options"].as_array();
            prop_assert_eq!(asks_for_change, options.is_some_and(|all| !all.is_empty()));
            Ok("deny")
        });
    }

    #[test]
    fn only_the_approve_button_approves_even_in_a_corrupted_payload() {
        let wanted = ["approve", "deny", "no decision"];
        run("corrupted presses", &wanted, (payloads(), mutations()), |(payload, mutations)| {
            let text = mutate_text(&payload.to_string(), &mutations);
            let payload: Value = serde_json::from_str(&text).unwrap_or_default();
            let Some(Press::Decide { user_id, shown, choice, .. }) = Press::parse(&payload) else {
                return Ok("no decision");
            };

            prop_assert_eq!(payload["user"]["id"].as_str(), Some(user_id.as_str()));
            prop_assert!(shown.is_none_or(|shown| shown.user_id == user_id));
            let is_approve_button = payload["type"].as_str() == Some("block_actions")
                && payload["actions"][0]["action_id"].as_str() == Some(APPROVE_ID);
            prop_assert_eq!(matches!(choice, Choice::Approve), is_approve_button);
            Ok(if is_approve_button { "approve" } else { "deny" })
        });
    }
}
