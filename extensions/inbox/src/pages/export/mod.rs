//! The history as a download, with the rows of all its pages. A batch of rows is read only when the
//! browser has received the previous one, so memory does not grow with the export.

use std::{collections::VecDeque, io, sync::Arc};

use approval_api::{names::Namespace, proto::ListApprovalsResponse};
use approval_core::error::Error;
use approval_service::{
    extension::{
        BudgetUses, Cursor,
        auth::Caller,
        limits::{Limit, Permit, Share},
    },
    proto::links::link,
    rpc::read::list_response,
};
use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{HeaderMap, Method, StatusCode, Version, header},
    response::{IntoResponse, Response},
    routing::{MethodRouter, get},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use uuid::Uuid;

use self::encoder::Encoder;
pub(crate) use self::encoder::Format;
use super::{choose_workspace, history, list_query::ListQuery};
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::Query,
    history_query::{BATCH_SIZE, HistoryQuery},
    view::layout::Problem,
};

mod encoder;
mod workbook;

struct Export {
    inbox: Arc<Inbox>,
    caller: Caller,
    turns: Share,
    /// The request's headers, with the session cookie.
    headers: HeaderMap,
    namespace: Namespace,
    /// The queries that still have rows to read. The first one's `before` advances.
    queries: VecDeque<HistoryQuery>,
    encoder: Encoder,
    /// The fields of the list apart from its rows.
    rest: ListApprovalsResponse,
    _permit: Permit,
}

pub(crate) fn route(format: Format) -> MethodRouter<Arc<Inbox>> {
    get(download).layer(Extension(format))
}

async fn download(
    State(inbox): State<Arc<Inbox>>,
    Extension(format): Extension<Format>,
    user: CurrentUser,
    version: Version,
    headers: HeaderMap,
    Query { query, raw }: Query<ListQuery>,
) -> Result<Response, Problem> {
    // Without chunks, an aborted response looks like a complete one (RFC 9112, section 6.3).
    if version < Version::HTTP_11 {
        return Err(needs_http_1_1(&user));
    }

    // The form may not have been applied yet, so it needs the same checks as for the page.
    let path = format!("/history.{}", format.extension());
    if let Some(page) =
        choose_workspace::page(&inbox, &user, Method::GET, &path, &query.workspace, &raw).await
    {
        return Ok(page);
    }
    let queries = match query.history() {
        Ok(history) => in_order_of(format, history),
        Err(invalid) => return Ok(history::form_with_problem(&user, &query, invalid)),
    };

    let exports = inbox.service.limiter().share(Limit::Exports, user.caller.principal());
    let permit = exports.try_acquire().map_err(|refusal| {
        refusal.report(Some(user.caller.principal()));
        let text = "Wait until one of your downloads has finished (limit: exports).";
        Problem::new(StatusCode::TOO_MANY_REQUESTS, "Too many exports at once", text)
    })?;
    let (encoder, mut first) = Encoder::start(format).map_err(|error| user.problem(&error))?;
    let mut export = Export {
        inbox,
        caller: user.caller.clone(),
        turns: user.turns.clone(),
        headers,
        namespace: user.namespace.clone(),
        queries,
        encoder,
        rest: ListApprovalsResponse::default(),
        _permit: permit,
    };

    // Before the response starts, so that a refusal can be shown as an error page.
    first.extend(export.batch().await.map_err(|error| user.problem(&error))?);

    // An error aborts the response, so the browser reports a failed download.
    let later = stream::try_unfold(Some(export), next_in_pool)
        .map_err(|error| io::Error::other(error.to_string()));
    let body = Body::from_stream(stream::iter([Ok(first)]).chain(later));
    let disposition = format!("attachment; filename=\"approvals.{}\"", format.extension());
    let headers = [
        (header::CONTENT_TYPE, format.content_type().to_owned()),
        (header::CONTENT_DISPOSITION, disposition),
    ];
    Ok((headers, body).into_response())
}

fn needs_http_1_1(user: &CurrentUser) -> Problem {
    let text = "Over HTTP/1.0, an incomplete export would go unnoticed. Ask your operator to \
                configure the proxy. In nginx, the setting is proxy_http_version 1.1.";
    Problem {
        alternative: None,
        layout: Box::new(user.layout("The export needs HTTP/1.1", "")),
        status: StatusCode::HTTP_VERSION_NOT_SUPPORTED,
        text: text.to_owned(),
        next: ("Back to history", link("/history", &user.namespace, &[])),
    }
}

/// Splits a query for JSON, which has one array of approvals and one of budget uses.
fn in_order_of(format: Format, query: HistoryQuery) -> VecDeque<HistoryQuery> {
    if format != Format::Json || query.filters.budget_uses != BudgetUses::Included {
        return [query].into();
    }

    let mut approvals = query.clone();
    approvals.filters.budget_uses = BudgetUses::Excluded;
    let mut uses = query;
    uses.filters.budget_uses = BudgetUses::Only;
    [approvals, uses].into()
}

/// The bytes of a step of the download, and the export unless it is complete.
type Step = (Vec<u8>, Option<Export>);

/// Searching and compressing are too much work for the threads that also serve the gate.
async fn next_in_pool(export: Option<Export>) -> Result<Option<Step>, Error> {
    let Some(export) = export else { return Ok(None) };
    let pool = export.inbox.handler_pool.clone();
    let step = pool.run(export.next()).await;
    step.ok_or_else(|| Error::internal("the export has panicked"))?.map(Some)
}

impl Export {
    async fn next(mut self) -> Result<Step, Error> {
        if self.queries.is_empty() {
            return Ok((self.encoder.finish(&self.rest)?, None));
        }

        let _turn = self.turns.turn().await;
        if !self.inbox.is_signed_in(&self.headers).await.unwrap_or(false) {
            return Err(Error::Unauthenticated);
        }
        Ok((self.batch().await?, Some(self)))
    }

    /// The bytes of the next rows, under the current permissions.
    async fn batch(&mut self) -> Result<Vec<u8>, Error> {
        let Some(query) = self.queries.pop_front() else { return Ok(Vec::new()) };

        // A browser cannot retry in the middle of a download, as other callers of a list do.
        let (page, before) = loop {
            let caller = self.inbox.service.renewed(&self.caller)?;
            match read(&self.inbox, &caller, &self.namespace, &query).await {
                Err(Error::PolicyReloaded) => {}
                page => break page?,
            }
        };

        if before.is_some() {
            self.queries.push_front(HistoryQuery { before, ..query });
        }
        if self.rest.watch_cursor.is_empty() {
            self.rest.watch_cursor.clone_from(&page.watch_cursor);
        }
        self.rest.deleted_until_time = page.deleted_until_time;
        self.encoder.page(&page)
    }
}

/// The records of a batch, and the id below which the list continues.
async fn read(
    inbox: &Inbox,
    caller: &Caller,
    namespace: &Namespace,
    query: &HistoryQuery,
) -> Result<(ListApprovalsResponse, Option<Uuid>), Error> {
    let found = inbox.history_batch(caller, namespace, query, BATCH_SIZE).await?;
    let reader = inbox.service.reader(caller, namespace, &found.approvals).await?;

    let (page, before) = list_response(&found, &reader)?;
    let watch_cursor = Cursor::at_end(namespace, &found.log).encode();
    Ok((ListApprovalsResponse { watch_cursor, ..page }, before))
}
