//! Turns events into what a message says about them. A page of events shares its reads, because
//! requesters write in batches, and a notifier that read for each event would fall behind them.

use std::collections::{HashMap, HashSet};

use approval_api::names::{Namespace, WorkspaceId};
use approval_core::{
    approval::{Event, State},
    error::Error,
};
use approval_service::{extension::deliveries::LoggedEvent, proto::notices::Background};

use crate::{
    message::{Message, RequestText},
    worker::EndpointWorker,
};

/// An event, and the log entry that contains it.
pub(super) type ApprovalEvent<'a> = (&'a Event, &'a LoggedEvent);

#[derive(Default)]
struct DisplayNames(HashMap<WorkspaceId, String>);

impl DisplayNames {
    fn of(&self, id: &WorkspaceId) -> &str {
        self.0.get(id).map_or("", String::as_str)
    }
}

impl EndpointWorker {
    /// A text for each event, in the same order. The events must belong to one namespace.
    pub(super) async fn texts(
        &self,
        events: &[ApprovalEvent<'_>],
    ) -> Result<Vec<RequestText>, Error> {
        let Some((first, _)) = events.first() else { return Ok(Vec::new()) };
        let namespace = &first.approval.request.namespace;
        let policy = self.policy.get();

        let has_root = events.iter().any(|(_, logged)| logged.origin.len() == 1);
        let has_tree = has_root && self.store.has_tree(namespace).await?;

        let mut pending = Vec::new();
        let mut to_look_up = Vec::new();
        for (event, logged) in events {
            let approval = &event.approval;
            if approval.state() == State::Pending {
                pending.push(&*approval.request);
            }
            // The event's path does not say whether the workspace is registered. That matters only
            // for a root beside a tree, and for a request that cannot be approved, so other
            // requests are spared that read.
            if has_tree && logged.origin.len() == 1
                || policy.blocked_reason(approval, &logged.origin).is_some()
            {
                to_look_up.push(approval.request.operation.workspace_id.clone());
            }
        }

        let names = self.display_names(namespace, events).await?;
        let histories = self.store.history(namespace, &pending).await?;
        let paths = self.store.registered_paths(namespace, &to_look_up).await?;

        let mut texts = Vec::new();
        for (event, logged) in events {
            let request = &event.approval.request;
            let path = paths
                .get(&request.operation.workspace_id)
                .map_or(&logged.origin[..], Vec::as_slice);
            let history = histories.get(&request.id).map(Vec::as_slice).unwrap_or_default();
            let breadcrumbs: Vec<String> =
                logged.origin.iter().rev().map(|id| names.of(id).to_owned()).collect();
            texts.push(RequestText::new(
                event,
                &logged.annotations,
                &Background { path, has_tree, history, compared: None },
                &breadcrumbs,
                &policy,
                self.public_url.as_ref(),
            ));
        }
        Ok(texts)
    }

    /// Like [`Self::texts`], for one event.
    pub(super) async fn text(&self, logged: &LoggedEvent) -> Result<RequestText, Error> {
        let event = logged.approval_event().ok_or(Error::HistoryChanged)?;
        Ok(self.texts(&[(event, logged)]).await?.remove(0))
    }

    /// A request's own message, as it is after an event.
    pub(super) async fn own_message(
        &self,
        logged: &LoggedEvent,
        is_direct: bool,
    ) -> Result<Message, Error> {
        let event = logged.approval_event().ok_or(Error::HistoryChanged)?;
        if is_direct {
            let policy = self.policy.get();
            let public_url = self.public_url.as_ref();
            return Ok(Message::direct(event, &logged.annotations, &policy, public_url));
        }

        Ok(Message::of_current_state(self.text(logged).await?, event, self.has_review_button))
    }

    /// Like [`Self::texts`], for follow-ups.
    pub(super) async fn follow_up_texts(&self, events: &[ApprovalEvent<'_>]) -> Vec<RequestText> {
        let Some((first, _)) = events.first() else { return Vec::new() };
        let namespace = &first.approval.request.namespace;
        // If this fails, the titles have the whole ids instead.
        let names = self.display_names(namespace, events).await.unwrap_or_default();

        let policy = self.policy.get();
        let mut texts = Vec::new();
        for (event, logged) in events {
            let name = names.of(&event.approval.request.operation.workspace_id);
            texts.push(RequestText::of_decision(event, &logged.annotations, name, &policy));
        }
        texts
    }

    /// The names of the events' workspaces and their ancestors.
    async fn display_names(
        &self,
        namespace: &Namespace,
        events: &[ApprovalEvent<'_>],
    ) -> Result<DisplayNames, Error> {
        let distinct: HashSet<&WorkspaceId> =
            events.iter().flat_map(|(_, logged)| logged.origin.iter()).collect();
        let ids: Vec<WorkspaceId> = distinct.into_iter().cloned().collect();
        let names = self.store.display_names(namespace, &ids).await?;
        Ok(DisplayNames(ids.into_iter().zip(names).collect()))
    }
}
