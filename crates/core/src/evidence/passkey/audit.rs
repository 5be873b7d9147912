//! The part of an audit that finds forged verdicts.

use std::{collections::BTreeMap, sync::Arc};

use approval_api::{digest::RequestHash, escape::quoted, names::Action};
use jiff::Timestamp;

use super::{
    PASSKEYS, PasskeyList,
    verdicts::{NewVerdict, Proof, Subject, Verdicts},
};
use crate::{
    approval::{Approval, EventKind, Operation},
    evidence::{
        VerifyError,
        counts::Counts,
        leaf::{Leaf, Private},
    },
};

/// How many forged verdicts an audit names. It counts the others.
const MAX_NAMED_VERDICTS: usize = 20;

/// The keys that an audit trusts, and the verdicts that must be signed. Nothing here may come from
/// a row that the service's login can write. The default requires no signature and trusts no key.
#[derive(Clone, Debug, Default)]
pub struct Requirements {
    pub passkeys: PasskeyList,
    /// Whether each action of the policy file has `confirm`. The entry `None` is its default.
    pub confirms: BTreeMap<Option<Action>, bool>,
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
        let is_unlisted = |issuers: &Vec<String>| issuers.iter().all(|name| name != authenticator);
        let action = Some(action.clone());
        let since = self.since.get(&action).or(self.since.get(&None));
        self.confirms.get(&action).or(self.confirms.get(&None)) == Some(&true)
            && (authenticator == PASSKEYS || self.other_logins.as_ref().is_some_and(is_unlisted))
            && since.is_none_or(|since| since.as_microsecond() <= time)
    }
}

/// The verdicts that an audit has found to be forged so far. A forged event stays in the log, so
/// reporting only the first would hide every later one.
#[derive(Debug)]
pub(in crate::evidence) struct VerdictAudit {
    requirements: Arc<Requirements>,
    /// A revision, and what is wrong with it.
    forged: Vec<(u64, String)>,
}

impl VerdictAudit {
    pub(in crate::evidence) fn new(requirements: Arc<Requirements>) -> Self {
        Self { requirements, forged: Vec::new() }
    }

    /// Merges another reader's results.
    pub(in crate::evidence) fn add_part(&mut self, part: Self) {
        self.forged.extend(part.forged);
    }

    /// Checks the verdicts in all events of an approval, oldest first, each with its revision.
    pub(in crate::evidence) fn check<'a>(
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
        let first = events.clone().find(|(_, _, private)| !private.verdicts.is_empty());
        let Some((first, ..)) = first.filter(|_| !is_erased) else { return };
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
                let why = match proof {
                    Err(VerifyError::Altered(why) | VerifyError::CannotVerify(why)) => why,
                    Ok(Proof::Confirmed { .. }) => {
                        counts.signed_verdicts += 1;
                        continue;
                    }
                    Ok(Proof::Unsigned | Proof::NoContext | Proof::Claimed { .. }) => {
                        if !requirements.needs_signature(action, &verdict.approver, time) {
                            counts.unsigned_verdicts += 1;
                            continue;
                        }
                        let approver = quoted(&verdict.approver);
                        format!("the verdict of {approver} lacks the signature that {action} needs")
                    }
                };
                self.forged
                    .push((revision, format!("revision {revision} of approval {id}: {why}")));
            }
        }
    }

    /// What is wrong with the forged verdicts, newest first. Empty if there are none.
    pub(in crate::evidence) fn finish(mut self) -> Vec<String> {
        self.forged.sort();
        let older = self.forged.len().saturating_sub(MAX_NAMED_VERDICTS);
        let named = self.forged.into_iter().skip(older).rev();
        let mut named: Vec<String> = named.map(|(_, why)| why).collect();
        if older > 0 {
            named.push(format!("and {older} older verdicts"));
        }
        named
    }
}
