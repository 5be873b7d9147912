//! Measures how one tenant's load affects the others, and how costs grow with more tenants.
//!
//! `cargo bench --bench tenants -- import proofs` runs only those parts. If `BASELINE` is the path
//! of another build of the server, the table has a column for it, too.

#![allow(clippy::unwrap_used)]

#[path = "../bench/mod.rs"]
mod bench;
mod delivery;
mod import;
mod reads;
mod stops;
mod workspace_commands;

use bench::table::{self, Table};

#[tokio::main]
async fn main() {
    let table = Table::start();
    table.add("import", import::measure).await;
    table.add("webhooks", delivery::measure_webhooks).await;
    table.add("proofs", delivery::measure_proofs).await;
    table.add("stops", stops::measure).await;
    table.add("stop-memory", stops::measure_memory).await;
    table.add("subtrees", reads::measure_subtrees).await;
    table.add("inbox", reads::measure_inbox).await;
    table.add("commands", reads::measure_commands).await;
    table.add("streams", reads::measure_streams).await;
    table.add("workspace-commands", workspace_commands::measure).await;
}
