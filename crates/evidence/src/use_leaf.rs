//! The leaf of a budget use. Like the [leaf](super::leaf) of an approval's event, it has a private
//! part that can be erased.
//!
//! The principal, the amount and the key are public, because the budget still counts an erased use.

use std::borrow::Cow;

use approval_api::escape::{Sentence, Visible, quoted};
use approval_core::approval::budget::{Amount, BudgetUseEvent};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::{
    leaf::{Hex, LeafFormat, PlainLeaf, Salt, Texts},
    tree::Hash,
};

/// The public part. Times are microseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UseLeaf<'a> {
    pub format: LeafFormat,
    /// Always [`BudgetUseEvent::TYPE_NAME`].
    pub r#type: Cow<'a, str>,
    pub id: Uuid,
    pub workspace_id: Cow<'a, str>,
    pub action: Cow<'a, str>,
    /// The principal whose budget was charged.
    pub actor: Cow<'a, str>,
    pub budget: Cow<'a, str>,
    pub amount: Amount,
    /// The idempotency key of the call.
    pub key: Option<Cow<'a, str>>,
    pub policy_digest: Cow<'a, str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_digest: Option<Cow<'a, str>>,
    pub event_time: i64,
    /// When the use stops counting.
    pub end_time: i64,
    /// The transaction that wrote it.
    pub batch_id: Uuid,
    /// The SHA-256 of the private part.
    pub private: Hex,
}

/// The part that `erase` removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UsePrivate<'a> {
    /// Random bytes, so that nobody can guess the rest from its hash.
    pub salt: Option<Hex>,
    pub on_behalf_of: Option<Cow<'a, str>>,
    pub reason: Option<Cow<'a, str>>,
    pub context: Cow<'a, str>,
    /// The request hash, in hex. It is private because a short context can be guessed from it.
    pub request_hash: Cow<'a, str>,
}

impl UsePrivate<'_> {
    /// Whether everything is as `erase` leaves it.
    fn is_erased(&self) -> bool {
        let Self { salt, on_behalf_of, reason, context, request_hash } = self;
        salt.is_none()
            && on_behalf_of.is_none()
            && reason.is_none()
            && context == "{}"
            && *request_hash == hex::encode(Hex::default().0)
    }
}

/// The serialised parts of a use, from the columns of its event. `erased_hash` is the hash that
/// `erase` kept of the private part.
///
/// `None` if the service and `erase` never write such columns. Otherwise anybody could replace the
/// context and claim that the old one was erased.
pub fn texts(
    event: &PlainLeaf<'_>,
    salt: Option<Salt>,
    erased_hash: Option<Hash>,
) -> Option<Texts> {
    let PlainLeaf {
        format,
        r#type: BudgetUseEvent::TYPE_NAME,
        workspace_id,
        parent_id: None,
        moved_from: None,
        tags: None,
        stop_id: None,
        stop_aliases: None,
        is_merged_stop: false,
        passkeys: None,
        requester,
        budget_use: Some(used),
        note,
        event_time,
        actor: Some(actor),
        actor_alias: None,
        batch_id,
    } = event
    else {
        return None;
    };

    let private = UsePrivate {
        salt: salt.map(Hex),
        on_behalf_of: requester.map(Cow::Borrowed),
        reason: note.map(Cow::Borrowed),
        context: used.context.as_str().into(),
        request_hash: used.request_hash.as_str().into(),
    };
    let (private, private_hash) = match erased_hash {
        Some(hash) => private.is_erased().then_some((None, hash))?,
        None if used.erase_time.is_some() => return None,
        None => {
            let text = serde_json::to_string(&private).ok()?;
            let hash = Sha256::digest(&text).into();
            (Some(text), hash)
        }
    };

    let leaf = UseLeaf {
        format: *format,
        r#type: BudgetUseEvent::TYPE_NAME.into(),
        id: used.id,
        workspace_id: Cow::Borrowed(workspace_id),
        action: used.action.as_str().into(),
        actor: Cow::Borrowed(actor),
        budget: used.budget.as_str().into(),
        amount: used.amount.clone(),
        key: used.key.as_ref().map(|key| key.as_str().into()),
        policy_digest: used.policy_digest.as_str().into(),
        display_digest: used.display_digest.as_deref().map(Cow::Borrowed),
        event_time: event_time.as_microsecond(),
        end_time: used.end_time.as_microsecond(),
        batch_id: *batch_id,
        private: Hex(private_hash),
    };
    Some(Texts { leaf: serde_json::to_string(&leaf).ok()?, private, private_hash })
}

/// A use in a receipt whose proof is valid.
#[derive(Debug)]
pub struct VerifiedUse {
    pub leaf: UseLeaf<'static>,
    /// `None` if it was erased or removed from the file.
    pub private: Option<UsePrivate<'static>>,
}

impl VerifiedUse {
    /// The facts that the receipt proves, one on each line.
    pub(super) fn lines(&self) -> Vec<String> {
        let UseLeaf { id, workspace_id, action, actor, budget, amount, key, policy_digest, .. } =
            &self.leaf;
        let [workspace, action, actor, budget] =
            [workspace_id, action, actor, budget].map(|name| quoted(name));
        let mut lines = vec![
            format!("the budget {budget} allowed {action} in {workspace}; nobody was asked"),
            format!("requested by {actor}, amount {amount}"),
        ];
        match &self.private {
            Some(UsePrivate { on_behalf_of, reason, context, request_hash, salt: _ }) => {
                lines.extend(on_behalf_of.iter().map(|name| format!("for {}", quoted(name))));
                lines.extend(reason.iter().map(|reason| format!("reason: {}", Visible(reason))));
                lines.push(format!("with the context {}", Sentence(context)));
                lines.push(format!("request hash: {}", Visible(request_hash)));
            }
            None => lines.push("the person, reason and context are not in this file".to_owned()),
        }
        lines.extend(key.iter().map(|key| format!("idempotency key: {}", Visible(key))));
        lines.push(format!("policy: {}", Visible(policy_digest)));
        lines.push(format!("id: {id}"));
        lines
    }
}
