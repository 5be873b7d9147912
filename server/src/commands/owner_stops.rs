//! Stops and resumes by the schema's owner, directly in the database. They need no server.

use std::{collections::BTreeSet, path::Path};

use anyhow::{Error, Result, anyhow, bail};
use approval_api::{
    escape::{Visible, quoted},
    names::{Namespace, Principal, Text},
};
use approval_core::approval::stop::{OWNER_AUTHENTICATOR, Stop};
use approval_display as display;
use approval_display::short_id;
use approval_service::proto::{convert, fields::parse_free_text};
use approval_store::{Store, schema::role::LogPrivileges, stops::restore::Resumed};

use crate::{commands::open_store::open_as_owner, config::Config};

/// If a restore has more stops than this, lists only count them.
const MAX_LISTED_RESTORE_STOPS: usize = 10;

/// Callers read this, and so does an approver who tries to resume.
const RESTORE_REASON: &str = "the database was restored or failed over; only the operator can \
    resume, with `approval-authority force-resume --restore`";

/// Arguments of `force-resume`.
#[derive(clap::Args)]
pub(super) struct ForceResume {
    /// The stop's id, or the short id that `stops` prints.
    #[arg(required_unless_present = "restore")]
    stop: Option<String>,
    /// Resume all stops that a restore created. Other stops stay active.
    #[arg(long, conflicts_with = "stop")]
    restore: bool,
    /// The reason, for the event log.
    #[arg(long, short, value_name = "TEXT", value_parser = reason)]
    reason: Text,
}

fn reason(text: &str) -> Result<Text, String> {
    let reason = parse_free_text(text).map_err(|error| error.to_string())?;
    if reason.is_blank() { Err("must not be blank".to_owned()) } else { Ok(reason) }
}

/// Resumes a stop regardless of its target, or all stops of a restore.
pub(super) async fn force_resume(arguments: ForceResume, config: &Path) -> Result<()> {
    let ForceResume { stop: wanted, restore, reason } = arguments;
    let database = open_as_owner(&Config::load(config).map_err(|why| anyhow!(why))?).await?;
    let store = &database.store;
    let owner = owner(store).await?;

    let mut stops = store.active_stops().await?;
    if restore {
        stops.retain(Stop::is_from_restore);
        let Resumed { count, locked } = store.resume_namespaces(&stops, &owner, &reason).await?;
        print_line!("resumed the restore's stops: {count}");
        if !locked.is_empty() {
            let names: Vec<&str> = locked.iter().map(Namespace::as_str).collect();
            bail!(
                "still stopped, because another transaction has locked the event log: {}; end \
                 that transaction, and run this command again",
                names.join(", ")
            );
        }
    } else {
        let stop = find(&stops, &wanted.unwrap_or_default())?;
        store.resume(stop, &owner, &[], reason).await?;
        print_line!("resumed: {}", describe(stop));
    }

    print_line!("{}", list(&store.active_stops().await?));
    Ok(())
}

fn find<'a>(stops: &'a [Stop], wanted: &str) -> Result<&'a Stop> {
    let mut matching = stops.iter().filter(|stop| {
        let id = stop.id.to_string();
        wanted == id || wanted == short_id(&id)
    });
    let (Some(stop), None) = (matching.next(), matching.next()) else {
        bail!("{} is not the id of exactly one stop\n{}", quoted(wanted), list(stops));
    };
    Ok(stop)
}

/// Stops everything in some namespaces after a restore. It skips those that an earlier restore or
/// an erasure has stopped, but no others.
pub(super) async fn stop_after_restore(
    store: &Store,
    mut namespaces: BTreeSet<Namespace>,
) -> Result<()> {
    let active = store.active_stops().await?;
    for stop in active.iter().filter(|stop| stop.is_from_restore() || stop.is_permanent()) {
        namespaces.remove(&stop.namespace);
    }
    let reason = Text::parse(RESTORE_REASON).map_err(Error::msg)?;
    let owner = owner(store).await?;
    Ok(store.stop_namespaces(&Vec::from_iter(namespaces), &owner, &reason).await?)
}

/// Formats the active stops, one per line, below a heading.
pub(super) fn list(stops: &[Stop]) -> String {
    if stops.is_empty() {
        return "No stops are active.".to_owned();
    }
    let mut lines = vec!["Active stops:".to_owned()];
    let restored = stops.iter().filter(|stop| stop.is_from_restore()).count();
    let lists_all = restored <= MAX_LISTED_RESTORE_STOPS;
    if !lists_all {
        lines.push(format!("  {restored} namespaces: everything, stopped by a restore"));
    }
    let erased = stops.iter().filter(|stop| stop.is_permanent()).count();
    if erased > 0 {
        lines.push(format!("  erased namespaces, which cannot be resumed: {erased}"));
    }
    let resumable = stops.iter().filter(|stop| !stop.is_permanent());
    let listed = resumable.filter(|stop| lists_all || !stop.is_from_restore());
    lines.extend(listed.map(|stop| format!("  {}  {}", stop.id, describe(stop))));
    lines.join("\n")
}

fn describe(stop: &Stop) -> String {
    let stop = convert::stop(stop);
    let what = display::StopScope { namespace: None, ..display::StopScope::of(&stop) };
    let by = display::ActorName::of_stop(&stop).name_and_principal();
    let reason = Visible(&stop.reason);
    format!("{}: {what}, stopped by {by}: {reason}", stop.namespace)
}

/// The principal under which the log records the owner. The database would let the service's login
/// change stops too, so only this check keeps these commands from working with a server's
/// configuration.
pub(super) async fn owner(store: &Store) -> Result<Principal> {
    match store.privileges().await? {
        LogPrivileges::Rewrite(login) => {
            Principal::new(OWNER_AUTHENTICATOR, &login).map_err(Error::msg)
        }
        LogPrivileges::Append | LogPrivileges::Insufficient(_) => {
            bail!("this command needs the schema owner's login in database.url")
        }
    }
}
