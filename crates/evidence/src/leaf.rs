//! The leaf of an event: a JSON document with the event's complete content.
//!
//! Names, reasons and the context are in a separate document, the private part. The leaf holds its
//! SHA-256. The private part begins with random bytes, so nobody can guess it from the hash, and it
//! can be erased without a change to the leaf.
//!
//! The fields have the names of the database's columns. Times are microseconds since 1970.

use std::borrow::Cow;

use approval_api::names::{Alias, IdempotencyKey, OnBehalfOf, Principal, Text};
use approval_core::approval::{
    CancelCause, Decision, Entry, Event, EventKind, OperationResult, PartialApproval, Request,
    State, Verdict,
    budget::{BudgetUseEvent, Excess, Use},
    signature::Signature,
    workspace::Tags,
};
use jiff::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::tree::{Hash, leaf_hash};

/// The prefix that replaces an erased name.
pub const ERASED: &str = "erased:";

/// The random salt of a private part.
pub type Salt = [u8; 32];

/// The first field of every leaf: `"format":1`. It also covers the private part. Leaves are signed,
/// so a field that is renamed or changes its meaning needs a new number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct LeafFormat;

impl From<LeafFormat> for u32 {
    fn from(_: LeafFormat) -> Self {
        1
    }
}

impl TryFrom<u32> for LeafFormat {
    type Error = String;

    fn try_from(number: u32) -> Result<Self, String> {
        if number == u32::from(Self) { Ok(Self) } else { Err(format!("unknown format {number}")) }
    }
}

/// An event without its names, reasons and context.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Leaf<'a> {
    pub format: LeafFormat,
    pub r#type: EventKind,
    pub approval_id: Uuid,
    /// The number of this event among those of its approval.
    pub version: u32,
    /// The approval's state after it.
    pub state: State,
    /// The workspace it is addressed to.
    pub workspace_id: Cow<'a, str>,
    pub event_time: i64,
    /// When the approval expires while it is open.
    pub expire_time: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decide_time: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consume_time: Option<i64>,
    /// The time until which a denial refuses the same request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cooldown_end: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<OperationResult>,
    /// When the request became stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_time: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<CancelCause>,
    /// The transaction that wrote it.
    pub batch_id: Uuid,
    /// The request, in the first event of an approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<LeafTerms<'a>>,
    /// The SHA-256 of the private part.
    pub private: Hex,
}

/// 32 bytes, serialised as hex.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hex(pub [u8; 32]);

impl Serialize for Hex {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut digits = [0; 64];
        hex::encode_to_slice(self.0, &mut digits).map_err(ser::Error::custom)?;
        serializer.serialize_str(str::from_utf8(&digits).map_err(ser::Error::custom)?)
    }
}

impl<'de> Deserialize<'de> for Hex {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let digits = Cow::<str>::deserialize(deserializer)?;
        let mut bytes = [0; 32];
        hex::decode_to_slice(&*digits, &mut bytes).map_err(de::Error::custom)?;
        Ok(Self(bytes))
    }
}

/// The operation and the terms of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs)] // As the columns of `approvals`.
pub struct LeafTerms<'a> {
    pub workspace_id: Cow<'a, str>,
    pub action: Cow<'a, str>,
    pub approvals_required: u32,
    pub self_approval: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reviewable: bool,
    pub approved_ttl_ms: i64,
    pub deny_cooldown_ms: i64,
    pub escalate_after_ms: Vec<i64>,
    pub policy_digest: Cow<'a, str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_digest: Option<Cow<'a, str>>,
    pub create_time: i64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approvers_from: Vec<Cow<'a, str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<Cow<'a, str>>,
    #[serde(default, skip_serializing_if = "Tags::is_empty")]
    pub tags: Tags,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_request_time: Option<i64>,
}

/// The private part of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Private<'a> {
    /// Random bytes. None: they were erased.
    pub salt: Option<Hex>,
    /// The principal that caused the event. None: the authority did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor: Option<Cow<'a, str>>,
    /// The name that the actor's issuer vouched for, unless a verdict or the request holds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor_alias: Option<Cow<'a, str>>,
    /// The actor's reason, where no verdict holds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<Cow<'a, str>>,
    /// The passkeys with which a denial was lifted, or whose removal caused the event.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passkeys: Vec<Uuid>,
    /// The principal that consumed the approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumed_by: Option<Cow<'a, str>>,
    /// The idempotency key of that call. Set only in the event that consumed the approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumed_key: Option<Cow<'a, str>>,
    /// All verdicts after the event, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verdicts: Vec<StoredVerdict<'a>>,
    /// The private part of the request, in the first event of an approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<PrivateRequest<'a>>,
}

