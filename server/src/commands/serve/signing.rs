//! Starts signing log checkpoints, if `[evidence]` is configured.

use anyhow::{Context, Error, Result, anyhow, bail};
use approval_api::selector::Selector;
use approval_engine::background::signer::{Signer, SignerError};
use approval_runtime::restart::restart_on_panic;
use approval_store::Store;
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::DATABASE_RETRY_DELAY;
use crate::config::EvidenceConfig;

/// Checks that the database was not restored from a backup, then signs until the result is dropped.
pub(super) async fn start(config: &EvidenceConfig, store: &Store) -> Result<AbortOnDropHandle<()>> {
    let key = config.private_key().map_err(Error::msg)?;
    tracing::info!("signing checkpoints; the public key is {}", key.public());
    let file = config.checkpoint_file();
    let signer = Signer::new(store, key, &file).map_err(|why| anyhow!("{} {why}", file.display()));
    let signer = signer.context("evidence.checkpoint_file")?;

    loop {
        match signer.check(&Selector::All).await {
            Ok(_) => break,
            // The file may belong to another database, so this refuses only this server's start.
            Err(SignerError::Diverged(namespace)) => bail!(
                "the log {namespace} does not extend its last checkpoint in {}: the database was \
                 restored; stop all servers and run `approval-authority migrate --new-history` \
                 with that file as evidence.checkpoint_file; until then, approvals from before \
                 the restore could be used twice",
                file.display()
            ),
            Err(SignerError::Store(failure)) => {
                failure.log("waiting for the database");
                tokio::time::sleep(DATABASE_RETRY_DELAY).await;
            }
        }
    }

    let signer = Mutex::new(signer);
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        restart_on_panic("signing", || async { signer.lock().await.run().await }).await;
    })))
}
