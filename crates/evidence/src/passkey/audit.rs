//! The part of an audit that finds forged verdicts and budget uses.

use std::{collections::BTreeMap, sync::Arc};

use approval_api::{
    digest::RequestHash,
    escape::quoted,
    names::{Action, WorkspaceId},
};
use approval_core::approval::{Approval, EventKind, Operation, budget::Use};
use jiff::Timestamp;

use super::{
    PASSKEYS, PasskeyList,
    verdicts::{NewVerdict, Proof, Subject, Verdicts},
};
use crate::{
    VerifyError,
    counts::Counts,
    leaf::{Leaf, PlainLeaf, Private},
};

/// How many findings of each kind an audit names. It counts the others.
const MAX_NAMED_FINDINGS: usize = 20;

/// The keys that an audit trusts, and the verdicts that must be signed. Nothing here may come from
/// a row that the service's login can write. The default requires no signature and trusts no key.
#[derive(Clone, Debug, Default)]
pub struct Requirements {
    pub passkeys: PasskeyList,
    /// Whether each action of the policy file has `confirm`. The entry `None` is its default.
    pub confirms: BTreeMap<Option<Action>, bool>,
    /// The names of each action's budgets in the policy file.
    pub budgets: BTreeMap<Action, Vec<String>>,
    /// When actions got `confirm`. The entry `None` applies to those without an entry of their own.
    pub since: BTreeMap<Option<Action>, Timestamp>,
    /// If people sign in with passkeys: the issuers of JWTs, whose logins are the only other
    /// confirmation. A forger could otherwise just invent an approver outside `passkeys:`.
    pub other_logins: Option<Vec<String>>,
}

impl Requirements {
    /// Whether a verdict must have a signature. `time` is in microseconds since 1970.
    pub(super) fn needs_signature(&self, action: &Action, approver: &str, time: i64) -> bool {
        let authenticator = approver.split_once(':').map_or("", |(authenticator, _)| authenticator);
        let is_unlisted = self
            .other_logins
            .as_ref()
            .is_some_and(|issuers| issuers.iter().all(|name| name != authenticator));
        self.has_confirm(action, time) && (authenticator == PASSKEYS || is_unlisted)
    }

    fn has_confirm(&self, action: &Action, time: i64) -> bool {
        let action = Some(action.clone());
        let since = self.since.get(&action).or(self.since.get(&None));
        self.confirms.get(&action).or(self.confirms.get(&None)) == Some(&true)
            && since.is_none_or(|since| since.as_microsecond() <= time)
    }
}

/// The verdicts that an audit has found to be forged so far. A forged event stays in the log, so
/// reporting only the first would hide every later one.
#[derive(Debug)]
pub(crate) struct VerdictAudit {
    requirements: Arc<Requirements>,
    /// A revision, and what is wrong with it.
    forged: Vec<(u64, String)>,
    /// The same for events that an earlier policy may have allowed.
    unconfirmed: Vec<(u64, String)>,
}

impl VerdictAudit {
    pub(crate) fn new(requirements: Arc<Requirements>) -> Self {
        Self { requirements, forged: Vec::new(), unconfirmed: Vec::new() }
    }

    /// Merges another reader's results.
    pub(crate) fn add_part(&mut self, part: Self) {
        self.forged.extend(part.forged);
        self.unconfirmed.extend(part.unconfirmed);
    }

