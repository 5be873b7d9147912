//! Measures how much one caller's flood delays another tenant. With
//! `BASELINE=path/to/approval-authority`, it measures that build too.
//!
//! `cargo bench --bench fairness -- inbox plans` runs only those floods. The others are `request`,
//! `stop`, `workspaces` and `metrics`, and `floods` selects them all.
//!
//! The servers inherit the environment, so `APPROVAL_AUTHORITY_DATABASE__POOL_SIZE=32` measures
//! them with a pool of 32.

#![allow(clippy::unwrap_used)]

#[path = "../bench/mod.rs"]
mod bench;
mod floods;
mod site;

#[tokio::main]
async fn main() {
    floods::compare().await;
}
