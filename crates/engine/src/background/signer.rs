//! Signs a checkpoint of each changed log once a second.
//!
//! Every server has a signer. For each log, the one that locks its tree first does the work of this
//! second. If all signers are down, approvals continue, and the next signer catches up.

use std::{collections::HashSet, path::Path, sync::Arc, time::Duration};

use approval_api::{names::Namespace, selector::Selector};
use approval_core::evidence::{checkpoint::Checkpoint, note::PrivateKey, origin};
use approval_runtime::telemetry::metrics::METRICS;
use approval_store::{
    Store, StoreError,
    evidence::trees::{Tree, TreeRoot},
    log::changed::ChangedLogs,
};
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::checkpoint_file::{CheckpointFile, CheckpointFileError};

/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);

/// How many logs are signed concurrently. They share the database's commits.
const MAX_CONCURRENCY: usize = 4;

/// Tells the operator what to do about a restored database.
const RESTORE_ADVICE: &str = "stop all servers and run `approval-authority migrate --new-history`; until then, approvals from before the \
     restore could be used twice";

/// Why signing failed.
#[derive(Debug)]
pub enum SignerError {
    /// The database was restored from a backup. The string says what to do.
    Restored(String),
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
        let changed = store.announcer().changed_logs();
        Ok(Self { store: store.for_background(), key, seen, changed, replaces_checkpoints: true })
    }

    /// The trees of some logs. If one does not extend the last checkpoint that this server has
    /// seen, the store refuses to write from now on.
    pub async fn check(&self, logs: &Selector<Namespace>) -> Result<Vec<Tree>, SignerError> {
        let trees = self.store.trees_of(logs).await?;
        let found: HashSet<&Namespace> = trees.iter().map(|tree| &tree.namespace).collect();
        let is_lost = |log: &&Namespace| !found.contains(log) && self.seen.has(log);
        let mut restored = match logs {
            Selector::All => self.seen.namespaces().find(is_lost),
            Selector::Some(logs) => logs.iter().find(is_lost),
        };
        for tree in &trees {
            if restored.is_none() && !self.seen.is_extended(&self.store, tree).await? {
                restored = Some(&tree.namespace);
            }
        }
        let Some(namespace) = restored else { return Ok(trees) };
        let why = format!(
            "the log {namespace} does not extend its last checkpoint: the database was restored; {RESTORE_ADVICE}"
        );
        self.store.halt(why.clone());
        Err(SignerError::Restored(why))
    }

    /// Signs until it is dropped, or until the database is found to be restored.
    pub async fn run(mut self) {
        let mut rounds = interval(INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_signed = Instant::now();
        let unsigned = METRICS.unsigned.with_label_values::<&str>(&[]);
        loop {
            unsigned.set(last_signed.elapsed().as_secs_f64());
            rounds.tick().await;
            match self.round().await {
                Ok(true) => last_signed = Instant::now(),
                Ok(false) => {}
                Err(SignerError::Restored(why)) => return tracing::error!("{why}"),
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
        let mut trees = self.check(&logs).await.inspect_err(|_| self.changed.insert_all())?;
        // Another server may have signed them.
        let is_new = self.remember(&trees);
        trees.retain(|tree| self.replaces_checkpoints || tree.signed_size() < tree.newest);
        // Keep them marked as changed until a round finds them signed, by this server or another.
        trees.iter().for_each(|tree| self.changed.insert(&tree.namespace));
        let signing =
            stream::iter(trees).map(|tree| self.sign_all(tree)).buffer_unordered(MAX_CONCURRENCY);
        let mut trees = Vec::new();
        let mut failure = None;
        for signed in signing.collect::<Vec<_>>().await {
            match signed {
                Ok(tree) => trees.push(tree),
                // One damaged log does not stop the others.
                Err(why) => failure = Some(why),
            }
        }
        if (self.remember(&trees) || is_new)
            && let Err(why) = self.seen.save()
        {
            tracing::error!(%why, "cannot write evidence.checkpoint_file");
        }
        if let Some(failure) = failure {
            return Err(failure.into());
        }
        let is_complete = trees.iter().all(|tree| tree.signed_size() >= tree.newest);
        self.replaces_checkpoints &= !is_complete;
        Ok(is_complete)
    }

    /// Remembers the signed checkpoints of some trees. Returns whether one is new.
    fn remember(&mut self, trees: &[Tree]) -> bool {
        let new = trees.iter().filter(|tree| self.seen.remember(tree, self.key.public()));
        new.count() > 0
    }

    /// Signs a log up to its newest event, in steps if there are many. Returns the tree with its
    /// last signed checkpoint.
    async fn sign_all(&self, mut tree: Tree) -> Result<Tree, StoreError> {
        if self.replaces_checkpoints && !self.has_signed(&tree) {
            tree.signed = None;
        }
        let mut last = self.seen.last(&tree);
        while tree.signed_size() < tree.newest {
            match self.sign(&tree, last).await? {
                Some((grown, note)) if grown.size > tree.signed_size() => {
                    (last, tree.signed) = (Some(grown), Some((grown.size, note)));
                }
                // Another server is signing it, or already has.
                Some(_) | None => break,
            }
        }
        Ok(tree)
    }

    fn has_signed(&self, tree: &Tree) -> bool {
        let key = std::slice::from_ref(self.key.public());
        tree.signed
            .as_ref()
            .is_some_and(|(_, checkpoint)| Checkpoint::verify(checkpoint, key).is_ok())
    }

    /// Stores the next size and root, and signs them once they are durable.
    async fn sign(
        &self,
        tree: &Tree,
        last: Option<TreeRoot>,
    ) -> Result<Option<(TreeRoot, String)>, StoreError> {
        let Some(grown) = self.store.grow_tree(tree, last).await? else {
            return Ok(None);
        };
        let origin = origin(self.key.public().name(), tree.namespace.as_str(), tree.epoch);
        let checkpoint = Checkpoint { origin, size: grown.size.cast_unsigned(), root: grown.root };
        let note = self.key.sign(&checkpoint.to_string());
        if Checkpoint::verify(&note, std::slice::from_ref(self.key.public())) != Ok(checkpoint) {
            return Err(StoreError::Internal("a new signature failed verification".to_owned()));
        }
        self.store.publish_checkpoint(tree, grown.size, &note).await?;
        Ok(Some((grown, note)))
    }
}
