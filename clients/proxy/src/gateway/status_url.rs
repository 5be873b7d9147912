//! Answers the requests for status URLs.

use std::{sync::Arc, time::Duration};

use approval_api::ext_authz::RejectionKind;
use approval_client::proto::{
    GetHttpRequestStatusResponse, get_http_request_status_response::Status,
};
use http::{HeaderValue, header::CACHE_CONTROL};
use http_body_util::Either;
use tokio::time::{Instant, sleep_until};

use super::{Exchange, Gateway, Reply};
use crate::{check::WAIT_RETRY_DELAY, record, rejection::Rejection, status::StatusQuery};

impl Gateway {
    /// Answers a request for a status URL. It never reaches the backend.
    pub(super) async fn serve_status(
        self: &Arc<Self>,
        mut exchange: Exchange,
        query: Result<StatusQuery, Rejection>,
    ) -> Reply {
        let response = async {
            let query = query?;
            let status = self.unless_abandoned(&exchange, self.status(&exchange, &query)).await?;
            Ok((query.id, query.response(status)?))
        };
        let mut reply = match response.await {
            Ok((approval, response)) => {
                exchange.request.body.discard();
                exchange.record.outcome = record::STATUS.into();
                exchange.record.status = Some(response.status());
                exchange.record.approval = Some(approval);
                response.map(Either::Right)
            }
            Err(rejection) => exchange.reject(rejection),
        };
        reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        reply
    }

    /// Asks until the request is no longer pending, or the wait is over.
    async fn status(
        self: &Arc<Self>,
        Exchange { request, client, .. }: &Exchange,
        query: &StatusQuery,
    ) -> Result<GetHttpRequestStatusResponse, Rejection> {
        let until = Instant::now() + query.wait;
        // In its own task, so that a client's resets don't reach the shared connection at once.
        let first = self.tasks.spawn({
            let gateway = self.clone();
            let query = query.clone();
            let user = request.user.clone();
            let busy = client.busy();
            async move {
                let _busy = busy;
                gateway.checker.status(&query, &user, Duration::ZERO).await
            }
        });
        let mut answer = first.await.map_err(|_| Rejection::unavailable("the check failed"))?;

        let mut next_call = Instant::now();
        loop {
            let may_change = match &answer {
                Ok(answer) => answer.status() == Status::Pending,
                Err(rejection) => rejection.is(RejectionKind::Unavailable),
            };
            if !may_change || Instant::now() >= until {
                return answer;
            }
            sleep_until(next_call.min(until)).await;
            next_call = Instant::now() + WAIT_RETRY_DELAY;
            let wait = until.saturating_duration_since(Instant::now());
            answer = self.checker.status(query, &request.user, wait).await;
        }
    }
}
