//! An endpoint of the configuration: which events it subscribes to, and its receiver.

use std::path::Path;

use anyhow::{Context, Result, anyhow};
use approval_api::{
    names::{Namespace, WorkspaceId},
    selector::Selector,
    text_file,
};
use approval_core::approval::{
    Entry, EntryKind, Event, EventKind,
    deadlines::is_reminder,
    stop_visibility::{AncestorMove, StopFilter},
};
use approval_service::{
    extension::{
        StoreError,
        deliveries::{Deliveries, LoggedEvent},
    },
    proto,
};
use reqwest::header::HeaderMap;

use super::{
    channels::{Capabilities, Channel},
    delivery::{ReceiverUrl, SendError},
    recipient::Recipient,
    routing::RequestFilter,
    webhook::{Webhook, parse_headers},
};
use crate::config::{EndpointKind, NotifyConfig};

/// An endpoint with its secrets.
#[derive(Debug)]
pub struct Endpoint {
    /// The name in the configuration.
    pub name: String,
    /// The namespaces that it subscribes to.
    pub(super) namespaces: Selector<Namespace>,
    events: Selector<EntryKind>,
    workspaces: Selector<WorkspaceId>,
    requests: RequestFilter,
    pub(super) receiver: Receiver,
    /// Set for a personal topic.
    pub(super) recipient: Option<Recipient>,
}

/// Who receives the messages.
#[derive(Debug)]
pub(super) enum Receiver {
    /// Gets every event.
    Webhook(Webhook),
    /// People, who get digests.
    People(Channel),
}

impl Endpoint {
    /// Reads the files that an endpoint names.
    pub(super) fn new(config: &NotifyConfig) -> Result<Self> {
        let receiver = receiver(config).with_context(|| format!("notify: {}", config.name))?;
        Ok(Self::with_receiver(config, config.name.clone(), receiver, None))
    }

    pub(super) fn with_receiver(
        config: &NotifyConfig,
        name: String,
        receiver: Receiver,
        recipient: Option<Recipient>,
    ) -> Self {
        Self {
            name,
            namespaces: config.namespaces.clone(),
            events: config.selected_events(),
            workspaces: config.workspaces.clone(),
            requests: RequestFilter::of(config),
            receiver,
            recipient,
        }
    }

    /// Whether the endpoint gets an event about an approval.
    pub(super) fn subscribes_to(&self, event: &Event, logged: &LoggedEvent) -> bool {
        self.selects_kind(event.kind)
            && self.selects_request(event)
            && self.selects_workspace(event, logged)
    }

    /// Whether the endpoint wants this kind of event. Some kinds are only for webhooks.
    pub(super) fn selects_kind(&self, kind: EventKind) -> bool {
        let suits_receiver = match self.receiver {
            Receiver::Webhook(_) => true,
            Receiver::People(_) => kind.is_notifiable(),
        };
        suits_receiver && self.events.selects(&EntryKind::Approval(kind))
    }

    /// Whether the endpoint wants the request's namespace, action and approver groups.
    fn selects_request(&self, event: &Event) -> bool {
        let request = &event.approval.request;
        let action = Some(&request.operation.action);
        self.requests.matches(&request.namespace, action, &request.approvers_from)
    }

    /// Whether the event is addressed to the endpoint's workspaces.
    fn selects_workspace(&self, event: &Event, logged: &LoggedEvent) -> bool {
        let Selector::Some(named) = &self.workspaces else { return true };
        let covers_request = self.covers(&logged.origin);

        // An escalation reaches people through the endpoints that name its exact workspace. A timed
        // escalation also reminds the endpoints that were already notified.
        if event.kind == EventKind::Escalated && matches!(self.receiver, Receiver::People(_)) {
            let is_target = covers_request && named.contains(&event.workspace_id);
            let is_reminded = is_reminder(event) && self.was_notified(event, &logged.origin);
            return is_target || is_reminded;
        }

        // After a move, an escalation can name a workspace that is no longer an ancestor. The
        // endpoint must then cover that workspace too.
        let is_on_request_path = logged.origin.contains(&event.workspace_id);
        covers_request && (is_on_request_path || self.covers(&logged.path))
    }

