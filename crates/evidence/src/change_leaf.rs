//! The leaf of an event about a stop or a workspace. Its people and its reason are in a private
//! part, which can be erased only together with the whole namespace.

use approval_core::approval::workspace::Tags;
use serde::Serialize;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::{
    leaf::{ERASED, Hex, LeafFormat, PlainLeaf, Salt, Texts},
    tree::Hash,
};

#[derive(Serialize)]
struct ChangeLeaf<'a> {
    format: LeafFormat,
    r#type: &'a str,
    workspace_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    parent_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_from: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tags: Option<&'a Tags>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop_id: Option<Uuid>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_merged_stop: bool,
    /// Microseconds since 1970.
    event_time: i64,
    batch_id: Uuid,
    /// The SHA-256 of the private part.
    private: Hex,
}

#[derive(Serialize)]
struct ChangePrivate<'a> {
    salt: Option<Hex>,
    actor: &'a str,
    actor_alias: Option<&'a str>,
    requester: Option<&'a str>,
    stop_aliases: Option<&'a [String]>,
    note: Option<&'a str>,
    passkeys: Option<&'a [Uuid]>,
}

impl ChangePrivate<'_> {
    /// Whether everything is as `erase` leaves it.
    fn is_erased(&self) -> bool {
        let Self { salt, actor, actor_alias, requester, stop_aliases, note, passkeys } = self;
        salt.is_none()
            && is_erased_name(actor)
            && actor_alias.is_none()
            && requester.is_none_or(is_erased_name)
            && stop_aliases.is_none()
            && note.is_none()
            && passkeys.is_none()
    }
}

fn is_erased_name(name: &str) -> bool {
    name.strip_prefix(ERASED) == Some("erased")
}

/// The serialised parts, from the columns of the event. `erased_hash` is the hash that `erase` kept
/// of the private part. `None` if the service and `erase` never write such columns.
pub fn texts(
    event: &PlainLeaf<'_>,
    salt: Option<Salt>,
    erased_hash: Option<Hash>,
) -> Option<Texts> {
    let PlainLeaf {
        format,
        r#type,
        workspace_id,
        parent_id,
        moved_from,
        tags,
        stop_id,
        requester,
        budget_use: None,
        stop_aliases,
        is_merged_stop,
        note,
        passkeys,
        event_time,
        actor: Some(actor),
        actor_alias,
        batch_id,
    } = event
    else {
        return None;
    };

    let private = ChangePrivate {
        salt: salt.map(Hex),
        actor,
        actor_alias: *actor_alias,
        requester: *requester,
        stop_aliases: stop_aliases.as_deref(),
        note: *note,
        passkeys: passkeys.as_deref(),
    };
    let (private, private_hash) = match erased_hash {
        Some(hash) => private.is_erased().then_some((None, hash))?,
        None => {
            let text = serde_json::to_string(&private).ok()?;
            let hash = Sha256::digest(&text).into();
            (Some(text), hash)
        }
    };

    let leaf = ChangeLeaf {
        format: *format,
        r#type,
        workspace_id,
        parent_id: *parent_id,
        moved_from: *moved_from,
        tags: tags.as_ref(),
        stop_id: *stop_id,
        is_merged_stop: *is_merged_stop,
        event_time: event_time.as_microsecond(),
        batch_id: *batch_id,
        private: Hex(private_hash),
    };
    Some(Texts { leaf: serde_json::to_string(&leaf).ok()?, private, private_hash })
}
