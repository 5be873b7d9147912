//! Renders a verified receipt for people.
//!
//! Each struct is destructured exhaustively, so a new field does not compile until it is handled
//! here.

use std::fmt;

use approval_api::escape::{Sentence, Visible, quoted};
use approval_core::approval::{
    CancelCause, Decision, EventKind, OperationResult,
    budget::{Excess, ExcessCause},
    describe_quorum,
};
use jiff::{SignedDuration, Timestamp};

use super::{
    leaf::{Leaf, LeafTerms, Private, PrivateRequest, StoredVerdict},
    receipt::VerifiedReceipt,
};

/// The limits of a receipt as evidence.
const LIMITS: [&str; 3] = [
    "The authority vouches for the login of each person, not for who used it.",
    "Events after the checkpoint are not part of this receipt.",
    "The last events can be missing, such as a revocation: ask the authority for a new receipt.",
];

/// Replaces a name that was erased or removed from the file. The proofs cannot tell which.
const MISSING_NAME: &str = "someone (the name is not in this file)";

/// The width of a time and the gap after it.
const INDENT: usize = 25;

impl fmt::Display for VerifiedReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = self.checkpoint.size;
        let origin = Sentence(&self.checkpoint.origin);
        writeln!(
            f,
            "verified: these events are in the log {origin}, as signed at revision {size}\n"
        )?;
        for ((leaf, private), signatures) in self.events.iter().zip(&self.signatures) {
            writeln!(f, "{}  {}", time(shown_time(leaf)), sentence(leaf, private.as_ref()))?;
            for detail in details(leaf, private.as_ref()).iter().chain(signatures) {
                writeln!(f, "{:INDENT$}{detail}", "")?;
            }
        }
        if let Some(used) = &self.budget_use {
            let lines = used.lines().join(&format!("\n{:INDENT$}", ""));
            writeln!(f, "{}  {lines}", time(used.leaf.event_time))?;
        }
        writeln!(f)?;
        LIMITS.iter().try_for_each(|cause| writeln!(f, "{cause}"))
    }
}

/// An expiry is shown at its deadline, because a server may have recorded it much later.
fn shown_time(leaf: &Leaf<'_>) -> i64 {
    if leaf.r#type == EventKind::Expired { leaf.expire_time } else { leaf.event_time }
}

fn time(microseconds: i64) -> String {
    let time = Timestamp::from_microsecond(microseconds);
    time.map_or_else(|_| microseconds.to_string(), |time| time.strftime("%F %T UTC").to_string())
}

fn duration(milliseconds: i64) -> String {
    format!("{:#}", SignedDuration::from_millis(milliseconds))
}

fn names(names: impl Iterator<Item = impl AsRef<str>>) -> String {
    names.map(|name| quoted(name.as_ref())).collect::<Vec<_>>().join(", ")
}

/// Who did what, and why.
fn sentence(leaf: &Leaf<'_>, private: Option<&Private<'_>>) -> String {
    let who = match private {
        Some(Private { actor: Some(actor), .. }) => quoted(actor),
        Some(Private { actor: None, .. }) => "the authority".to_owned(),
        // Only the authority escalates, so no name is missing.
        None if leaf.r#type == EventKind::Escalated => "the authority".to_owned(),
        None => MISSING_NAME.to_owned(),
    };

    let asked = private.and_then(|private| private.request.as_ref());
    let text = match (leaf.r#type, &leaf.request) {
        (EventKind::Requested, Some(terms)) => {
            let person = asked.map(|asked| &asked.on_behalf_of).filter(|name| !name.is_empty());
            let person = person.map(|name| format!(" for {}", quoted(name))).unwrap_or_default();
            let action = quoted(&terms.action);
            let workspace = quoted(&terms.workspace_id);
            format!("{who} requested {action} in {workspace}{person}")
        }
        (EventKind::Escalated, _) => {
            format!("{who} asked the approvers of {}", quoted(&leaf.workspace_id))
        }
        (EventKind::Expired, _) => "the approval expired".to_owned(),
        (EventKind::Cancelled, _) => match leaf.cancellation {
            Some(CancelCause::Stop(stop)) => {
                format!("{who} cancelled the request with the stop {stop}")
            }
            Some(
                cause @ (CancelCause::Denial(_)
                | CancelCause::WorkspaceMoved
                | CancelCause::WorkspaceTagsChanged
                | CancelCause::WorkspaceDeleted),
            ) => format!("{who} cancelled the request, because {cause}"),
            Some(cause) => format!("the request was cancelled, because {cause}"),
            None => "the request was cancelled".to_owned(),
        },
        (EventKind::ResultReported, _) => match leaf.result {
            Some(OperationResult::Succeeded) => {
                format!("{who} reported that the operation succeeded")
            }
            Some(OperationResult::Failed) => format!("{who} reported that the operation failed"),
            Some(OperationResult::Unknown) | None => {
                format!("{who} reported that the operation's result is unknown")
            }
        },
        (kind, _) => format!("{who} {}", kind.description()),
    };

    let reason = verdict(leaf, private).map(|verdict| &verdict.reason);
    let reason = reason.or(asked.map(|asked| &asked.reason));
    match reason.or(private.and_then(|private| private.note.as_ref())) {
        Some(reason) if !reason.is_empty() => format!("{text}: {}", Visible(reason)),
        Some(_) | None => text,
    }
}

