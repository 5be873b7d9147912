//! `migrate`: upgrades the database schema, and starts a new history after a restore.

use std::{
    collections::BTreeSet,
    fs::File,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail};
use approval_api::names::Namespace;
use approval_core::policy::{Selector, file};

use super::{files, owner_stops};
use crate::{
    background::checkpoint_file,
    commands::{
        open_store::{OwnerStore, open_as_owner},
        postgres::PrivateDatabase,
    },
    config::Config,
    executor::Executor,
    store::{Store, StoreError, client::pooler::SessionMode, schema::MigrationState},
};

/// Arguments of `migrate`.
#[derive(clap::Args)]
pub(super) struct MigrateArgs {
    /// The configuration file.
    #[arg(long, default_value = "approval-authority.toml")]
    config: PathBuf,
    /// List the migrations and change nothing. Exit code 1 if this version cannot use the
    /// database.
    #[arg(long, conflicts_with_all = ["new_history", "stopped", "release_budgets"])]
    status: bool,
    /// Start a new history after a restore, before any server starts: expire all open approvals and
    /// invalidate old cursors.
    #[arg(long)]
    new_history: bool,
    /// First load this dump from `pg_dump -Fc` into the private PostgreSQL, which must be empty.
    #[arg(long, value_name = "FILE", requires = "new_history", conflicts_with = "status")]
    restore: Option<PathBuf>,
    /// Start the new history with every namespace stopped, so that approvers can first recreate the
    /// stops that are missing from the backup.
    #[arg(long, requires = "new_history")]
    stopped: bool,
    /// Re-enable budgets. After a restore, each budget counts as used up for one window.
    #[arg(long)]
    release_budgets: bool,
}

pub(super) async fn run(arguments: MigrateArgs) -> Result<()> {
    let config = Config::load(&arguments.config).map_err(|why| anyhow!(why))?;
    let done = migrate(&config, &arguments).await;
    done.map_err(|error| match error.downcast_ref() {
        Some(StoreError::Denied(_)) => {
            error.context("this command needs the schema owner's login in database.url")
        }
        Some(_) | None => error,
    })
}

async fn migrate(config: &Config, arguments: &MigrateArgs) -> Result<()> {
    let MigrateArgs { status, new_history, stopped, release_budgets, .. } = *arguments;
    let owner = match &arguments.restore {
        Some(dump) => restore(config, dump).await?,
        None => open_as_owner(config).await?,
    };
    let store = &owner.store;
    if !status {
        for name in store.migrate().await? {
            print_line!("applied {name}");
        }
    }
    let mut is_compatible = true;
    for migration in store.migrations().await? {
        let state = match migration.state {
            MigrationState::Applied => "applied",
            MigrationState::Missing => "missing",
            MigrationState::Changed => "changed",
            MigrationState::Newer => "newer",
        };
        is_compatible &= matches!(migration.state, MigrationState::Applied | MigrationState::Newer);
        print_line!("{state:8} {}", migration.name);
    }
    if let Some(newer) = store.needs_newer_server().await? {
        let why = format!("the schema needs a server of version {newer} or newer");
        if !status {
            bail!("{why}; nothing was changed");
        }
        print_line!("refused  {why}");
        is_compatible = false;
    }
    if new_history {
        begin_histories(config, store, stopped).await?;
        config.database.data_dir.as_deref().map(PrivateDatabase::finish_restore).transpose()?;
        if !release_budgets {
            print_line!(
                "Each budget counts as used up for one window. To re-enable budgets sooner, run \
                 `migrate --release-budgets`."
            );
        }
    } else if is_compatible && store.has_unfinished_history().await? {
        print_line!("refused  `migrate --new-history` was interrupted: run it again");
        is_compatible = false;
    }
    if release_budgets {
        store.release_budgets().await?;
        print_line!(
            "Budgets allow operations again. Usage that was lost in a restore is not counted."
        );
    }
    if status && !is_compatible {
        bail!("this release cannot use the database in its current state");
    }
    Ok(())
}

async fn restore(config: &Config, dump: &Path) -> Result<OwnerStore> {
    let dir = config.database.data_dir.as_ref();
    let dir =
        dir.context("--restore needs database.data_dir; for other databases, use pg_restore")?;
    let file = File::open(dump).with_context(|| format!("cannot read {}", dump.display()))?;
    let database = PrivateDatabase::start(dir).await?.context("stop the server first")?;
    database.restore(file).await?;
    print_line!("restored {}", dump.display());
    OwnerStore::new(config, Some(database))
}

async fn begin_histories(config: &Config, store: &Store, stopped: bool) -> Result<()> {
    // The command takes a session-level lock.
    if store.session_mode().await? != SessionMode::Dedicated {
        bail!("this command needs a database.url that bypasses the pooler");
    }
    let signed = signed_namespaces(config)?;
    let mut to_stop = BTreeSet::new();
    if stopped {
        to_stop = &known_namespaces(config, store).await? | &signed;
    }
    let begun = store.begin_new_history().await?;
    // A server refuses to start if a log that it has signed is missing, and the backup may be
    // older than the namespace.
    begun.store.create_logs(&signed).await?;
    let executor = Executor::new(begun.store.clone());
    for namespace in store.namespaces().await? {
        let ended = executor.begin_history(&namespace).await?;
        print_line!("{namespace}: started a new history; open approvals expired: {ended}");
    }
    // Do this while servers still refuse to start, so that no call runs before the stops are
    // active.
    for namespace in to_stop {
        owner_stops::stop_after_restore(&begun.store, namespace).await?;
    }
    begun.store.end_restored_logins().await?;
    begun.end().await?;
    print_line!("Stops and denials made since the backup are lost. Approvers must repeat them.");
    print_line!("Series runs since the backup are lost. Requests warn of this until the next run.");
    if !store.passkeys(None).await?.is_empty() {
        print_line!(
            "Passkeys that were removed since the backup work again: check `passkeys list`. Open invitations were cancelled."
        );
    }
    print_line!("{}", owner_stops::list(&store.stops_in_force().await?));
    if stopped {
        print_line!("A namespace that is not listed here is not stopped.");
    } else {
        print_line!("To start with every namespace stopped, run this again with --stopped.");
    }
    Ok(())
}

fn signed_namespaces(config: &Config) -> Result<BTreeSet<Namespace>> {
    let Some(evidence) = &config.evidence else { return Ok(BTreeSet::new()) };
    let file = evidence.heads_file();
    checkpoint_file::namespaces_in(&file).map_err(|why| anyhow!("{} {why}", file.display()))
}

/// The namespaces in the database, those that the policy names, and the default one. The database
/// alone is not enough: a namespace may have had no events at the time of the backup.
async fn known_namespaces(config: &Config, store: &Store) -> Result<BTreeSet<Namespace>> {
    let mut namespaces = BTreeSet::from([Namespace::default_namespace()]);
    namespaces.extend(store.namespaces().await?);
    if let Some(path) = &config.policy.file {
        for binding in files::read(path, file::parse)?.bindings() {
            if let Selector::Some(named) = &binding.namespaces {
                namespaces.extend(named.iter().cloned());
            }
        }
    }
    Ok(namespaces)
}
