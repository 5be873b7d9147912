//! `migrate`: upgrades the database schema, and makes a restored or moved database usable.

use std::path::Path;

use anyhow::{Error, Result, anyhow, bail};
use approval_engine::executor::Executor;
use approval_store::{Store, StoreError, log::history::HistoryChange, schema::MigrationState};

use super::{
    new_history::{begin_histories, refuse_pooler},
    open_store::open_as_owner,
};
use crate::config::Config;

/// Arguments of `migrate`.
#[derive(clap::Args)]
pub(super) struct MigrateArgs {
    /// List the migrations and change nothing. Exit code 1 if this version cannot use the
    /// database.
    #[arg(long, conflicts_with_all = ["new_history", "moved", "release_budgets"])]
    status: bool,
    /// Start a new history after you have restored the database with PostgreSQL's own tools, before
    /// any server starts: cancel all open approvals, invalidate old cursors, and stop every
    /// namespace until `force-resume --restore`. Also finishes an interrupted `restore`.
    #[arg(long)]
    new_history: bool,
    /// Accept a database that has moved without losing anything, such as by logical replication,
    /// before any server starts: cancel the open approvals, and keep everything else. After a
    /// restore, use --new-history instead.
    #[arg(long, conflicts_with = "new_history")]
    moved: bool,
    /// Re-enable budgets. After a restore, each budget counts as used up for one window.
    #[arg(long)]
    release_budgets: bool,
}

pub(super) async fn run(arguments: MigrateArgs, config: &Path) -> Result<()> {
    let config = Config::load(config).map_err(|why| anyhow!(why))?;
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
    let MigrateArgs { status, new_history, moved, release_budgets } = *arguments;
    let owner = open_as_owner(config).await?;
    let store = &owner.store;
    let applied_now = if status { Vec::new() } else { owner.migrate().await? };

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
        begin_histories(config, store, None).await?;
    } else if moved {
        accept_move(store).await?;
    } else if is_compatible && store.has_unfinished_history().await? {
        print_line!("refused  a restore was interrupted: run `migrate --new-history`");
        is_compatible = false;
    } else if is_compatible && store.history_change().await? == Some(HistoryChange::Restore) {
        print_line!("refused  {}", StoreError::Restored);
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

async fn accept_move(store: &Store) -> Result<()> {
    refuse_pooler(store).await?;
    let moved = store.begin_move().await?;
    if store.history_change().await?.is_none() {
        print_line!("The database has not moved since it was last used, so nothing was changed.");
        return Ok(());
    }

    Executor::adopt_move(moved).await?;
    print_line!("Accepted the move, and cancelled the open approvals. Start the servers.");
    Ok(())
}
