//! Keeps a draft of each unsent request for the next digest.
//!
//! A text costs several reads, and on a busy log most requests are decided before a message is due.
//! So a draft keeps its event, and gets a text only for a digest, or to save memory.

use std::collections::HashMap;

use approval_api::names::Namespace;
use approval_core::{
    approval::{Event, stage::Stage},
    error::Error,
};
use approval_service::extension::deliveries::{LoggedEvent, Shown};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    source::{Source, reread_erased},
    state::State,
    texts::ApprovalEvent,
};
use crate::{message::RequestText, worker::EndpointWorker};

/// The maximum total size of the events that are kept. It also limits how long a stop waits for
/// their texts.
const MAX_EVENT_BYTES: usize = 512 * 1024;

/// The maximum total size of the texts' parameters, which are kept only to find outliers.
const MAX_PARAMETER_BYTES: usize = 2 * 1024 * 1024;

/// One for each unsent request.
#[derive(Default)]
pub(super) struct Drafts(HashMap<Uuid, Draft>);

pub(super) struct Draft {
    content: Content,
    pub(super) source: Source,
    /// The event that the message shows.
    pub(super) shown: Shown,
    /// The time of the request's first unsent event.
    since: Timestamp,
}

enum Content {
    Event(Box<LoggedEvent>),
    Text(Box<RequestText>),
}

impl Draft {
    fn event(&self) -> Option<&LoggedEvent> {
        match &self.content {
            Content::Event(logged) => Some(logged),
            Content::Text(_) => None,
        }
    }

    fn text_mut(&mut self) -> Option<&mut RequestText> {
        match &mut self.content {
            Content::Event(_) => None,
            Content::Text(text) => Some(text),
        }
    }
}

impl Drafts {
    /// Adds the draft of an event's request, or replaces it.
    pub(super) fn insert(&mut self, event: &Event, logged: &LoggedEvent, source: Source) {
        let approval = &event.approval;
        let stage = Stage::of(&approval.status);
        let draft = Draft {
            content: Content::Event(Box::new(logged.clone())),
            source,
            shown: Shown { key: approval.key(), revision: logged.revision, stage },
            since: self.0.get(&approval.id()).map_or(event.time, |earlier| earlier.since),
        };
        self.0.insert(approval.id(), draft);
    }

    pub(super) fn retain_unsent(&mut self, state: &State) {
        self.0.retain(|id, _| state.unsent.contains_key(id));
    }

    pub(super) fn get(&self, id: Uuid) -> Result<&Draft, Error> {
        self.0.get(&id).ok_or_else(no_draft)
    }

    pub(super) fn oldest_event_time(&self) -> Option<Timestamp> {
        self.0.values().map(|draft| draft.since).min()
    }

    /// Replaces the events with their texts if they have become too large.
    pub(super) async fn limit_memory(&mut self, worker: &EndpointWorker) -> Result<(), Error> {
        let bytes: usize = self.0.values().filter_map(Draft::event).map(LoggedEvent::bytes).sum();
        if bytes > MAX_EVENT_BYTES { self.write_texts(worker).await } else { Ok(()) }
    }

    /// The texts of a digest, and the events that they show. An event is read again if anything in
    /// its log was erased meanwhile.
    pub(super) async fn texts(
        &mut self,
        worker: &EndpointWorker,
        ids: &[Uuid],
    ) -> Result<(Vec<RequestText>, Vec<Shown>), Error> {
        let sources = self.0.values_mut().map(|draft| &mut draft.source).collect();
        let events = reread_erased(&worker.store, sources).await?;
        for (draft, logged) in self.0.values_mut().zip(events) {
            if let Some(logged) = logged {
                draft.content = Content::Event(Box::new(logged));
            }
        }
        self.write_texts(worker).await?;

        let each = ids.iter().map(|id| match self.0.get(id) {
            Some(Draft { content: Content::Text(text), shown, .. }) => {
                Ok((RequestText::clone(text), shown.clone()))
            }
            _ => Err(no_draft()),
        });
        each.collect()
    }

    /// Replaces every event with its text.
    async fn write_texts(&mut self, worker: &EndpointWorker) -> Result<(), Error> {
        let mut by_log: HashMap<&Namespace, Vec<ApprovalEvent<'_>>> = HashMap::new();
        for logged in self.0.values().filter_map(Draft::event) {
            let event = logged.approval_event().ok_or(Error::HistoryChanged)?;
            by_log.entry(&event.approval.request.namespace).or_default().push((event, logged));
        }

        let mut texts = Vec::new();
        for events in by_log.into_values() {
            let ids = events.iter().map(|(event, _)| event.approval.id());
            texts.extend(ids.zip(worker.texts(&events).await?));
        }

        for (id, text) in texts {
            self.0.get_mut(&id).ok_or_else(no_draft)?.content = Content::Text(Box::new(text));
        }
        self.limit_parameters();
        Ok(())
    }

    /// Beyond the size limit, the largest requests are posted without being compared. Sending early
    /// instead would let a few large requests skip the message interval.
    fn limit_parameters(&mut self) {
        let mut texts: Vec<_> = self.0.values_mut().filter_map(Draft::text_mut).collect();
        texts.sort_by_cached_key(|text| text.parameter_bytes());

        let mut bytes = 0;
        for text in texts {
            bytes += text.parameter_bytes();
            if bytes > MAX_PARAMETER_BYTES {
                text.forget_parameters();
            }
        }
    }
}

fn no_draft() -> Error {
    Error::internal("an unsent request has no draft")
}
