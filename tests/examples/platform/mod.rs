//! A platform with the policy of `examples/platform`, as its tenants and its staff use it. One
//! backend serves 41 tenants, workspace ids are UUIDs, and user ids are opaque.

mod fixture;
mod names;
mod product;
mod requests;
mod staff;
mod terminal;
