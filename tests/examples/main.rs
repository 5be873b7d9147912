//! The products and policies in `examples`, as their people use them.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod company;
mod gin_example;
mod platform;
mod reviewer;
mod script;