    /// Whether the endpoint got the request itself, or one of its escalations before this one.
    fn was_notified(&self, escalation: &Event, origin: &[WorkspaceId]) -> bool {
        if self.events.selects(&EntryKind::Approval(EventKind::Requested)) {
            return self.covers(origin);
        }
        let level = origin.iter().position(|id| *id == escalation.workspace_id);
        level.and_then(|level| origin.get(1..level)).is_some_and(|passed| self.covers(passed))
    }

    /// Whether a webhook gets an entry of the log, other than as an [`AncestorMove`].
    pub(super) fn subscribes_to_entry(&self, logged: &LoggedEvent, stops: &StopFilter) -> bool {
        let is_addressed = match &logged.entry {
            Entry::Approval(event) => return self.subscribes_to(event, logged),
            Entry::Stop(_) => self.subscribes_to_stop(logged, stops),
            Entry::BudgetUsed(_) | Entry::Workspace(_) => {
                logged.paths().any(|path| self.covers(path))
            }
        };
        is_addressed && self.events.selects(&logged.entry.kind())
    }

    /// What a webhook gets if an entry is the move of an ancestor of its workspaces.
    pub(super) fn ancestor_move(
        &self,
        logged: &LoggedEvent,
        stops: &StopFilter,
    ) -> Option<AncestorMove> {
        let moved = logged.entry.as_move()?;
        if !self.may_be_ancestor_move(logged) || !stops.matches_move(moved) {
            return None;
        }
        Some(AncestorMove::new(moved, &logged.path, |path| self.covers(path)))
    }

    /// Whether an entry is a move that the endpoint gets only if the workspace is an ancestor.
    fn may_be_ancestor_move(&self, logged: &LoggedEvent) -> bool {
        matches!(self.receiver, Receiver::Webhook(_))
            && logged.entry.as_move().is_some()
            && self.events.selects(&logged.entry.kind())
            && !logged.paths().any(|path| self.covers(path))
    }

    fn may_be_ancestor_stop(&self, logged: &LoggedEvent) -> bool {
        matches!(logged.entry, Entry::Stop(_))
            && !StopFilter::always_matches(logged.entry.workspace_id(), self.covers(&logged.path))
    }

    /// Whether a workspace, given with its ancestors, is among the endpoint's.
    pub(super) fn covers(&self, path: &[WorkspaceId]) -> bool {
        path.iter().any(|workspace| self.workspaces.selects(workspace))
    }

    /// The roots of the endpoint's subtrees. `None` for all workspaces.
    pub(super) fn roots(&self) -> Option<&[WorkspaceId]> {
        match &self.workspaces {
            Selector::All => None,
            Selector::Some(roots) => Some(roots),
        }
    }

    /// The filter for the stops and moves among `events`. It reads the tree only if one of them may
    /// be about an ancestor.
    pub(super) async fn stop_filter(
        &self,
        store: &Deliveries,
        namespace: &Namespace,
        events: &[LoggedEvent],
    ) -> Result<StopFilter, StoreError> {
        let needs_ancestors = events
            .iter()
            .any(|logged| self.may_be_ancestor_stop(logged) || self.may_be_ancestor_move(logged));
        if !needs_ancestors {
            return Ok(StopFilter::default());
        }

        let paths = store.registered_paths(namespace, self.roots().unwrap_or_default()).await?;
        Ok(StopFilter::new(paths.values().map(Vec::as_slice)))
    }

    /// Whether a stop affects the endpoint's workspaces. `stops` is from [`Self::stop_filter`].
    pub(super) fn subscribes_to_stop(&self, logged: &LoggedEvent, stops: &StopFilter) -> bool {
        !self.capabilities().is_direct
            && stops.matches(logged.entry.workspace_id(), self.covers(&logged.path))
    }

