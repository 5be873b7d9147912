//! `ListStops`.

use std::{mem, sync::Arc};

use approval_api::{names::Namespace, proto};
use approval_core::error::Error;
use approval_engine::auth::Caller;
use approval_store::stops::list::Reasons;
use jiff::Timestamp;
use uuid::Uuid;

use super::visibility::StopVisibility;
use crate::{
    proto::{fields::FieldParser, page_token::PageTokens},
    rpc::ApprovalService,
};

/// A stop has less than 10 KiB, so a page stays below 1 MiB.
const MAX_PAGE_SIZE: usize = 100;

/// One more than a page, to see whether another page follows.
const STOPS_PER_READ: usize = MAX_PAGE_SIZE + 1;

/// A stop's time and id. The stops that one move creates have the same time.
type Position = (Timestamp, Uuid);

impl ApprovalService {
    pub(crate) async fn list_stops(
        self: Arc<Self>,
        caller: Caller,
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
        caller.scope(&namespace).ok_or(Error::RoleMissing)?;
        let mut visible = self.visible_stops(&caller, &namespace, after, size + 1).await?;
        caller.check_again()?;
        let has_more = visible.len() > size;
        visible.truncate(size);
        let next_page_token = match visible.last() {
            Some((last, _)) if has_more => tokens.encode(&encode_position(*last)),
            Some(_) | None => String::new(),
        };
        let stops = visible.into_iter().map(|(_, stop)| stop).collect();
        Ok(proto::ListStopsResponse { stops, next_page_token })
    }

    /// At least `count` stops that the caller may see, or all that are left. It reads past the
    /// others, because a page token that pointed at one would reveal it.
    async fn visible_stops(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        mut after: Option<Position>,
        count: usize,
    ) -> Result<Vec<(Position, proto::Stop)>, Error> {
        let store = self.store.of(caller);
        let mut visible = Vec::new();
        loop {
            let stops =
                store.page_of_stops(namespace, after, STOPS_PER_READ, Reasons::Complete).await?;
            let visibility = StopVisibility::read(&store, caller, namespace, &stops).await?;
            for stop in &stops {
                after = Some((stop.stop_time, stop.id));
                visible.extend(after.zip(visibility.view(stop)));
            }
            if visible.len() >= count || stops.len() < STOPS_PER_READ {
                return Ok(visible);
            }
        }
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
