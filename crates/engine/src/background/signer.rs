//! Signs a checkpoint of each changed log once a second.
//!
//! Every server has a signer. For each log, the one that locks its tree first does the work of this
//! second. If all signers are down, approvals continue, and the next signer catches up.

use std::{collections::HashSet, io::ErrorKind, path::Path, sync::Arc, time::Duration};

use approval_api::{names::Namespace, selector::Selector};
use approval_evidence::{checkpoint::Checkpoint, note::PrivateKey, origin};
use approval_runtime::telemetry::{metrics::METRICS, outage::Outage};
use approval_store::{
    Store, StoreError,
    evidence::{
        growth::Growth,
        trees::{Tree, TreeRoot},
    },
    log::changed::ChangedLogs,
};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::checkpoint_file::{CheckpointFile, CheckpointFileError};

/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of logs that share one transaction.
const MAX_BATCH_SIZE: usize = 128;

/// Servers that share the checkpoint file lock it only briefly. After this time, a lock is a
/// failure, because a restore would go unnoticed.
const MAX_LOCK_WAIT: Duration = Duration::from_secs(5);

/// Why signing failed.
#[derive(Debug)]
pub enum SignerError {
    /// This log does not extend its last checkpoint.
    Diverged(Namespace),
    Store(StoreError),
}

impl From<StoreError> for SignerError {
    fn from(failure: StoreError) -> Self {
        Self::Store(failure)
    }
}

pub struct Signer {
    store: Store,
    key: PrivateKey,
    seen: CheckpointFile,
    changed: Arc<ChangedLogs>,
    /// Whether checkpoints that another key has signed are re-signed. This happens only at startup,
    /// because servers have different keys during a rotation.
    replaces_checkpoints: bool,
}

impl Signer {
    /// A signer for all logs. The file holds the last checkpoints.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened, or is malformed.
    pub fn new(
        store: &Store,
        key: PrivateKey,
        checkpoint_file: &Path,
    ) -> Result<Self, CheckpointFileError> {
        let seen = CheckpointFile::open(checkpoint_file).map_err(CheckpointFileError)?;
        Ok(Self::with_checkpoints(store, key, seen))
    }

    fn with_checkpoints(store: &Store, key: PrivateKey, seen: CheckpointFile) -> Self {
        let changed = store.announcer().changed_logs();
        Self { store: store.for_background(), key, seen, changed, replaces_checkpoints: true }
    }

    /// Signs all logs once, right after a restore. Returns whether that covered every event.
    ///
    /// It leaves the checkpoint file alone. That has nothing about a new history yet, and if the
    /// restore is only a rehearsal, it may belong to servers that are still running.
    ///
    /// # Errors
    ///
    /// If the database fails.
    pub async fn sign_new_history(store: &Store, key: PrivateKey) -> Result<bool, StoreError> {
        let mut signer = Self::with_checkpoints(store, key, CheckpointFile::default());
        let trees = store.trees_of(&Selector::All).await?;
        Ok(signer.sign_logs(&trees, None).await?.is_empty())
    }

    /// The trees of some logs.
    ///
    /// # Errors
    ///
    /// If one does not extend the last checkpoint that this server has seen, or the database fails.
    pub async fn check(&self, logs: &Selector<Namespace>) -> Result<Vec<Tree>, SignerError> {
        let trees = self.store.trees_of(logs).await?;
        let found: HashSet<&Namespace> = trees.iter().map(|tree| &tree.namespace).collect();
        let is_lost = |log: &&Namespace| !found.contains(log) && self.seen.has(log);
        let mut restored = match logs {
            Selector::All => self.seen.namespaces().find(is_lost),
            Selector::Some(logs) => logs.iter().find(is_lost),
        };
        if restored.is_none() {
            let diverged = self.seen.first_diverged(&self.store, &trees).await?;
            restored = diverged.map(|tree| &tree.namespace);
        }

        let Some(namespace) = restored else { return Ok(trees) };
        Err(SignerError::Diverged(namespace.clone()))
    }

    /// Reports a loss if a log has also diverged on the current primary.
    async fn verify_loss(&self, namespace: Namespace) -> Result<(), StoreError> {
        let checkpoint = self.seen.newest(&namespace).unwrap_or_default();
        self.store.verify_checkpoint(&namespace, checkpoint, |tree| self.seen.compare(tree)).await
    }

