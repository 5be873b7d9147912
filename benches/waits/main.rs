//! Measures what users wait for, each against the cheapest comparable work.
//!
//! `cargo bench --bench waits -- webhook sidebar` runs only those parts. If `BASELINE` is the path
//! of another build of the server, the table has a column for it, too.

#![allow(clippy::unwrap_used)]

#[path = "../bench/mod.rs"]
mod bench;
mod pages;
mod policy;
mod webhook;

use bench::table::Table;

#[tokio::main]
async fn main() {
    let table = Table::start();
    table.add("webhook", webhook::measure).await;
    table.add("sidebar", pages::measure_sidebar).await;
    table.add("large-page", pages::measure_large_page).await;
    table.add("policy", policy::measure).await;
}
