//! `notify`: sends a test message to an endpoint, or replays events.

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use approval_api::names::Namespace;
use approval_notify::{
    EndpointGroup,
    config::{EndpointKind, NotifyConfig},
};
use approval_store::{Store, log::Position};

use crate::{commands::open_store::open_store, config::Config};

pub(super) async fn test(config: &Path, name: &str) -> Result<()> {
    let config = Config::load(config).map_err(|why| anyhow!(why))?;
    let endpoint = endpoint(&config, name)?;
    let receivers = EndpointGroup::read(endpoint)?.endpoints;
    if receivers.is_empty() {
        bail!("{name} notifies nobody, because its topics_file has no topics");
    }
    for one in receivers {
        let sent = one.test().await;
        sent.map_err(|failure| anyhow!("{} did not accept the message: {failure}", one.name))?;
    }
    if endpoint.kind == EndpointKind::Teams {
        // A workflow responds before it posts, and can still fail.
        print_line!(
            "{name} accepted a test message; look for it in the channel, or else in the \
             workflow's run history"
        );
    } else {
        print_line!("sent a test message to {name}");
    }
    Ok(())
}

/// Replays the events from a revision onwards, or retries the next event immediately.
pub(super) async fn replay(
    config: &Path,
    name: &str,
    namespace: &Namespace,
    from: Option<i64>,
) -> Result<()> {
    let config = Config::load(config).map_err(|why| anyhow!(why))?;
    let endpoint = endpoint(&config, name)?;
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
    for name in &names {
        let lease = deliveries
            .take_endpoint(name, true)
            .await?
            .context("cannot acquire the endpoint's lease")?;
        if let Some(cursor) = cursor
            && !deliveries.move_cursors(&lease, &[(namespace.clone(), cursor)]).await?
        {
            bail!("another replay of this endpoint is in progress; nothing was changed");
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
    Ok(())
}

/// The position before a revision.
async fn before(store: &Store, namespace: &Namespace, revision: i64) -> Result<Position> {
    let before = revision.saturating_sub(1);
    let mut tag = None;
    let log = store.validate_position(namespace, before, |log, tag_there| {
        tag = if before == log.floor { Some(log.floor_tag) } else { tag_there };
        Ok(())
    });
    let log = log.await?;
    match tag {
        Some(tag) => Ok(Position { revision: before, tag }),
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
