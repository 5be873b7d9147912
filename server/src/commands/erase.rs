//! `erase`: removes personal data, and keeps the proofs valid.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use approval_api::names::{Namespace, Text, WorkspaceId};
use approval_core::{approval::stop::Stop, error::Error};
use approval_engine::executor::Executor;
use approval_store::{
    Store, StoreError,
    approvals::listing::Selection,
    erase::{
        NotErased,
        namespace::{Contents, Progress},
    },
};
use jiff::Timestamp;
use uuid::Uuid;

use crate::{
    commands::{
        open_store::open_as_owner,
        owner_stops::owner,
        removals::{self, Removal},
    },
    config::Config,
};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
pub(super) struct EraseArgs {
    /// The full id of the approval or budget use, as in `approvalctl list --output csv`, or of a
    /// resumed stop, as in `approvalctl watch --from oldest --output json`.
    #[arg(required_unless_present = "all")]
    id: Option<Uuid>,
    /// The namespace; required with `--all` [default: default]
    #[arg(long, value_parser = |name: &str| Namespace::parse(name))]
    namespace: Option<Namespace>,
    /// Stop the namespace permanently, and erase all of it. Safe to repeat.
    #[arg(long, conflicts_with = "id", requires = "namespace")]
    all: bool,
    /// Do not ask for the namespace's name.
    #[arg(long, conflicts_with = "id")]
    yes: bool,
}

pub(super) async fn run(arguments: EraseArgs, config: &Path) -> Result<()> {
    let EraseArgs { id, namespace, all, yes } = arguments;
    let config = Config::load(config).map_err(|why| anyhow!(why))?;
    let database = open_as_owner(&config).await?;
    let namespace = namespace.unwrap_or_else(Namespace::default_namespace);
    if all {
        erase_all(&config, &database.store, &namespace, yes).await
    } else {
        erase_one(&config, &database.store, &namespace, id.context("pass an id or --all")?).await
    }
}

async fn erase_one(config: &Config, store: &Store, namespace: &Namespace, id: Uuid) -> Result<()> {
    let erased = store.erase(namespace, id).await;
    let removal = Removal::Erasure { namespace: namespace.clone(), id };
    // An earlier command may have ended before it had recorded the erasure.
    if let Ok(Ok(()) | Err(NotErased::Already)) = erased
        && !removals::is_recorded(config, &removal)
    {
        removals::record(config, vec![removal]);
    }

    match erased {
        Ok(Ok(())) => print_line!("erased the names, reasons and context of {id}"),
        Ok(Err(NotErased::Missing)) => {
            bail!(
                "the namespace {namespace} has no approval, budget use or stop {id}; check --namespace"
            )
        }
        Ok(Err(NotErased::InForce)) => {
            bail!("{id} is open, or its denial's cooldown is still active; try again later")
        }
        Ok(Err(NotErased::RecentlyLifted)) => bail!(
            "erasing {id} would let the person who lifted its denial self-approve the operation; \
             try again after the original cooldown"
        ),
        Ok(Err(NotErased::StopInForce)) => {
            bail!("the stop {id} is still in force; try again ten minutes after it is resumed")
        }
        Ok(Err(NotErased::Already)) => bail!("{id} is already erased"),
        Err(failure @ StoreError::Denied(_)) => {
            return Err(anyhow!(failure)
                .context("this command needs the schema owner's login in database.url"));
        }
        Err(failure) => return Err(failure.into()),
    }
    Ok(())
}

