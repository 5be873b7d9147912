//! Measures how much one caller's flood delays another tenant, and what that protection costs an
//! honest platform. With `BASELINE=path/to/approval-authority`, it measures that build too.
//!
//! `cargo bench --bench fairness -- floods locked` runs only those parts or rows:
//!
//! | part | rows |
//! |---|---|
//! | `floods` | `inbox`, `request`, `stop`, `workspaces`, `plans`, `metrics` |
//! | `unread`, `chat` | |
//! | `platform` | `plain`, `locked`, `reconnect`, `envoy`, `distant`, `distant-large` |
//!
//! The servers inherit the environment, so `APPROVAL_AUTHORITY_DATABASE__POOL_SIZE=32` measures
//! them with a pool of 32.

#![allow(clippy::unwrap_used)]

#[path = "../bench/mod.rs"]
mod bench;
mod chat;
mod floods;
mod platform;
mod site;
mod unread;

#[tokio::main]
async fn main() {
    floods::compare().await;
    if bench::is_selected("unread") {
        unread::compare().await;
    }
    if bench::is_selected("chat") {
        chat::compare().await;
    }
    platform::compare().await;
}
