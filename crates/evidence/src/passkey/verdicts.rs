//! Compares the verdicts of an approval with their signatures. Receipts and audits share this.

use std::collections::BTreeSet;

use approval_api::{
    digest::RequestHash,
    escape::{Sentence, quoted},
};
use approval_core::approval::{Decision, EventKind, State, signature::Signature};
use jiff::Timestamp;
use uuid::Uuid;

use super::{PasskeyList, Statement, verify};
use crate::{
    VerifyError,
    leaf::{Leaf, Private, StoredVerdict},
};

/// The request that the verdicts must be for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a> {
    pub(crate) namespace: &'a str,
    /// Computed from the workspace, the action and the context. The recorded hash proves nothing.
    pub(crate) request_hash: RequestHash,
    pub(crate) deny_cooldown_ms: i64,
}

/// What is known about the origin of a verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    Unsigned,
    /// Without the context, nothing ties the signature to the operation.
    NoContext,
    /// The signature is valid, but only the server says whose key it is.
    Claimed {
        passkey: Uuid,
        origin: String,
    },
    /// The list of passkeys confirms whose key it is.
    Confirmed {
        passkey: Uuid,
        origin: String,
        remove_time: Option<Timestamp>,
    },
}

/// A verdict that the previous event did not have.
#[derive(Debug)]
pub(crate) struct NewVerdict<'a> {
    pub(crate) verdict: &'a StoredVerdict<'a>,
    /// When it entered the log, in microseconds since 1970.
    pub(crate) time: i64,
    pub(crate) proof: Result<Proof, VerifyError>,
}

/// Follows the events of one approval. Each event repeats all verdicts, and a forger can put one
/// anywhere, so every difference from the previous event is checked.
#[derive(Debug)]
pub(crate) struct Verdicts<'a> {
    /// `None`: the context is unknown.
    subject: Option<Subject<'a>>,
    passkeys: Option<&'a PasskeyList>,
    /// The version and the verdicts of the last event that was added.
    previous: (u32, &'a [StoredVerdict<'a>]),
    /// All statements so far, including those of verdicts that were voided.
    statements: BTreeSet<&'a str>,
}

impl<'a> Verdicts<'a> {
    pub(crate) fn new(subject: Option<Subject<'a>>, passkeys: Option<&'a PasskeyList>) -> Self {
        Self { subject, passkeys, previous: Default::default(), statements: BTreeSet::new() }
    }

