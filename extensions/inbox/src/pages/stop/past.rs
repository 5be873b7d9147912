//! Resumed stops: who stopped what, and who resumed it.

use approval_api::{
    escape::prose,
    names::Namespace,
    proto::{ListStopsRequest, Resumption},
};
use approval_core::error::Error;
use approval_display::{ActorName, record::retention_warning};
use approval_service::proto::links::link;
use jiff::Timestamp;

use super::{link_to_stops, runs};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    view::{
        stops::StopLine,
        text::{self, Html},
    },
};

const PAGE_SIZE: i32 = 20;

pub(super) struct PastStop {
    pub(super) line: StopLine,
    pub(super) end: Resumption,
    /// The history of the requests that it cancelled.
    pub(super) cancelled: String,
    pub(super) runs: String,
}

impl PastStop {
    /// `None` if the stop is active, or retention has deleted its end.
    pub(super) fn new(namespace: &Namespace, line: StopLine) -> Option<Self> {
        Some(Self {
            end: line.stop.resumption.clone()?,
            cancelled: cancelled_link(namespace, &line),
            runs: link_to_stops(runs::PATH, namespace, &[line.stop.id.parse().ok()?]),
            line,
        })
    }

    pub(super) fn resumer(&self) -> Html {
        text::person(&ActorName::new(&self.end.resumed_by, &self.end.resumed_by_alias))
    }

    pub(super) fn resume_reason(&self) -> String {
        prose(&self.end.reason)
    }
}

/// A stop cancels only older requests, so the search starts at its day.
pub(super) fn cancelled_link(namespace: &Namespace, line: &StopLine) -> String {
    let time = line.stop.stop_time.and_then(|time| Timestamp::from_second(time.seconds).ok());
    let day = time.unwrap_or_default().strftime("%F").to_string();
    link("/history", namespace, &[("stop", &line.stop.id), ("until", &day)])
}

pub(super) struct PastStops {
    pub(super) stops: Vec<PastStop>,
    pub(super) older: Option<String>,
    pub(super) retention_warning: Option<String>,
}

impl PastStops {
    /// `page_token` is empty for the newest.
    pub(super) async fn read(
        inbox: &Inbox,
        user: &CurrentUser,
        page_token: &str,
    ) -> Result<Self, Error> {
        let CurrentUser { caller, namespace, .. } = user;
        let request = ListStopsRequest {
            namespace: namespace.to_string(),
            page_size: PAGE_SIZE,
            page_token: page_token.to_owned(),
            resumed: true,
        };
        let page = inbox.service.page_of_stops(caller, request).await?;
        let lines = inbox.stop_lines(caller, namespace, page.stops).await;

        let older = text::non_empty(page.next_page_token)
            .map(|token| link("/stops", namespace, &[("older", &token)]));
        Ok(Self {
            stops: lines.into_iter().filter_map(|line| PastStop::new(namespace, line)).collect(),
            retention_warning: page
                .deleted_until_time
                .filter(|_| older.is_none())
                .map(retention_warning),
            older,
        })
    }
}
