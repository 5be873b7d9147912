//! The inbox page, in a real browser, with people who log in at a real provider.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod agreement;
mod assets;
mod attacks;
mod changed_requests;
mod chunks;
mod claimed_names;
mod commands;
mod compression;
mod deciding;
mod drafts;
mod earlier;
mod equal_titles;
mod exports;
mod finding;
mod forms;
mod group_questions;
mod groups;
mod header;
mod history;
mod http_requests;
mod insights;
mod large_contexts;
mod legibility;
mod long_requests;
mod lost_commits;
mod nginx;
mod night;
mod notices;
mod one_screen;
mod openid;
mod own_requests;
mod pages;
mod parameters;
mod passkeys;
mod people_filter;
mod queue;
mod reading;
mod recipes;
mod record;
mod revoked_before;
mod search;
mod sessions;
mod sidebar;
mod signing_in;
mod stopping;
mod stuck;
mod uuids;
mod ways_back;
mod wording;
