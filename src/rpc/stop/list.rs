//! `ListStops`.

use std::{mem, sync::Arc};

use approval_api::proto;
use approval_core::error::Error;
use approval_engine::auth::{Caller, permissions::Rpc};
use approval_store::stops::list::{Reasons, StopSearch};
use jiff::Timestamp;
use uuid::Uuid;

use super::visibility::StopVisibility;
use crate::{
    proto::{convert, fields::FieldParser, page_token::PageTokens},
    rpc::ApprovalService,
};

/// A stop has less than 10 KiB, so a page stays below 1 MiB.
const MAX_PAGE_SIZE: usize = 100;

/// One more than a page, to see whether another page follows.
const STOPS_PER_READ: usize = MAX_PAGE_SIZE + 1;

/// A stop's time, or that of its end, and its id. The stops that one move creates have the same
/// time.
pub(super) type Position = (Timestamp, Uuid);

impl ApprovalService {
    pub(crate) async fn list_stops(
        self: Arc<Self>,
        caller: Caller,
        request: proto::ListStopsRequest,
    ) -> Result<proto::ListStopsResponse, Error> {
        self.page_of_stops(&caller, request).await
    }

    /// `ListStops`, for a caller of any method.
    pub async fn page_of_stops(
        &self,
        caller: &Caller,
        mut request: proto::ListStopsRequest,
    ) -> Result<proto::ListStopsResponse, Error> {
        let token = mem::take(&mut request.page_token);
        let size = mem::take(&mut request.page_size);
        let tokens = PageTokens::new(&request);
        let (namespace, size, after) = FieldParser::run(|fields| {
            let namespace = fields.namespace(&request.namespace);
            let size = fields.page_size(size);
            let after = fields.page_token(&token, &tokens, decode_position);
            Some((namespace?, size?.min(MAX_PAGE_SIZE), after?))
        })?;
        let scope = caller.scope_for(Rpc::ListStops, &namespace).ok_or(Error::RoleMissing)?;

        if request.resumed {
            let past = self.past_stops(caller, &scope, &namespace, after, size).await?;
            let next_page_token = past.rest.map(|rest| tokens.encode(&encode_position(rest)));
            return Ok(proto::ListStopsResponse {
                stops: past.stops,
                next_page_token: next_page_token.unwrap_or_default(),
                resumed: true,
                deleted_until_time: past.deleted_until.map(convert::timestamp),
            });
        }

        // The search reads past hidden stops, because a page token that pointed at one would
        // reveal it.
        let store = self.store.of(caller);
        let search = StopSearch {
            namespace: &namespace,
            roots: scope.roots().unwrap_or_default(),
            after,
            limit: size + 1,
            page_size: STOPS_PER_READ,
            reasons: Reasons::Complete,
        };
        let (mut stops, paths) = store
            .find_stops(search, |page, paths| {
                let visibility = StopVisibility::new(Some(&scope), paths);
                page.retain(|stop| visibility.overlaps(stop));
            })
            .await?;
        let has_more = stops.len() > size;
        stops.truncate(size);

        let visibility = StopVisibility::new(Some(&scope), &paths);
        let visibility = visibility.with_unregistered(&store, &namespace, &stops).await;
        caller.check_again()?;

        let next_page_token = match stops.last() {
            Some(last) if has_more => tokens.encode(&encode_position((last.stop_time, last.id))),
            Some(_) | None => String::new(),
        };
        let stops = stops.iter().filter_map(|stop| visibility.view(stop)).collect();
        Ok(proto::ListStopsResponse { stops, next_page_token, ..Default::default() })
    }
}

fn encode_position((time, id): Position) -> Vec<u8> {
    [&time.as_microsecond().to_be_bytes()[..], id.as_bytes()].concat()
}

fn decode_position(bytes: &[u8]) -> Option<Position> {
    let (time, id) = bytes.split_first_chunk()?;
    // PostgreSQL cannot represent the earliest negative times.
    let microseconds = i64::try_from(u64::from_be_bytes(*time)).ok()?;
    Timestamp::from_microsecond(microseconds).ok().zip(Uuid::from_slice(id).ok())
}