impl Private<'_> {
    /// Whether every field is as `erase` leaves it.
    pub fn is_erased(&self) -> bool {
        let Self {
            salt,
            actor,
            actor_alias,
            note,
            passkeys,
            consumed_by,
            consumed_key,
            verdicts,
            request,
        } = self;

        let names = [actor, consumed_by].into_iter().flatten();
        salt.is_none()
            && actor_alias.is_none()
            && note.is_none()
            && passkeys.is_empty()
            && consumed_key.is_none()
            && names.into_iter().all(|name| name.starts_with(ERASED))
            && verdicts.iter().all(|verdict| {
                verdict.approver.starts_with(ERASED)
                    && verdict.approver_alias.is_none()
                    && verdict.reason.is_empty()
                    && verdict.role_workspace.is_none()
                    && verdict.groups.is_empty()
                    && verdict.passkeys.is_empty()
                    && verdict.signature.is_none()
            })
            && request.as_ref().is_none_or(|asked| {
                asked.requested_by.starts_with(ERASED)
                    && asked.requester_alias.is_none()
                    && [&asked.on_behalf_of, &asked.reason].into_iter().all(|text| text.is_empty())
                    && asked.context == "{}"
                    && asked.request_hash == Hex::default()
                    && asked.denial_hash.is_none()
                    && asked.series_hash.is_none()
                    && asked.budget_excess.is_none()
            })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs)] // As the columns of `verdicts`.
pub struct StoredVerdict<'a> {
    pub approver: Cow<'a, str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approver_alias: Option<Cow<'a, str>>,
    pub decision: Decision,
    /// Whether a denial only asks for a change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_retry: bool,
    /// Whether a program gave it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_reviewer: bool,
    pub reason: Cow<'a, str>,
    pub verdict_time: i64,
    /// The workspace that the approver's role names. None: the role is for all workspaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_workspace: Option<Cow<'a, str>>,
    /// The required groups that the approver belongs to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Cow<'a, str>>,
    /// The passkey of the approver's session, and the one that signed if that is another.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passkeys: Vec<Uuid>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Box<Signature>>,
}

/// The private part of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs)] // As the columns of `approvals`.
pub struct PrivateRequest<'a> {
    pub requested_by: Cow<'a, str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requester_alias: Option<Cow<'a, str>>,
    pub on_behalf_of: Cow<'a, str>,
    pub reason: Cow<'a, str>,
    pub context: Cow<'a, str>,
    pub request_hash: Hex,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub denial_hash: Option<Hex>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series_hash: Option<Hex>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget_excess: Option<Box<Excess>>,
}

/// The columns of an event without an approval, from which [`super::use_leaf`] or
/// [`super::change_leaf`] makes the leaf.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)] // As the columns of `events`.
pub struct PlainLeaf<'a> {
    pub format: LeafFormat,
    pub r#type: &'a str,
    pub workspace_id: &'a str,
    pub parent_id: Option<&'a str>,
    pub moved_from: Option<&'a str>,
    pub tags: Option<Tags>,
    pub stop_id: Option<Uuid>,
    pub requester: Option<&'a str>,
    pub budget_use: Option<Box<Use>>,
    pub stop_aliases: Option<Vec<String>>,
    pub is_merged_stop: bool,
    pub note: Option<&'a str>,
    pub passkeys: Option<Vec<Uuid>>,
    pub event_time: Timestamp,
    pub actor: Option<&'a str>,
    pub actor_alias: Option<&'a str>,
    pub batch_id: Uuid,
}