    /// Checks the verdicts in all events of an approval, oldest first, each with its revision.
    pub(crate) fn check<'a>(
        &mut self,
        approval: &Approval,
        events: impl Iterator<Item = (u64, &'a Leaf<'a>, &'a Private<'a>)> + Clone,
        counts: &mut Counts,
    ) {
        let Operation { workspace_id, action, context, request_hash, .. } =
            &approval.request.operation;
        // Only the row says that it was erased: the service's login can write an event that looks
        // erased, but no call finds an approval without a hash.
        let is_erased = *request_hash.as_bytes() == [0; 32];
        if is_erased {
            return;
        }
        let first = events.clone().find(|(_, _, private)| !private.verdicts.is_empty());
        let Some((first, ..)) = first else { return };

        let id = approval.id();
        // The gate finds an approval by its hash, so a forger could name an action without
        // `confirm` beside the hash of one with it.
        if RequestHash::of(workspace_id, action, context) != *request_hash {
            let why = format!("the request_hash of approval {id} is not that of its operation");
            return self.forged.push((first, why));
        }

        let subject = Subject {
            namespace: approval.request.namespace.as_str(),
            request_hash: *request_hash,
            deny_cooldown_ms: approval.request.deny_cooldown.as_millis().try_into().unwrap_or(0),
        };
        let requirements = &*self.requirements;
        let mut verdicts = Verdicts::new(Some(subject), Some(&requirements.passkeys));

        for (revision, leaf, private) in events {
            let new = verdicts.add(leaf, private);
            // Otherwise all its verdicts could claim to be older than the need for a signature.
            if leaf.r#type == EventKind::Approved && new.is_empty() {
                let why = format!("revision {revision} approves {id} without a new verdict");
                self.forged.push((revision, why));
            }

            for NewVerdict { verdict, time, proof } in new {
                match proof {
                    Err(
                        VerifyError::Altered(why)
                        | VerifyError::Unconfirmed(why)
                        | VerifyError::CannotVerify(why),
                    ) => {
                        let why = format!("revision {revision} of approval {id}: {why}");
                        self.forged.push((revision, why));
                    }
                    Ok(Proof::Confirmed { .. }) => counts.signed_verdicts += 1,
                    Ok(Proof::Unsigned | Proof::NoContext | Proof::Claimed { .. }) => {
                        if !requirements.needs_signature(action, &verdict.approver, time) {
                            counts.unsigned_verdicts += 1;
                            continue;
                        }
                        let why = format!(
                            "unsigned: revision {revision} of approval {id}: the verdict of {} \
                             lacks the signature that {action} needs",
                            quoted(&verdict.approver)
                        );
                        self.unconfirmed.push((revision, why));
                    }
                }
            }
        }
    }

    /// Checks an event if it is a budget use. The gate replays a use to a call with the same hash
    /// and idempotency key, so a forged one lets an operation pass without any verdict.
    pub(crate) fn check_use(&mut self, revision: u64, event: &PlainLeaf<'_>) {
        let Some(used) = event.budget_use.as_deref() else { return };
        let Use { id, action, context, budget, request_hash, .. } = used;
        // No call matches the hash of an erased use.
        if *request_hash == hex::encode([0; 32]) {
            return;
        }

        let is_own_hash = WorkspaceId::parse(event.workspace_id).is_ok_and(|workspace| {
            RequestHash::of(&workspace, action, context).to_string() == *request_hash
        });
        let budgets = self.requirements.budgets.get(action);
        if !is_own_hash {
            let why = format!("the request_hash of budget use {id} is not that of its operation");
            self.forged.push((revision, why));
        } else if self.requirements.has_confirm(action, event.event_time.as_microsecond())
            && !budgets.is_some_and(|names| names.contains(budget))
        {
            let why = format!(
                "unknown budget: revision {revision} allows {action} on the budget {}, which the \
                 policy does not give it",
                quoted(budget)
            );
            self.unconfirmed.push((revision, why));
        }
    }

    /// Reports all findings. `altered` is from the rest of the audit, and comes first.
    pub(crate) fn finish(self, altered: Option<String>) -> Result<(), VerifyError> {
        let mut findings: Vec<String> = altered.into_iter().chain(newest(self.forged)).collect();
        let is_altered = !findings.is_empty();
        if !self.unconfirmed.is_empty() {
            findings.extend(newest(self.unconfirmed));
            findings.push(
                "if the action's `confirm` or budgets changed later, pass --signed-since ACTION=DATE"
                    .to_owned(),
            );
        }
        match findings.join("; ") {
            text if is_altered => Err(VerifyError::Altered(text)),
            text if !text.is_empty() => Err(VerifyError::Unconfirmed(text)),
            _ => Ok(()),
        }
    }
}

/// The findings with the highest revisions, and the number of the others.
fn newest(mut findings: Vec<(u64, String)>) -> Vec<String> {
    findings.sort();
    let older = findings.len().saturating_sub(MAX_NAMED_FINDINGS);
    let named = findings.into_iter().skip(older).rev().map(|(_, why)| why);
    named.chain((older > 0).then(|| format!("and {older} older ones"))).collect()
}
