//! Stops and resumes by the schema's owner, directly in the database. They need no server.

use std::path::Path;

use anyhow::{Error, Result, anyhow, bail};
use approval_api::{
    escape::{Visible, quoted},
    names::{Namespace, Principal, Text, WorkspaceId},
};
use approval_core::approval::stop::{OWNER_AUTHENTICATOR, Stop};
use approval_display as display;
use approval_display::short_id;
use approval_store::{Store, schema::role::LogPrivileges};
use jiff::Timestamp;
use uuid::Uuid;

use crate::{commands::open_store::open_as_owner, config::Config, proto::convert};

/// Arguments of `force-resume`.
#[derive(clap::Args)]
pub(super) struct ForceResume {
    /// The stop's id, or the short id that `stops` prints.
    stop: String,
    /// The reason, for the event log.
    #[arg(long, short, value_name = "TEXT", value_parser = reason)]
    reason: Text,
}

fn reason(text: &str) -> Result<Text, String> {
    let reason = Text::parse(text).map_err(|error| error.to_string())?;
    if reason.is_blank() { Err("must not be blank".to_owned()) } else { Ok(reason) }
}

/// Resumes a stop, regardless of its target.
pub(super) async fn force_resume(arguments: ForceResume, config: &Path) -> Result<()> {
    let ForceResume { stop: wanted, reason } = arguments;
    let database = open_as_owner(&Config::load(config).map_err(|why| anyhow!(why))?).await?;
    let store = &database.store;
    let owner = owner(store).await?;
    let stops = store.active_stops().await?;
    let mut matching = stops.iter().filter(|stop| {
        let id = stop.id.to_string();
        wanted == id || wanted == short_id(&id)
    });
    let (Some(stop), None) = (matching.next(), matching.next()) else {
        bail!("{} is not the id of exactly one stop\n{}", quoted(&wanted), list(&stops));
    };
    store.resume(stop, &owner, &[], reason).await?;
    print_line!("resumed: {}", describe(stop));
    print_line!("{}", list(&store.active_stops().await?));
    Ok(())
}

/// Stops everything in a namespace after a restore. A second call adds no second stop.
pub(super) async fn stop_after_restore(store: &Store, namespace: Namespace) -> Result<()> {
    let stop = Stop {
        id: Uuid::new_v4(),
        namespace,
        workspace_id: WorkspaceId::wildcard(),
        requester: None,
        users: Vec::new(),
        reason: Text::parse("the database was restored from a backup").map_err(Error::msg)?,
        stopped_by: owner(store).await?,
        stop_time: Timestamp::now(),
        is_resumed: false,
    };
    store.stop(stop, &[]).await?;
    Ok(())
}

/// Formats the active stops, one per line, below a heading.
pub(super) fn list(stops: &[Stop]) -> String {
    if stops.is_empty() {
        return "No stops are active.".to_owned();
    }
    let lines = stops.iter().map(|stop| format!("\n  {}  {}", stop.id, describe(stop)));
    format!("Active stops:{}", lines.collect::<String>())
}

fn describe(stop: &Stop) -> String {
    let stop = convert::stop(stop);
    let what = display::stopped(&stop.workspace_id, &stop.requester);
    let by = quoted(&stop.stopped_by);
    let reason = Visible(&stop.reason);
    format!("{}: {what}, stopped by {by}: {reason}", stop.namespace)
}

/// The principal under which the log records the owner. The database would let the service's login
/// change stops too, so only this check keeps these commands from working with a server's
/// configuration.
async fn owner(store: &Store) -> Result<Principal> {
    match store.privileges().await? {
        LogPrivileges::Rewrite(login) => {
            Principal::new(OWNER_AUTHENTICATOR, &login).map_err(Error::msg)
        }
        LogPrivileges::Append | LogPrivileges::Insufficient(_) => {
            bail!("this command needs the schema owner's login in database.url")
        }
    }
}