impl<'a> PlainLeaf<'a> {
    /// Extracts these columns from a new event. An approval's event has more columns and a
    /// different leaf.
    pub fn of<A>(entry: &'a Entry<A>, batch_id: Uuid) -> Self {
        let plain = |r#type, actor: Option<&'a Principal>, event_time| Self {
            r#type,
            workspace_id: entry.workspace_id().as_str(),
            actor: actor.map(Principal::as_str),
            event_time,
            batch_id,
            ..Self::default()
        };
        match entry {
            Entry::Approval(event) => Self {
                actor_alias: event.actor_alias.as_ref().map(Alias::as_str),
                note: event.note.as_ref().map(Text::as_str),
                passkeys: Some(event.passkeys.clone()).filter(|ids| !ids.is_empty()),
                ..plain(event.kind.as_str(), event.actor.as_ref(), event.time)
            },
            Entry::Workspace(event) => Self {
                parent_id: event.parent_id.as_ref().map(|parent| parent.as_str()),
                moved_from: event.moved_from.as_ref().map(|parent| parent.as_str()),
                tags: Some(event.tags.clone()).filter(|tags| !tags.is_empty()),
                ..plain(event.type_name(), Some(&event.actor), event.time)
            },
            Entry::BudgetUsed(event) => Self {
                requester: event.on_behalf_of.as_ref().map(OnBehalfOf::as_str),
                budget_use: Some(Box::new(event.used.clone())),
                note: Some(event.reason.as_str()).filter(|reason| !reason.is_empty()),
                ..plain(BudgetUseEvent::TYPE_NAME, Some(&event.actor), event.time)
            },
            Entry::Stop(event) => Self {
                stop_id: Some(event.stop_id),
                is_merged_stop: event.is_merged,
                actor_alias: event.actor_alias.as_ref().map(Alias::as_str),
                stop_aliases: Some(event.aliases.clone()).filter(|aliases| !aliases.is_empty()),
                requester: event.requester.as_ref().map(OnBehalfOf::as_str),
                note: Some(event.reason.as_str()),
                passkeys: Some(event.passkeys.clone()).filter(|ids| !ids.is_empty()),
                ..plain(event.type_name(), Some(&event.actor), event.time)
            },
        }
    }
}

/// The two serialised parts of an event, whose bytes are hashed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Texts {
    pub leaf: String,
    /// The private part. None if it was erased.
    pub private: Option<String>,
    pub private_hash: Hash,
}

impl Texts {
    /// Serialises both parts, and stores the private part's hash in the leaf.
    ///
    /// # Errors
    ///
    /// If it cannot be serialized as JSON.
    pub fn write(leaf: &mut Leaf<'_>, private: &Private<'_>) -> Result<Self, serde_json::Error> {
        let private = serde_json::to_string(private)?;
        let hash = Sha256::digest(&private).into();
        Ok(Self { private: Some(private), ..Self::erased(leaf, hash)? })
    }

    /// Serialises the leaf of an event of whose private part only the hash remains.
    ///
    /// # Errors
    ///
    /// If it cannot be serialized as JSON.
    pub fn erased(leaf: &mut Leaf<'_>, private_hash: Hash) -> Result<Self, serde_json::Error> {
        leaf.private = Hex(private_hash);
        Ok(Self { leaf: serde_json::to_string(leaf)?, private_hash, private: None })
    }

    /// Serialises a new event.
    ///
    /// # Errors
    ///
    /// If it cannot be serialized as JSON, or is a request whose approval is not whole.
    pub fn of(
        event: &Event<PartialApproval>,
        batch_id: Uuid,
        salt: &Salt,
    ) -> Result<Self, serde_json::Error> {
        let request = match (event.is_request(), event.approval.whole_request()) {
            (true, Some(request)) => Some(request),
            (true, None) => return Err(ser::Error::custom("a part of a new request is missing")),
            (false, _) => None,
        };
        Self::write(&mut leaf(event, request, batch_id), &private(event, request, salt))
    }

    pub fn hash(&self) -> Hash {
        leaf_hash(self.leaf.as_bytes())
    }
}

fn leaf<'a>(
    event: &'a Event<PartialApproval>,
    request: Option<&'a Request>,
    batch_id: Uuid,
) -> Leaf<'a> {
    let status = &event.approval.status;
    Leaf {
        format: LeafFormat,
        r#type: event.kind,
        approval_id: event.approval.request.id,
        version: status.version,
        state: status.state,
        workspace_id: event.workspace_id.as_str().into(),
        event_time: event.time.as_microsecond(),
        expire_time: status.expire_time.as_microsecond(),
        decide_time: status.decide_time.map(Timestamp::as_microsecond),
        consume_time: status.consumption.as_ref().map(|by| by.time.as_microsecond()),
        cooldown_end: status.cooldown_end.map(Timestamp::as_microsecond),
        result: status.result,
        stale_time: status.stale_time.map(Timestamp::as_microsecond),
        cancellation: status.cancellation(),
        batch_id,
        request: request.map(LeafTerms::from),
        private: Hex::default(),
    }
}