async fn erase_all(
    config: &Config,
    store: &Store,
    namespace: &Namespace,
    is_confirmed: bool,
) -> Result<()> {
    // Check the login first, because a restore would carry out whatever is recorded.
    owner(store).await?;

    let contents = store.contents(namespace).await?;
    let Contents { approvals, open_approvals, budget_uses, workspaces, stops, .. } =
        contents.with_context(|| format!("there is no namespace {namespace}"))?;
    print_line!(
        "This stops {namespace} permanently, and erases all names, reasons and contexts in:"
    );
    print_line!("  approvals:   {approvals} ({open_approvals} open)");
    print_line!("  budget uses: {budget_uses}");
    print_line!("  workspaces:  {workspaces}");
    print_line!("  stops:       {stops}");

    if !is_confirmed {
        ask_for_confirmation(namespace)?;
    }

    let removal = Removal::Namespace { namespace: namespace.clone() };
    if !removals::is_recorded(config, &removal) {
        removals::try_record(config, removal)
            .context("nothing was erased: database.removals_file must be writable")?;
    }

    let erased = stop_and_erase(store, namespace).await;
    erased.context("the erasure is incomplete; run this command again")?;
    print_line!("Erased the namespace {namespace}.");
    Ok(())
}

fn ask_for_confirmation(namespace: &Namespace) -> Result<()> {
    eprint!("This cannot be undone. Type the namespace's name to continue: ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(
        answer.trim() == namespace.as_str(),
        "nothing was changed: type the namespace's name, or pass --yes"
    );
    Ok(())
}

/// Stops a namespace permanently, and then erases it. It needs no server, and is safe to repeat.
pub(super) async fn stop_and_erase(store: &Store, namespace: &Namespace) -> Result<()> {
    let stop = stop_permanently(store, namespace).await.with_context(|| {
        format!("the erasure of {namespace} is recorded, but its stop is not confirmed")
    })?;
    erase_stopped(store, &stop)
        .await
        .with_context(|| format!("{namespace} is stopped permanently, but not fully erased"))
}

async fn erase_stopped(store: &Store, stop: &Stop) -> Result<()> {
    let namespace = &stop.namespace;
    let cancelled = close_approvals_and_stops(store, stop).await?;
    print_line!("Stopped {namespace}; open approvals cancelled: {cancelled}");

    let mut last_report = Instant::now();
    let report = |progress: Progress| {
        let (line, is_last) = match progress {
            Progress::Approvals { done, total } => {
                (format!("approvals: {done} of {total}"), done == total)
            }
            Progress::Events { done, total } => {
                (format!("events: {done} of {total}"), done == total)
            }
            Progress::OtherRows { done } => (format!("display names and hashes: {done}"), false),
        };
        if is_last || last_report.elapsed() >= PROGRESS_INTERVAL {
            print_line!("  {line}");
            last_report = Instant::now();
        }
    };
    Ok(store.erase_namespace(namespace, report).await?)
}

async fn stop_permanently(store: &Store, namespace: &Namespace) -> Result<Stop> {
    let stop = Stop {
        id: Stop::PERMANENT_ID,
        namespace: namespace.clone(),
        workspace_id: WorkspaceId::wildcard(),
        requester: None,
        aliases: Vec::new(),
        people: Vec::new(),
        users: Vec::new(),
        reason: Text::parse("the namespace was erased, and cannot be resumed")
            .map_err(anyhow::Error::msg)?,
        stopped_by: owner(store).await?,
        stopped_by_alias: None,
        stop_time: Timestamp::now(),
        is_resumed: false,
        is_merged: false,
    };
    Ok(store.stop(stop).await?)
}

/// Closes everything but the permanent `stop`. Returns the number of approvals that were open.
async fn close_approvals_and_stops(store: &Store, stop: &Stop) -> Result<usize> {
    let namespace = &stop.namespace;
    let executor = Executor::new(store.clone());
    let cancelled =
        executor.cancel_open(namespace, Selection::All, |_| true, &stop.cancel_command()).await?;
    store.mark_stop_swept(stop).await?;
    // Other stops would stay in lists and alerts for ever, without a name or a reason.
    let reason = Text::parse("replaced by a permanent stop").map_err(anyhow::Error::msg)?;
    for other in store.active_stops_in(namespace).await?.iter().filter(|one| !one.is_permanent()) {
        match store.resume(other, &stop.stopped_by, &[], reason.clone()).await {
            Ok(()) | Err(Error::StopNotFound) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(cancelled)
}
