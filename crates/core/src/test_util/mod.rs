//! Examples and generators that the tests of several crates share.

#![allow(clippy::unwrap_used)]

mod examples;
pub mod fuzz;

pub use examples::example_principal;
