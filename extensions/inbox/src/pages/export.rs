//! The history as a CSV download. A page of rows is read only when the browser has received the
//! previous one, so memory does not grow with the export.

use std::{io, sync::Arc};

use approval_api::{names::Namespace, proto::ListApprovalsResponse};
use approval_core::error::Error;
use approval_display::{export, record::HistoryRecord};
use approval_service::{
    extension::{TurnQueue, auth::Caller},
    proto::links::link,
    rpc::read::{ApprovalQuery, list_response},
};
use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, Version, header},
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::OwnedSemaphorePermit;
use uuid::Uuid;

use super::list_query::ListQuery;
use crate::{Inbox, auth::current_user::CurrentUser, form::Query, view::layout::Problem};

/// Rows that are read at once.
const PAGE_SIZE: usize = 500;

/// Marks the file as UTF-8. Otherwise Excel opens it in the computer's legacy encoding.
const BYTE_ORDER_MARK: &str = "\u{feff}";

struct Export {
    inbox: Arc<Inbox>,
    caller: Caller,
    turns: TurnQueue,
    /// The request's headers, with the session cookie.
    headers: HeaderMap,
    namespace: Namespace,
    search: ApprovalQuery,
    /// The next page has the ids below this one. After the first page, `None` means the end.
    before: Option<Uuid>,
    _permit: OwnedSemaphorePermit,
}

pub(crate) async fn download(
    State(inbox): State<Arc<Inbox>>,
    user: CurrentUser,
    version: Version,
    headers: HeaderMap,
    Query { query, .. }: Query<ListQuery>,
) -> Result<Response, Problem> {
    // Without chunks, an aborted response looks like a complete one (RFC 9112, section 6.3).
    if version < Version::HTTP_11 {
        let text = "Over HTTP/1.0, an incomplete export would go unnoticed. Ask your operator to \
                    configure the proxy. In nginx, the setting is proxy_http_version 1.1.";
        return Err(Problem {
            alternative: None,
            layout: Box::new(user.layout("The export needs HTTP/1.1", "")),
            status: StatusCode::HTTP_VERSION_NOT_SUPPORTED,
            text: text.to_owned(),
            next: ("Back to history", link("/history", &user.namespace, &[])),
        });
    }

    // Unlike the page, the export also has the pending requests.
    let (search, before) = query.search_by_state(&[]).map_err(|error| user.problem(&error))?;

    let exports = inbox.admission.exports.of(user.caller.principal());
    let _permit = exports.try_acquire_owned().map_err(|_| {
        let text = "Wait until one of your downloads has finished.";
        Problem::new(StatusCode::TOO_MANY_REQUESTS, "Too many exports at once", text)
    })?;
    let caller = user.caller.clone();
    let turns = user.turns.clone();
    let namespace = user.namespace.clone();
    let mut export = Export { inbox, caller, turns, headers, namespace, search, before, _permit };

    // Before the response starts, so that a refusal can be shown as an error page.
    let rows = export.page().await.map_err(|error| user.problem(&error))?;
    let header_line = export::header().map_err(|why| user.problem(&Error::internal(why)))?;
    let first = [BYTE_ORDER_MARK.as_bytes(), &header_line, &rows].concat();

    // An error aborts the response, so the browser reports a failed download.
    let later = stream::try_unfold(export, Export::next)
        .map_err(|error| io::Error::other(error.to_string()));
    let body = Body::from_stream(stream::iter([Ok(first)]).chain(later));
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"approvals.csv\""),
    ];
    Ok((headers, body).into_response())
}

impl Export {
    /// The lines of the next page, under the current permissions.
    async fn page(&mut self) -> Result<Vec<u8>, Error> {
        // A browser cannot retry in the middle of a download, as other callers of a list do.
        let (page, rest) = loop {
            let caller = self.inbox.service.renewed(&self.caller)?;
            match self.read(&caller).await {
                Err(Error::PolicyReloaded) => {}
                page => break page?,
            }
        };

        self.before = rest;
        export::rows(&HistoryRecord::all(&page)).map_err(Error::internal)
    }

    /// The records of the next page, and the id below which the export continues.
    async fn read(&self, caller: &Caller) -> Result<(ListApprovalsResponse, Option<Uuid>), Error> {
        let Self { inbox, namespace, search, before, .. } = self;
        let service = &inbox.service;
        let found = service.find(caller, namespace, search.clone(), *before, PAGE_SIZE).await?;
        let reader = service.reader(caller, namespace, &found.approvals).await?;
        list_response(&found, &reader)
    }

    /// A step of the stream after the first page. `None` at the end.
    async fn next(mut self) -> Result<Option<(Vec<u8>, Self)>, Error> {
        if self.before.is_none() {
            return Ok(None);
        }

        let _turn = self.turns.turn().await;
        if !self.inbox.is_signed_in(&self.headers).await.unwrap_or(false) {
            return Err(Error::Unauthenticated);
        }
        Ok(Some((self.page().await?, self)))
    }
}
