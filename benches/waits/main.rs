//! Measures what users wait for, each against the cheapest comparable work.
//!
//! `cargo bench --bench waits -- webhook sidebar` runs only those parts. If `BASELINE` is the path
//! of another build of the server, the table has a column for it, too. `SERVER_BINARY` replaces
//! this build with another one.
//!
//! `sizes` selects the parts that compare a small input or history with a large one.

#![allow(clippy::unwrap_used)]

mod allowed_calls;
#[path = "../bench/mod.rs"]
mod bench;
mod browser;
mod distant;
mod held_calls;
mod lookups;
mod mcp;
mod pages;
mod policy;
mod questions;
mod terminal;
mod timing;
mod webhook;

use bench::table::Table;

#[tokio::main]
async fn main() {
    let table = Table::start();
    table.add_by_turns::<browser::Browser>("browser").await;
    table.add_by_turns::<distant::DistantClient>("distant").await;
    table.add_by_turns::<allowed_calls::AllowedCalls>("allowed-calls").await;
    table.add("webhook", webhook::measure).await;
    table.add("large-page", pages::measure_large_page).await;
    table.add("policy", policy::measure).await;

    table.add_in("sizes", "lookups", lookups::measure).await;
    table.add_new("sizes", "index", lookups::measure_index).await;
    table.add_in("sizes", "sidebar", pages::measure_sidebar).await;
    table.add_in("sizes", "questions", questions::measure).await;
    table.add_in("sizes", "secrets", held_calls::measure_secrets).await;
    table.add_new("sizes", "status-urls", held_calls::measure_status_urls).await;
    table.add_in("sizes", "mcp-results", mcp::measure_results).await;
    table.add_new("sizes", "tasks", mcp::measure_tasks).await;
}
