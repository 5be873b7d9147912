//! `restore`: loads a backup into an empty database, and starts a new history.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use approval_engine::background::signer::Signer;
use approval_store::{
    Store,
    postgres::{IfMissing, PrivateDatabase},
};

use super::{
    archive::Archive,
    directory_of,
    dump::Programs,
    existing_files::{check_evidence_key, create_missing},
};
use crate::{
    commands::{
        migrate::explain_denied,
        new_history::{begin_histories, refuse_pooler},
        open_store::OwnerStore,
    },
    config::{self, Config},
};

/// The command that finishes an interrupted restore.
const LAST_STEP: &str = "migrate --new-history";

/// Arguments of `restore`.
#[derive(clap::Args)]
pub(in crate::commands) struct RestoreArgs {
    /// An archive from `backup`.
    file: PathBuf,
    /// Sign with this directory's evidence key, although the backup's log was signed with another.
    #[arg(long)]
    change_evidence_key: bool,
}

pub(in crate::commands) async fn run(arguments: RestoreArgs, config_file: &Path) -> Result<()> {
    restore(&arguments, config_file).await.map_err(explain_denied)
}

async fn restore(arguments: &RestoreArgs, config_file: &Path) -> Result<()> {
    let RestoreArgs { file, change_evidence_key } = arguments;
    let archive = Archive::read(file, &config::temp_dir())
        .with_context(|| format!("cannot read {} as an archive from `backup`", file.display()))?;
    let dir = directory_of(config_file)?;
    let existing = Config::load(config_file).ok();
    if !change_evidence_key {
        check_evidence_key(&archive, existing.as_ref(), &dir)?;
    }

    // If the configuration is there already, a refused restore creates no files.
    let (config, owner) = if let Some(config) = existing {
        let owner = open_empty(&config).await?;
        create_missing(&archive, &dir)?;
        (config, owner)
    } else {
        create_missing(&archive, &dir)?;
        let config = Config::load(config_file).map_err(|why| anyhow!(why))?;
        let owner = open_empty(&config).await?;
        (config, owner)
    };

    Programs::find(&config.database)?.load(archive.dump()?).context("cannot load the database")?;
    print_line!("Loaded the database from {}.", file.display());
    if let Some(tokens) = &config.auth.tokens {
        print_line!(
            "If {} came from the backup, tokens that you have since deleted by hand are valid \
             again. Delete them before you start the server.",
            tokens.file.display()
        );
    }

    let finish = async {
        owner.migrate().await?;
        if let Some(newer) = owner.store.needs_newer_server().await? {
            bail!("the backup needs version {newer} or newer");
        }
        begin_histories(&config, &owner.store, Some(archive.time)).await
    };
    finish.await.with_context(|| {
        format!("the restore is unfinished; fix this error and run `{LAST_STEP}`")
    })?;
    if let Err(error) = sign(&config, &owner.store).await {
        eprintln!("warning: `audit` and `receipt` work only after a server has started: {error:#}");
    }
    Ok(())
}

/// Signs the new history as the first server would, so that a backup can be checked without one.
async fn sign(config: &Config, store: &Store) -> Result<()> {
    if let Some(evidence) = &config.evidence {
        let is_signed = Signer::sign_new_history(store, evidence.private_key()?).await?;
        ensure!(is_signed, "a log could not be signed");
    }
    Ok(())
}

/// Opens the database, and refuses one that a dump cannot be loaded into.
async fn open_empty(config: &Config) -> Result<OwnerStore> {
    let data_dir = config.database.data_dir.as_deref();
    let database = match data_dir {
        Some(dir) => {
            // A PostgreSQL whose directory was renamed still writes its control file to the old
            // path, which would destroy the restored database.
            if PrivateDatabase::is_served(dir) {
                bail!("stop the server first");
            }
            // From now on, `serve` creates no database here, even if this command fails.
            PrivateDatabase::mark_used(dir);
            let database = PrivateDatabase::start(dir, IfMissing::Create).await?;
            Some(database.context("stop the server first")?)
        }
        None => None,
    };

    let owner = OwnerStore::new(config, database)?;
    if !owner.store.is_empty().await? {
        let remedy = match data_dir {
            Some(dir) => format!("rename {} first", dir.display()),
            None => "create a new one".to_owned(),
        };
        // A database with other tables has no marker to read.
        if owner.store.has_unfinished_history().await.unwrap_or(false) {
            bail!(
                "the database is not empty, because a restore is unfinished; run `{LAST_STEP}` \
                 to finish that one, or {remedy}"
            );
        }
        bail!("the database is not empty; {remedy}");
    }

    refuse_pooler(&owner.store).await?;
    Ok(owner)
}
