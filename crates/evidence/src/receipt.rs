//! Receipts: the events of one approval, or one budget use, each with a proof. Anybody can check
//! the file offline.

use approval_api::{
    digest::{Context, RequestHash},
    names::{Action, WorkspaceId},
};
use approval_core::approval::budget::BudgetUseEvent;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

use super::{
    VerifyError,
    checkpoint::{Checkpoint, InclusionProof},
    leaf::{Hex, Leaf, Private, Texts},
    note::PublicKey,
    passkey::{
        PasskeyList,
        verdicts::{Subject, Verdicts, decides},
    },
    replay::Replay,
    tree::leaf_hash,
    use_leaf::VerifiedUse,
};

/// The value of a receipt's first field.
const FORMAT: &str = "approval-authority-receipt/1";

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Receipt {
    format: String,
    events: Vec<ReceiptEvent>,
}

/// An event in a receipt, with the exact strings that were hashed.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReceiptEvent {
    leaf: String,
    /// Null if it was erased, or is not in this file.
    private: Option<String>,
    /// The inclusion proof, in the format of C2SP tlog-proof.
    proof: String,
}

/// The contents of a receipt whose proofs are valid.
#[derive(Debug)]
pub struct VerifiedReceipt {
    /// The signed checkpoint that includes its events.
    pub checkpoint: Checkpoint,
    /// The events. The private part is None if the file lacks it.
    pub events: Vec<(Leaf<'static>, Option<Private<'static>>)>,
    /// For each event, what the signature of each new verdict proves, as a line of text.
    pub(super) signatures: Vec<Vec<String>>,
    /// Set if the receipt is for a budget use. Then `events` is empty.
    pub budget_use: Option<VerifiedUse>,
}

impl Receipt {
    /// Builds a receipt from all serialised events of an approval, oldest first, and their proofs.
    pub fn new(events: impl IntoIterator<Item = (Texts, InclusionProof)>) -> Self {
        let events = events.into_iter().map(|(texts, proof)| ReceiptEvent {
            leaf: texts.leaf,
            private: texts.private,
            proof: proof.to_string(),
        });
        Self { format: FORMAT.to_owned(), events: events.collect() }
    }

    /// Serialises the receipt for its file.
    ///
    /// # Errors
    ///
    /// If it cannot be serialized as JSON.
    pub fn text(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string_pretty(self).map(|text| text + "\n")
    }