/// The verdict that the event recorded.
fn verdict<'a>(leaf: &Leaf<'_>, private: Option<&'a Private<'a>>) -> Option<&'a StoredVerdict<'a>> {
    private?.verdicts.last().filter(|verdict| {
        matches!(leaf.r#type, EventKind::Reviewed | EventKind::Approved | EventKind::Denied)
            && (verdict.decision == Decision::Deny) == (leaf.r#type == EventKind::Denied)
    })
}

/// The facts that are new in this event and not in its sentence, one on each line.
fn details(leaf: &Leaf<'_>, private: Option<&Private<'_>>) -> Vec<String> {
    let Leaf {
        r#type: kind,
        approval_id,
        expire_time,
        cooldown_end,
        stale_time,
        request,
        // The events' sentences and times already convey these.
        version: _,
        state: _,
        workspace_id: _,
        event_time: _,
        decide_time: _,
        consume_time: _,
        result: _,
        cancellation: _,
        // These only tie the event to the log.
        format: _,
        batch_id: _,
        private: _,
    } = leaf;

    let mut lines = Vec::new();
    if let Some(Private {
        actor_alias,
        consumed_key,
        passkeys,
        request,
        salt: _,
        actor: _,
        note: _,
        consumed_by: _,
        verdicts: _,
    }) = private
    {
        lines.extend(actor_alias.iter().map(|alias| format!("also known as {}", quoted(alias))));
        lines.extend(request.iter().flat_map(operation_details));
        lines.extend(consumed_key.iter().map(|key| format!("idempotency key: {}", quoted(key))));
        lines.extend(passkeys.iter().map(|id| format!("passkey: {id}")));
    }
    lines.extend(verdict(leaf, private).into_iter().flat_map(verdict_details));

    if *kind == EventKind::Requested {
        lines.extend(
            stale_time.map(|since| {
                format!("stale: another operation of its series ran at {}", time(since))
            }),
        );
        lines.extend(request.iter().flat_map(terms_details));
        lines.push(format!("expires undecided at {}", time(*expire_time)));
        lines.push(format!("approval id: {approval_id}"));
    }

    if *kind == EventKind::Approved {
        let verdicts = private.iter().flat_map(|private| &private.verdicts);
        if verdicts.clone().count() > 1 {
            let approvers = names(verdicts.map(|verdict| &verdict.approver));
            lines.push(format!("all approvers: {approvers}"));
        }
        lines.push(format!("valid until {}", time(*expire_time)));
    }

    if *kind == EventKind::Denied {
        lines.extend(cooldown_end.map(|end| {
            if end > leaf.event_time {
                format!("cooldown until {}", time(end))
            } else {
                "no cooldown".to_owned()
            }
        }));
    }

    lines
}

fn operation_details(asked: &PrivateRequest<'_>) -> impl Iterator<Item = String> + use<> {
    let PrivateRequest {
        requester_alias,
        context,
        request_hash,
        denial_hash,
        series_hash,
        budget_excess,
        // In the sentence.
        requested_by: _,
        on_behalf_of: _,
        reason: _,
    } = asked;
    let lines = [
        Some(format!("with the context {}", Sentence(context))),
        requester_alias.as_ref().map(|alias| format!("also known as {}", quoted(alias))),
        budget_excess.as_deref().map(over_budget),
        Some(format!("request hash: {}", hex::encode(request_hash.0))),
        denial_hash.map(|hash| format!("denial hash: {}", hex::encode(hash.0))),
        series_hash.map(|hash| format!("series: {}", hex::encode(hash.0))),
    ];
    lines.into_iter().flatten()
}

fn over_budget(excess: &Excess) -> String {
    let Excess { budget, cause, used, max_total, amount, since } = excess;
    let since = since.map(|since| format!(" since {}", time(since.as_microsecond())));
    let since = since.unwrap_or_default();
    let why = match cause {
        ExcessCause::Sum => format!("{amount} requested, {used} of {max_total} used{since}"),
        ExcessCause::Calls => format!("{used} of {max_total} calls used{since}"),
        ExcessCause::Restore => {
            format!("it counts as used up{since}, because a backup was restored")
        }
        ExcessCause::Blocked => "the operation was denied, revoked or cancelled before".to_owned(),
        ExcessCause::OpenRequest => "another request for the operation was open".to_owned(),
        ExcessCause::Stale => "the request was stale".to_owned(),
    };
    format!("not covered by the budget {}: {why}", quoted(budget))
}

fn terms_details(terms: &LeafTerms<'_>) -> impl Iterator<Item = String> + use<> {
    let LeafTerms {
        approvals_required,
        self_approval,
        reviewable,
        approved_ttl_ms,
        deny_cooldown_ms,
        escalate_after_ms,
        policy_digest,
        // A receipt always shows the raw values.
        display_digest: _,
        approvers_from,
        condition,
        tags,
        first_request_time,
        // In the sentence.
        workspace_id: _,
        action: _,
        create_time: _,
    } = terms;

    let ttl = duration(*approved_ttl_ms);
    let cooldown = duration(*deny_cooldown_ms);
    let steps: Vec<String> = escalate_after_ms.iter().copied().map(duration).collect();
    let tags: Vec<&str> = tags.iter().map(|tag| tag.as_str()).collect();

    let lines = [
        first_request_time.map(|first| format!("first requested at {}", time(first))),
        Some(format!("approvers needed: {}", describe_quorum(approvals_required, approvers_from))),
        self_approval.then(|| "self-approval is allowed".to_owned()),
        reviewable.then(|| "a program may decide it, as a reviewer".to_owned()),
        condition.as_ref().map(|condition| format!("under the case {}", Sentence(condition))),
        (!tags.is_empty())
            .then(|| format!("tags of the workspace and its ancestors: {}", tags.join(", "))),
        Some(format!("an approval lasts {ttl}, a denial {cooldown}")),
        (!steps.is_empty()).then(|| format!("escalates after {}", steps.join(", "))),
        Some(format!("policy digest: {}", Visible(policy_digest))),
    ];
    lines.into_iter().flatten()
}

fn verdict_details(verdict: &StoredVerdict<'_>) -> impl Iterator<Item = String> + use<> {
    // The others are in the sentence, and the signature has a line of its own.
    let StoredVerdict {
        allow_retry,
        by_reviewer,
        approver_alias,
        role_workspace,
        groups,
        passkeys,
        approver: _,
        decision: _,
        reason: _,
        verdict_time: _,
        signature: _,
    } = verdict;
    let role = if *by_reviewer { "a reviewer" } else { "an approver" };
    let groups = names(groups.iter());
    let lines = [
        by_reviewer.then(|| "decided by a program, not by a person".to_owned()),
        allow_retry.then(|| "only asked for a change".to_owned()),
        approver_alias.as_ref().map(|alias| format!("also known as {}", quoted(alias))),
        role_workspace.as_ref().map(|id| format!("as {role} of {}", quoted(id))),
        (!groups.is_empty()).then(|| format!("as a member of {groups}")),
        passkeys.first().map(|id| format!("in a session of the passkey {id}")),
    ];
    lines.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const HOUR: i64 = 3_600_000_000;

    /// The text of an event with these fields, in the first hour of 1970.
    fn printed(fields: &Value, private: Value) -> String {
        let id = uuid::Uuid::from_u128(7);
        let mut leaf = json!({"format": 1, "approval_id": id, "version": 1, "state": "PENDING",
            "workspace_id": "w1", "event_time": 0, "expire_time": HOUR, "batch_id": id, "private": "00".repeat(32)});
        leaf.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let leaf: Leaf<'_> = serde_json::from_value(leaf).unwrap();
        let private: Option<Private<'_>> = serde_json::from_value(private).unwrap();
        let private = private.as_ref();
        [vec![sentence(&leaf, private)], details(&leaf, private)].concat().join("\n")
    }

    #[test]
    fn request_prints_every_fact() {
        let leaf = json!({"type": "REQUESTED", "stale_time": 2 * HOUR, "request": {
            "workspace_id": "w1", "action": "refund", "approvals_required": 2, "self_approval": true,
            "approved_ttl_ms": 900_000, "deny_cooldown_ms": 3_600_000, "escalate_after_ms": [60_000],
            "policy_digest": "00ff", "create_time": 0, "approvers_from": ["corp:finance"],
            "condition": "context.amount > 20", "tags": ["eu", "sandbox"], "first_request_time": 3 * HOUR}});
        let private = json!({"salt": null, "actor": "corp:7", "request": {
            "requested_by": "corp:7", "requester_alias": "bot", "on_behalf_of": "sam", "reason": "late",
            "context": "{}", "request_hash": "aa".repeat(32), "denial_hash": "bb".repeat(32), "series_hash": "cc".repeat(32),
            "budget_excess": {"budget": "refunds", "cause": "sum", "used": "190", "max_total": "200", "amount": "15",
                "since": "1970-01-01T04:00:00Z"}}});

        let [request, denial, series] = ["aa", "bb", "cc"].map(|byte| byte.repeat(32));
        let expected = format!(
            "corp:7 requested refund in w1 for sam: late
with the context {{}}
also known as bot
not covered by the budget refunds: 15 requested, 190 of 200 used since 1970-01-01 04:00:00 UTC
request hash: {request}
denial hash: {denial}
series: {series}
stale: another operation of its series ran at 1970-01-01 02:00:00 UTC
first requested at 1970-01-01 03:00:00 UTC
approvers needed: 2, including 1 from corp:finance
self-approval is allowed
under the case context.amount > 20
tags of the workspace and its ancestors: eu, sandbox
an approval lasts 15m, a denial 1h
escalates after 1m
policy digest: 00ff
expires undecided at 1970-01-01 01:00:00 UTC
approval id: 00000000-0000-0000-0000-000000000007"
        );

        assert_eq!(printed(&leaf, private), expected);
    }

    #[test]
    fn denial_prints_the_approver_and_the_cooldown() {
        let leaf = json!({"type": "DENIED", "cooldown_end": HOUR});
        let private = json!({"salt": null, "actor": "corp:1", "verdicts": [{"approver": "corp:1", "approver_alias": "kim",
            "decision": "DENY", "reason": "no", "verdict_time": 0, "role_workspace": "team", "groups": ["corp:finance"]}]});
        let expected = "corp:1 denied it: no
also known as kim
as an approver of team
as a member of corp:finance
cooldown until 1970-01-01 01:00:00 UTC";
        assert_eq!(printed(&leaf, private), expected);
    }

    #[test]
    fn denial_without_a_cooldown_says_so() {
        let text = printed(&json!({"type": "DENIED", "cooldown_end": 0}), Value::Null);
        assert!(text.ends_with("no cooldown"), "{text}");
    }

    #[test]
    fn escalation_names_the_authority_even_without_the_private_part() {
        let text = printed(&json!({"type": "ESCALATED"}), Value::Null);
        assert_eq!(text, "the authority asked the approvers of w1");
    }

    #[test]
    fn cancellation_names_its_cause_even_without_the_private_part() {
        let stop = "00000000-0000-0000-0000-000000000007";
        for (leaf, expected) in [
            (json!({"type": "CANCELLED", "cancellation": {"cause": "STOP", "id": stop}}), stop),
            (
                json!({"type": "CANCELLED", "cancellation": {"cause": "RESTORE"}}),
                "because the database was restored or has failed over",
            ),
            (json!({"type": "EXPIRED"}), "the approval expired"),
        ] {
            let text = printed(&leaf, Value::Null);
            assert!(text.ends_with(expected), "{text}");
        }
    }
}
