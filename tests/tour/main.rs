//! One walk through each interface besides the API, so that `make test` notices if one is broken.
//! The targets `cli`, `inbox`, `proxy` and `notify` have the details.

// clippy.toml allows it only in the test functions, but not in their helpers.
#![allow(clippy::unwrap_used)]

mod notification;
mod page;
mod proxy;
mod terminal;
