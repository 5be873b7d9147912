//! `stops --resumed`.

use approval_client::proto::{ListStopsRequest, ListStopsResponse, Stop};
use approval_display::{ActorName, ERASED, record::retention_warning, short_id};

use crate::{
    authority::Authority,
    exit::{CommandFailure, Exit},
    output::{Output, print_stderr, table::Table, times},
    workspace::names::WorkspaceNames,
};

/// Prints at most `limit` resumed stops, and how to get the older ones.
pub(super) async fn print(
    authority: &Authority,
    output: Output,
    limit: usize,
    page_token: String,
) -> Result<(), CommandFailure> {
    let listed = read(authority, limit, page_token).await?;
    let text = match listed.stops.as_slice() {
        [] => format!("no resumed stops {}\n", authority.in_namespace()),
        stops => table(authority, stops).await.to_string(),
    };
    output.print(&listed, || text)?;

    if !listed.next_page_token.is_empty() {
        let next = format!("stops --resumed --page-token {}", listed.next_page_token);
        print_stderr(&format!("For older stops, run:\n{}", authority.suggest(&next)));
    } else if let Some(time) = listed.deleted_until_time {
        print_stderr(&retention_warning(time));
    }
    Ok(())
}

async fn read(
    authority: &Authority,
    limit: usize,
    page_token: String,
) -> Result<ListStopsResponse, CommandFailure> {
    let mut all =
        ListStopsResponse { resumed: true, next_page_token: page_token, ..Default::default() };
    loop {
        let request = ListStopsRequest {
            namespace: authority.namespace.clone(),
            page_size: (limit - all.stops.len()).try_into().unwrap_or(i32::MAX),
            page_token: all.next_page_token,
            resumed: true,
        };
        let page = authority.page_of_stops(request).await?;
        if !page.resumed {
            let why = "the server is too old to list resumed stops; upgrade it to 0.3.0 or newer";
            return Err(CommandFailure::new(Exit::Failure, why));
        }

        all.stops.extend(page.stops);
        all.next_page_token = page.next_page_token;
        all.deleted_until_time = page.deleted_until_time;
        if all.next_page_token.is_empty() || all.stops.len() >= limit {
            return Ok(all);
        }
    }
}

async fn table(authority: &Authority, stops: &[Stop]) -> Table<8> {
    let names = WorkspaceNames::read(authority, stops.iter().map(|stop| &stop.workspace_id)).await;
    let mut table = Table::new([
        "ID",
        "STOPPED",
        "FROM",
        "BY",
        "REASON",
        "UNTIL",
        "RESUMED BY",
        "RESUMED BECAUSE",
    ]);
    for stop in stops {
        let end = stop.resumption.clone().unwrap_or_default();
        let actors =
            [ActorName::of_stop(stop), ActorName::new(&end.resumed_by, &end.resumed_by_alias)];
        let [stopper, resumer] =
            actors.map(|actor| if end.erased { ERASED } else { actor.name() }.to_owned());
        table.row([
            short_id(&stop.id).to_owned(),
            names.stop_scope(stop).to_string(),
            times::date(stop.stop_time),
            stopper,
            stop.reason.clone(),
            times::date(end.time),
            resumer,
            end.reason,
        ]);
    }
    table
}
