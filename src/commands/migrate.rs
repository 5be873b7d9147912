//! `migrate`: upgrades the database schema, and starts a new history after a restore.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::{Error, Result, anyhow, bail};
use approval_api::{names::Namespace, selector::Selector};
use approval_command::files;
use approval_engine::{background::checkpoint_file, executor::Executor};
use approval_policy::file;
use approval_store::{Store, StoreError, client::pooler::SessionMode, schema::MigrationState};

use super::owner_stops;
use crate::{commands::open_store::open_as_owner, config::Config};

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
    /// Start a new history after you have restored the database with PostgreSQL's own tools, before
    /// any server starts: expire all open approvals and invalidate old cursors. Also finishes an
    /// interrupted `restore`.
    #[arg(long)]
    new_history: bool,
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
    migrate(&config, &arguments).await.map_err(explain_denied)
}

/// Adds the remedy to an error that a missing privilege has caused.
pub(super) fn explain_denied(error: Error) -> Error {
    match error.downcast_ref() {
        Some(StoreError::Denied(_)) => {
            error.context("this command needs the schema owner's login in database.url")
        }
        Some(_) | None => error,
    }
}

async fn migrate(config: &Config, arguments: &MigrateArgs) -> Result<()> {
    let MigrateArgs { status, new_history, stopped, release_budgets, .. } = *arguments;
    let owner = open_as_owner(config).await?;
    let store = &owner.store;
    let applied_now = if status { Vec::new() } else { store.migrate().await? };
    let mut is_compatible = true;
    for migration in store.migrations().await? {
        let state = match migration.state {
            MigrationState::Applied => "applied",
            MigrationState::Missing => "missing",
            MigrationState::Changed => "changed",
            MigrationState::Newer => "newer",
        };
        is_compatible &= matches!(migration.state, MigrationState::Applied | MigrationState::Newer);
        let note = if applied_now.contains(&migration.name) { " (just now)" } else { "" };
        print_line!("{state:8} {}{note}", migration.name);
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
    } else if is_compatible && store.has_unfinished_history().await? {
        print_line!("refused  a restore was interrupted: run `migrate --new-history`");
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

/// A new history takes a session-level lock.
pub(super) async fn refuse_pooler(store: &Store) -> Result<()> {
    if store.session_mode().await? != SessionMode::Dedicated {
        bail!("this command needs a database.url that bypasses the pooler");
    }
    Ok(())
}

/// Makes a restored database safe to use, and prints what was lost.
pub(super) async fn begin_histories(config: &Config, store: &Store, stopped: bool) -> Result<()> {
    refuse_pooler(store).await?;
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
        print_line!("{namespace}: started a new history; open approvals cancelled: {ended}");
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
    print_line!("{}", owner_stops::list(&store.active_stops().await?));
    if stopped {
        print_line!("A namespace that is not listed here is not stopped.");
    } else {
        print_line!(
            "To start with every namespace stopped, run `migrate --new-history --stopped`."
        );
    }
    print_line!(
        "Each budget counts as used up for one window, or until `migrate --release-budgets`."
    );
    Ok(())
}

fn signed_namespaces(config: &Config) -> Result<BTreeSet<Namespace>> {
    let Some(evidence) = &config.evidence else { return Ok(BTreeSet::new()) };
    let file = evidence.checkpoint_file();
    checkpoint_file::namespaces_in(&file).map_err(|why| anyhow!("{} {why}", file.display()))
}

/// The namespaces in the database, those that the policy names, and the default one. The database
/// alone is not enough: a namespace may have had no events at the time of the backup.
async fn known_namespaces(config: &Config, store: &Store) -> Result<BTreeSet<Namespace>> {
    let mut namespaces = BTreeSet::from([Namespace::default_namespace()]);
    namespaces.extend(store.namespaces().await?);
    if let Some(path) = &config.policy.file {
        let policy = files::read(path, |text| file::parse_with(text, &files::named_by(path)))?;
        for binding in policy.bindings() {
            if let Selector::Some(named) = &binding.namespaces {
                namespaces.extend(named.iter().cloned());
            }
        }
    }
    Ok(namespaces)
}