    /// Verifies a receipt file. All its events must be included in one checkpoint signed by one of
    /// the keys, and each passkey's signature must be for its verdict. Without `passkeys`, whose
    /// key made a signature is only the server's claim.
    ///
    /// # Errors
    ///
    /// If the receipt is malformed, or a signature, a proof or the order of its events is invalid.
    pub fn check(
        text: &str,
        keys: &[PublicKey],
        passkeys: Option<&PasskeyList>,
    ) -> Result<VerifiedReceipt, VerifyError> {
        let receipt: Self = serde_json::from_str(text).map_err(|why| {
            VerifyError::CannotVerify(format!("the file is not a receipt: {why}"))
        })?;
        if receipt.format != FORMAT {
            return Err(VerifyError::CannotVerify(format!("the receipt's format is not {FORMAT}")));
        }

        if let [entry] = receipt.events.as_slice()
            && entry.header().is_ok_and(|header| header.r#type == BudgetUseEvent::TYPE_NAME)
        {
            let (checkpoint, _, leaf, private) = entry.check(keys)?;
            let budget_use = Some(VerifiedUse { leaf, private });
            return Ok(VerifiedReceipt {
                checkpoint,
                events: Vec::new(),
                signatures: Vec::new(),
                budget_use,
            });
        }

        let mut checkpoint: Option<Checkpoint> = None;
        let mut replay = Replay::default();
        let mut events = Vec::new();
        for entry in &receipt.events {
            let (signed, index, leaf, private) = entry.check(keys)?;
            if checkpoint.get_or_insert_with(|| signed.clone()) != &signed {
                return Err(VerifyError::Altered(
                    "the events belong to different checkpoints".to_owned(),
                ));
            }
            replay.add(index, &leaf).map_err(VerifyError::Altered)?;
            events.push((leaf, private));
        }

        let checkpoint = checkpoint
            .ok_or_else(|| VerifyError::CannotVerify("the receipt has no events".to_owned()))?;
        let signatures = check_signatures(&checkpoint, &events, passkeys)?;
        Ok(VerifiedReceipt { checkpoint, events, signatures, budget_use: None })
    }
}

fn check_signatures(
    checkpoint: &Checkpoint,
    events: &[(Leaf<'static>, Option<Private<'static>>)],
    passkeys: Option<&PasskeyList>,
) -> Result<Vec<Vec<String>>, VerifyError> {
    // Only the first event may carry the request. A later copy would be printed, although no
    // passkey signed it.
    for (leaf, private) in events.iter().skip(1) {
        if leaf.request.is_some() || private.as_ref().is_some_and(|part| part.request.is_some()) {
            return Err(VerifyError::Altered("a later event has a request of its own".to_owned()));
        }
    }

    let subject = signed_subject(checkpoint, events);

    let mut verdicts = Verdicts::new(subject, passkeys);
    let mut signatures = Vec::new();
    for (leaf, private) in events {
        let mut lines = Vec::new();
        if let Some(private) = private {
            let mut approver = None;
            for new in verdicts.add(leaf, private) {
                lines.push(new.proof?.describe(new.verdict));
                approver = Some(&*new.verdict.approver);
            }
            // The text would say "alice approved", and nothing about her signature.
            if decides(leaf) && (approver.is_none() || approver != private.actor.as_deref()) {
                return Err(VerifyError::Altered(
                    "a decision lacks its actor's verdict".to_owned(),
                ));
            }
        }
        signatures.push(lines);
    }
    Ok(signatures)
}

/// The operation that the verdicts must have signed. `None` if the receipt doesn't show it.
fn signed_subject<'a>(
    checkpoint: &'a Checkpoint,
    events: &[(Leaf<'static>, Option<Private<'static>>)],
) -> Option<Subject<'a>> {
    let (leaf, private) = events.first()?;
    let terms = leaf.request.as_ref()?;
    let request = private.as_ref()?.request.as_ref()?;
    let workspace = WorkspaceId::parse(&*terms.workspace_id).ok()?;
    let action = Action::parse(&*terms.action).ok()?;
    let context = Context::from_canonical(&request.context);
    Some(Subject {
        namespace: checkpoint.history()?.0,
        request_hash: RequestHash::of(&workspace, &action, &context),
        deny_cooldown_ms: terms.deny_cooldown_ms,
    })
}

/// The fields that the leaves of approvals and of budget uses have in common.
#[derive(Deserialize)]
struct LeafHeader {
    r#type: String,
    private: Hex,
}

impl ReceiptEvent {
    fn header(&self) -> serde_json::Result<LeafHeader> {
        serde_json::from_str(&self.leaf)
    }

    /// Returns the checkpoint, the event's index in the log, its leaf and its private part.
    fn check<L: DeserializeOwned, P: DeserializeOwned>(
        &self,
        keys: &[PublicKey],
    ) -> Result<(Checkpoint, u64, L, Option<P>), VerifyError> {
        let proof = InclusionProof::parse(&self.proof)
            .ok_or_else(|| VerifyError::Altered("a proof is malformed".to_owned()))?;
        let checkpoint = proof.verify(leaf_hash(self.leaf.as_bytes()), keys)?;

        let leaf = serde_json::from_str(&self.leaf).map_err(unreadable)?;
        let header = self.header().map_err(unreadable)?;

        let private = match &self.private {
            Some(text) if *Sha256::digest(text) != header.private.0 => {
                let event = header.r#type;
                return Err(VerifyError::Altered(format!(
                    "the private part of the event {event} was changed"
                )));
            }
            Some(text) => Some(serde_json::from_str(text).map_err(unreadable)?),
            None => None,
        };
        Ok((checkpoint, proof.index, leaf, private))
    }
}

fn unreadable(why: serde_json::Error) -> VerifyError {
    VerifyError::CannotVerify(format!("an event has a newer format, so use a newer version: {why}"))
}