    /// What its channel can do. A webhook can do none of it.
    pub(super) fn capabilities(&self) -> Capabilities {
        match &self.receiver {
            Receiver::Webhook(_) => Capabilities::default(),
            Receiver::People(channel) => channel.capabilities(),
        }
    }

    /// Sends a test message. Direct messages need the `address` of a Slack member.
    pub async fn test(&self, address: Option<&str>) -> Result<(), SendError> {
        match &self.receiver {
            Receiver::Webhook(webhook) => {
                // It has no type, so that no receiver acts on it.
                let note = "a test of this endpoint".to_owned();
                let event = approval_api::proto::Event { note, ..Default::default() };
                let json = proto::line(&event).map_err(SendError::retryable)?;
                webhook.send(&format!("test-{}", uuid::Uuid::new_v4()), &json).await
            }
            Receiver::People(channel) => channel.test(address).await,
        }
    }
}

fn receiver(config: &NotifyConfig) -> Result<Receiver> {
    let url = match &config.url_file {
        Some(file) => read(file, "url_file")?,
        None => String::new(),
    };
    let url = url.trim();

    if config.kind == EndpointKind::Webhook {
        return webhook(config, url).map(Receiver::Webhook);
    }
    Channel::new(config, url).map(Receiver::People)
}

fn webhook(config: &NotifyConfig, url: &str) -> Result<Webhook> {
    let keys = config.keys_file.as_deref().context("needs keys_file")?;
    let keys = read(keys, "keys_file")?;
    let address = ReceiverUrl::parse(url).context("url_file")?;
    let headers = match &config.headers_file {
        Some(file) => parse_headers(&read(file, "headers_file")?).context("headers_file")?,
        None => HeaderMap::new(),
    };
    Webhook::new(address, &keys, headers).context("keys_file")
}

pub(super) fn read(file: &Path, key: &str) -> Result<String> {
    text_file::read(file).map_err(|error| anyhow!("{key} cannot be read: {error}"))
}

#[cfg(test)]
mod tests {
    use approval_core::approval::{Approval, deadlines};
    use jiff::SignedDuration;

    use super::*;

    fn chat(workspace: &str, events: &str) -> Endpoint {
        let text = format!(
            "name = 'chat'\nkind = 'slack'\nurl_file = 'url'\nworkspaces = ['{workspace}']\n{events}"
        );
        let config: NotifyConfig = toml::from_str(&text).unwrap();
        let channel = Channel::new(&config, "http://127.0.0.1:1").unwrap();
        Endpoint::with_receiver(&config, config.name.clone(), Receiver::People(channel), None)
    }

    #[test]
    fn timed_step_reminds_the_endpoints_that_know_of_the_request() {
        let path = ["ws-1", "team", "unit", "org"].map(|id| WorkspaceId::parse(id).unwrap());
        let mut approval = Approval::example();
        approval.status.escalated_to = Some(path[1].clone());
        let created = approval.request.create_time;
        let timed =
            deadlines::apply(&approval, &path, created + SignedDuration::from_hours(1)).remove(0);
        let logged = LoggedEvent {
            revision: 3,
            tag: 0,
            follows: 0,
            entry: Entry::Approval(timed.clone()),
            annotations: Default::default(),
            path: path[2..].into(),
            origin: path[..].into(),
        };

        let escalations = "events = ['ESCALATED']";
        for (workspace, events, expected) in [
            ("ws-1", "", true),
            ("team", "", true),
            ("org", "", true),
            ("other", "", false),
            ("team", "events = ['REQUESTED']", false),
            ("ws-1", escalations, false),
            ("team", escalations, true),
            ("unit", escalations, true),
            ("org", escalations, false),
        ] {
            let is_sent = chat(workspace, events).subscribes_to(&timed, &logged);
            assert_eq!(is_sent, expected, "{workspace} {events}");
        }

        let immediate = Event { time: created, ..timed };
        assert!(!chat("ws-1", "").subscribes_to(&immediate, &logged));
    }
}