    /// Signs until it is dropped.
    pub async fn run(&mut self) {
        // After a panic, the logs of the interrupted round are no longer marked.
        self.changed.insert_all();

        let mut rounds = interval(INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_signed = Instant::now();
        let mut last_saved = Instant::now();
        let file_outage = Outage::of("checkpoint_file", "evidence.checkpoint_file".into());
        let unsigned = METRICS.unsigned.with_label_values::<&str>(&[]);

        loop {
            unsigned.set(last_signed.elapsed().as_secs_f64());
            rounds.tick().await;
            let signed = self.round().await.inspect_err(|_| self.changed.insert_all());

            match self.seen.save() {
                Ok(()) => {
                    last_saved = Instant::now();
                    file_outage.record_success();
                }
                Err(why)
                    if why.kind() == ErrorKind::WouldBlock
                        && last_saved.elapsed() < MAX_LOCK_WAIT => {}
                Err(why) => file_outage.record_refusal(why),
            }

            match signed {
                Ok(true) => last_signed = Instant::now(),
                Ok(false) => {}
                Err(SignerError::Diverged(_)) if self.store.has_marker() => {}
                Err(SignerError::Diverged(namespace)) => {
                    if let Err(failure) = self.verify_loss(namespace).await {
                        failure.log("cannot verify a loss of events yet");
                    }
                }
                Err(SignerError::Store(failure)) => {
                    failure.log("cannot sign checkpoints yet");
                }
            }
        }
    }

    /// Signs each log that has new events. Returns whether every event is covered by a signed
    /// checkpoint.
    async fn round(&mut self) -> Result<bool, SignerError> {
        let logs = self.changed.take(&self.store).await?;
        if logs == Selector::Some(Vec::new()) {
            return Ok(true);
        }
        let mut trees = self.check(&logs).await?;
        for tree in &mut trees {
            // Another server may have signed it.
            self.seen.remember_published(tree, self.key.public());
            if self.replaces_checkpoints && !self.has_signed(tree) {
                tree.signed = None;
            }
        }
        let postponed = self.sign_logs(&trees, Some(Instant::now() + INTERVAL)).await?;
        // Keep them marked as changed until a round finds them signed, by this server or another.
        postponed.iter().for_each(|tree| self.changed.insert(&tree.namespace));
        self.replaces_checkpoints &= !postponed.is_empty();
        Ok(postponed.is_empty())
    }

    /// Signs the new events of some logs. Returns those that still have unsigned events.
    async fn sign_logs<'a>(
        &mut self,
        trees: &'a [Tree],
        deadline: Option<Instant>,
    ) -> Result<Vec<&'a Tree>, StoreError> {
        let mut growing: Vec<&Tree> =
            trees.iter().filter(|tree| tree.signed_size() < tree.newest).collect();
        let mut postponed = Vec::new();
        // Every log gets a step before any gets its next, and a long backlog takes several rounds.
        while !growing.is_empty() && deadline.is_none_or(|deadline| Instant::now() < deadline) {
            for batch in std::mem::take(&mut growing).chunks(MAX_BATCH_SIZE) {
                let sizes = self.sign_batch(batch).await?;
                for (&tree, size) in batch.iter().zip(sizes) {
                    match size {
                        Some(size) if size >= tree.newest => {}
                        Some(_) => growing.push(tree),
                        None => postponed.push(tree),
                    }
                }
            }
        }
        postponed.extend(growing);
        Ok(postponed)
    }

    fn has_signed(&self, tree: &Tree) -> bool {
        let key = std::slice::from_ref(self.key.public());
        tree.signed
            .as_ref()
            .is_some_and(|(_, checkpoint)| Checkpoint::verify(checkpoint, key).is_ok())
    }

    /// Stores the next roots of some trees, and signs them once they are durable. Returns the size
    /// that was signed of each, if any.
    async fn sign_batch(&mut self, trees: &[&Tree]) -> Result<Vec<Option<i64>>, StoreError> {
        let known: Vec<_> = trees.iter().map(|&tree| (tree, self.seen.last(tree))).collect();
        let results = self.store.grow_trees(&known).await?;
        let mut sizes = vec![None; trees.len()];
        let mut checkpoints = Vec::new();
        for ((&tree, size), growth) in trees.iter().zip(&mut sizes).zip(results) {
            match growth {
                Growth::Grown(grown) => {
                    *size = Some(grown.size);
                    checkpoints.push((tree, grown, self.sign(tree, grown)?));
                }
                Growth::Skipped => {}
                Growth::Damaged(why) => why.log("cannot sign checkpoints yet"),
            }
        }
        if !checkpoints.is_empty() {
            self.store.publish_checkpoints(&checkpoints).await?;
        }
        for (tree, grown, _) in checkpoints {
            self.seen.remember(tree, grown);
        }
        Ok(sizes)
    }

    fn sign(&self, tree: &Tree, grown: TreeRoot) -> Result<String, StoreError> {
        let origin = origin(self.key.public().name(), tree.namespace.as_str(), tree.epoch);
        let checkpoint = Checkpoint { origin, size: grown.size.cast_unsigned(), root: grown.root };
        let note = self.key.sign(&checkpoint.to_string());
        if Checkpoint::verify(&note, std::slice::from_ref(self.key.public())) != Ok(checkpoint) {
            return Err(StoreError::Internal("a new signature failed verification".to_owned()));
        }
        Ok(note)
    }
}