fn private<'a>(
    event: &'a Event<PartialApproval>,
    request: Option<&'a Request>,
    salt: &Salt,
) -> Private<'a> {
    let status = &event.approval.status;
    let consumption = status.consumption.as_ref();
    let key = if event.kind == EventKind::Consumed {
        consumption.and_then(|by| by.key.as_ref())
    } else {
        None
    };

    Private {
        salt: Some(Hex(*salt)),
        actor: event.actor.as_ref().map(|actor| actor.as_str().into()),
        actor_alias: event.actor_alias.as_ref().map(|alias| alias.as_str().into()),
        note: event.note.as_ref().map(|note| note.as_str().into()),
        passkeys: event.passkeys.clone(),
        consumed_by: consumption.map(|by| by.by.as_str().into()),
        consumed_key: key.map(|key| IdempotencyKey::as_str(key).into()),
        verdicts: status.verdicts.iter().map(StoredVerdict::from).collect(),
        request: request.map(PrivateRequest::from),
    }
}

impl<'a> From<&'a Verdict> for StoredVerdict<'a> {
    fn from(verdict: &'a Verdict) -> Self {
        Self {
            approver: Principal::as_str(&verdict.approver).into(),
            approver_alias: verdict.alias.as_ref().map(|alias| Alias::as_str(alias).into()),
            decision: verdict.decision,
            allow_retry: verdict.allow_retry,
            by_reviewer: verdict.by_reviewer,
            reason: Text::as_str(&verdict.reason).into(),
            verdict_time: verdict.time.as_microsecond(),
            role_workspace: verdict.role_workspace.as_ref().map(|id| id.as_str().into()),
            groups: verdict.groups.iter().map(|group| Principal::as_str(group).into()).collect(),
            passkeys: verdict.passkeys.clone(),
            signature: verdict.signature.clone(),
        }
    }
}

impl<'a> From<&'a Request> for LeafTerms<'a> {
    fn from(request: &'a Request) -> Self {
        // Policies allow a year at most.
        let milliseconds =
            |time: jiff::SignedDuration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        Self {
            workspace_id: request.operation.workspace_id.as_str().into(),
            action: request.operation.action.as_str().into(),
            approvals_required: request.approvals_required,
            self_approval: request.self_approval,
            reviewable: request.is_reviewable,
            approved_ttl_ms: milliseconds(request.approved_ttl),
            deny_cooldown_ms: milliseconds(request.deny_cooldown),
            escalate_after_ms: request.escalate_after.iter().copied().map(milliseconds).collect(),
            policy_digest: (&*request.policy_digest).into(),
            display_digest: request.operation.display_digest.as_deref().map(Cow::Borrowed),
            create_time: request.create_time.as_microsecond(),
            approvers_from: request.approvers_from.iter().map(|one| one.as_str().into()).collect(),
            condition: request.condition.as_deref().map(Cow::Borrowed),
            tags: request.tags.clone(),
            first_request_time: request.first_request_time.map(Timestamp::as_microsecond),
        }
    }
}

impl<'a> From<&'a Request> for PrivateRequest<'a> {
    fn from(request: &'a Request) -> Self {
        let operation = &request.operation;
        Self {
            requested_by: operation.requested_by.as_str().into(),
            requester_alias: request.requester_alias.as_ref().map(|alias| alias.as_str().into()),
            on_behalf_of: operation.on_behalf_of.as_ref().map_or("", OnBehalfOf::as_str).into(),
            reason: request.reason.as_str().into(),
            context: operation.context.as_str().into(),
            request_hash: Hex(*operation.request_hash.as_bytes()),
            denial_hash: operation.own_denial_hash().map(|hash| Hex(*hash.as_bytes())),
            series_hash: request.series.map(|hash| Hex(*hash.as_bytes())),
            budget_excess: request.excess.clone(),
        }
    }
}
