//! `notify`: sends a test message to an endpoint, or replays events.

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use approval_api::{escape::quoted, names::Namespace, selector::Selector};
use approval_notify::{
    COVERAGE_ENDPOINT, EndpointGroup,
    config::{EndpointKind, NotifyConfig},
};
use approval_store::{Store, endpoints::AbandonedBacklog, log::Position};

use crate::{commands::open_store::open_store, config::Config};

pub(super) async fn test(config: &Path, name: &str, to: Option<&str>) -> Result<()> {
    let config = Config::load(config).map_err(|why| anyhow!(why))?;
    let endpoint = endpoint(&config, name)?;
    match (endpoint.direct_messages, to) {
        (true, None) => bail!("{name} sends direct messages; pass --to with your address in Slack"),
        (false, Some(_)) => bail!("--to is for direct messages, which {name} does not send"),
        (true, Some(_)) | (false, None) => {}
    }

    let receivers = EndpointGroup::read(endpoint)?.endpoints;
    if receivers.is_empty() {
        bail!("{name} notifies nobody, because its topics_file has no topics");
    }
    for one in receivers {
        let sent = one.test(to).await;
        sent.map_err(|failure| anyhow!("{} did not accept the message: {failure}", one.name))?;
    }
    if endpoint.kind == EndpointKind::Teams {
        // A workflow responds before it posts, and can still fail.
        print_line!(
            "{name} accepted a test message; look for it in the channel, or else in the \
             workflow's run history"
        );
    } else if endpoint.kind == EndpointKind::SlackApp {
        print_line!("sent a test message to {name}, and updated it");
    } else {
        print_line!("sent a test message to {name}");
    }
    Ok(())
}

/// Replays the events from a revision onwards, or retries the next event immediately.
pub(super) async fn replay(
    config: &Path,
    name: &str,
    namespace: Option<Namespace>,
    from: Option<i64>,
) -> Result<()> {
    let config = Config::load(config).map_err(|why| anyhow!(why))?;
    let endpoint = endpoint(&config, name)?;

    // A plain retry applies to all of the endpoint's namespaces.
    let uses_namespace = namespace.is_some() || from.is_some();
    let namespace = &namespace.unwrap_or_else(Namespace::default_namespace);
    if uses_namespace
        && let Selector::Some(followed) = &endpoint.namespaces
        && !followed.contains(namespace)
    {
        let followed: Vec<&str> = followed.iter().map(Namespace::as_str).collect();
        bail!(
            "{name} does not follow the namespace {namespace}; pass --namespace with one of: {}",
            followed.join(", ")
        );
    }

    let names = match endpoint.topics_file {
        Some(_) => EndpointGroup::read(endpoint)?.names(),
        None => vec![name.to_owned()],
    };
    let store = open_store(&config)?;
    let cursor = match from {
        Some(revision) => Some(before(&store, namespace, revision).await?),
        None => None,
    };

    // The delivering server loses its lease, and rereads the cursors when it acquires a new one.
    let deliveries = store.deliveries();
    let mut skipped = 0;
    for name in &names {
        let lease = deliveries
            .take_endpoint(name, true)
            .await?
            .context("cannot acquire the endpoint's lease")?;
        if let Some(Cursor { position, floor }) = cursor {
            if let Some(delivered) = deliveries.delivered_revision(name, namespace).await? {
                skipped = skipped.max(position.revision - delivered.max(floor));
            }
            if !deliveries.move_cursors(&lease, &[(namespace.clone(), position)]).await? {
                bail!("another replay of this endpoint is in progress; nothing was changed");
            }
        }
        deliveries.clear_retries(&lease).await?;
        deliveries.extend_lease(&lease, std::time::Duration::ZERO).await?;
    }

    match from {
        Some(revision) => print_line!(
            "{name} will receive the events of {namespace}, starting at revision {revision}"
        ),
        None => print_line!("retrying the next event for {name} now"),
    }
    if skipped > 0 {
        print_line!("undelivered events skipped: {skipped}");
    }
    Ok(())
}

/// Logs the undelivered events of endpoints that were renamed or removed. Cursors belong to names,
/// so a new name gets only new events.
pub(super) async fn warn_of_abandoned_backlogs(config: &Config, store: &Store) {
    let names = config.notify.iter().map(|endpoint| &endpoint.name[..]);
    let configured: Vec<&str> = names.chain([COVERAGE_ENDPOINT]).collect();
    let (backlogs, total) = match store.deliveries().abandoned_backlogs(&configured).await {
        Ok(found) => found,
        Err(failure) => return failure.log("cannot look for endpoints that were renamed"),
    };
    for AbandonedBacklog { endpoint, namespace, first_revision } in &backlogs {
        tracing::warn!(
            "the endpoint {} has undelivered events, but is no longer configured; if you have just \
             renamed it, run `approval-authority notify replay NEW_NAME --namespace {namespace} \
             --from {first_revision}`",
            quoted(endpoint)
        );
    }
    if total > backlogs.len() {
        tracing::warn!(
            "{} more such backlogs are in the table approval_authority.endpoint_cursors",
            total - backlogs.len()
        );
    }
}

/// Where a replay begins.
#[derive(Clone, Copy)]
struct Cursor {
    position: Position,
    /// The last revision that retention has deleted.
    floor: i64,
}

/// The cursor before a revision.
async fn before(store: &Store, namespace: &Namespace, revision: i64) -> Result<Cursor> {
    let before = revision.saturating_sub(1);
    let mut tag = None;
    let log = store.validate_position(namespace, before, |log, tag_there| {
        tag = if before == log.floor { Some(log.floor_tag) } else { tag_there };
        Ok(())
    });
    let log = log.await?;
    match tag {
        Some(tag) => Ok(Cursor { position: Position { revision: before, tag }, floor: log.floor }),
        None => {
            bail!("--from must be between {} and {} in {namespace}", log.floor + 1, log.head + 1)
        }
    }
}

fn endpoint<'a>(config: &'a Config, name: &str) -> Result<&'a NotifyConfig> {
    let named = config.notify.iter().find(|endpoint| endpoint.name == name);
    named.with_context(|| {
        let names: Vec<&str> = config.notify.iter().map(|endpoint| &endpoint.name[..]).collect();
        format!("no endpoint is named {name:?}; the configuration has: {}", names.join(", "))
    })
}