    /// Adds the next event whose private part is known, and checks its new verdicts.
    pub(crate) fn add(&mut self, leaf: &Leaf<'_>, private: &'a Private<'a>) -> Vec<NewVerdict<'a>> {
        let (version, earlier) = self.previous;
        self.previous = (leaf.version, private.verdicts.as_slice());
        // After a gap, the verdict may be from an event that retention has deleted.
        let follows = version.checked_add(1) == Some(leaf.version);
        let mut new = Vec::new();
        for verdict in private.verdicts.iter().filter(|&verdict| !earlier.contains(verdict)) {
            let is_own = decides(leaf) && private.verdicts.last() == Some(verdict);
            let time = if follows || is_own { leaf.event_time } else { verdict.verdict_time };
            let proof = match verdict.signature.as_deref() {
                Some(signature) => self.check(leaf, verdict, signature, time),
                None => Ok(Proof::Unsigned),
            };
            new.push(NewVerdict { verdict, time, proof });
        }
        new
    }

    fn check(
        &mut self,
        leaf: &Leaf<'_>,
        verdict: &StoredVerdict<'_>,
        signature: &'a Signature,
        time: i64,
    ) -> Result<Proof, VerifyError> {
        let statement = verify(signature).map_err(|error| altered(verdict, &error.to_string()))?;
        if !self.statements.insert(&signature.statement) {
            return Err(altered(verdict, "was used before"));
        }

        let Some(subject) = self.subject else { return Ok(Proof::NoContext) };
        if let Some(what) = difference(&statement, &subject, leaf, verdict) {
            return Err(altered(verdict, &format!("is for another {what}")));
        }

        let passkey = signature.assertion.passkey;
        let origin = statement.origin;
        let Some(list) = self.passkeys else { return Ok(Proof::Claimed { passkey, origin }) };
        let Some(known) = list.find(passkey) else {
            let why =
                format!("is from the passkey {passkey}, which is not in the list of passkeys");
            return Err(VerifyError::CannotVerify(signature_problem(verdict, &why)));
        };

        if known.public_key != signature.assertion.public_key {
            Err(altered(verdict, &format!("is not from the passkey {passkey}")))
        } else if known.principal != statement.approver {
            let why = format!("is from a passkey of {}", quoted(known.principal.as_str()));
            Err(altered(verdict, &why))
        } else if !known.is_valid_at(time) {
            let why = format!("is from a time when the passkey {passkey} was not registered");
            Err(altered(verdict, &why))
        } else {
            Ok(Proof::Confirmed { passkey, origin, remove_time: known.remove_time })
        }
    }
}

fn signature_problem(verdict: &StoredVerdict<'_>, why: &str) -> String {
    format!("the signature of {} {why}", quoted(&verdict.approver))
}

fn altered(verdict: &StoredVerdict<'_>, why: &str) -> VerifyError {
    VerifyError::Altered(signature_problem(verdict, why))
}

/// Whether an event is somebody's decision. Its last verdict is then new, and its actor's.
pub(crate) fn decides(leaf: &Leaf<'_>) -> bool {
    matches!(leaf.r#type, EventKind::Reviewed | EventKind::Approved | EventKind::Denied)
}

/// The first thing in which a statement differs from what the log says.
fn difference(
    statement: &Statement,
    subject: &Subject<'_>,
    leaf: &Leaf<'_>,
    verdict: &StoredVerdict<'_>,
) -> Option<&'static str> {
    // Destructure exhaustively, so that adding a field causes a compile error here.
    let Statement {
        namespace,
        approval_id,
        request_hash,
        decision,
        allow_retry,
        last_run,
        approver,
        reason,
        origin: _,
    } = statement;

    let cooldown = if *allow_retry { 0 } else { subject.deny_cooldown_ms.saturating_mul(1_000) };
    let has_cooldown = leaf.cooldown_end == Some(leaf.event_time.saturating_add(cooldown));
    let (has_effect, knew_last_run) = match decision {
        Decision::Approve => {
            let counts_it = matches!(leaf.r#type, EventKind::Reviewed | EventKind::Approved);
            (!*allow_retry, !counts_it || leaf.stale_time <= *last_run)
        }
        Decision::Deny => {
            let is_lifted = leaf.r#type == EventKind::DenialLifted;
            (leaf.state == State::Denied && (has_cooldown || is_lifted), true)
        }
    };
    let is_same_decision = *decision == verdict.decision && *allow_retry == verdict.allow_retry;

    let checks = [
        ("request", namespace.as_str() == subject.namespace && *approval_id == leaf.approval_id),
        ("operation", *request_hash == subject.request_hash),
        ("person", approver.as_str() == &*verdict.approver),
        ("decision", is_same_decision && has_effect),
        ("reason", reason.as_str() == &*verdict.reason),
        ("last run", knew_last_run),
    ];
    checks.into_iter().find(|(_, is_same)| !is_same).map(|(what, _)| what)
}

impl Proof {
    /// The line about a verdict in a receipt's text.
    pub(crate) fn describe(&self, verdict: &StoredVerdict<'_>) -> String {
        let what = match verdict.decision {
            Decision::Approve => "approval",
            Decision::Deny => "denial",
        };
        let approver = quoted(&verdict.approver);
        let name = quoted(verdict.approver.strip_prefix("passkeys:").unwrap_or(&verdict.approver));

        match self {
            Self::Unsigned => format!("the {what} by {approver} has no signature"),
            Self::NoContext => format!(
                "the signature of {approver} proves nothing, because the context is not in this file"
            ),
            Self::Claimed { passkey, origin } => format!(
                "{what} signed on {} with the passkey {passkey}; that it is {name}'s is the \
                 server's claim, which --passkeys checks",
                Sentence(origin)
            ),
            Self::Confirmed { passkey, origin, remove_time } => {
                let removed = remove_time
                    .map(|time| format!("; it was removed at {}", time.strftime("%F %T UTC")));
                let origin = Sentence(origin);
                let removed = removed.unwrap_or_default();
                format!("{what} signed with {name}'s passkey {passkey} on {origin}{removed}")
            }
        }
    }
}
