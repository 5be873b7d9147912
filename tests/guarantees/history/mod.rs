//! The history check. Many callers and subscribers use servers that are killed, stopped and cut off
//! from a database that crashes. Everything is recorded, and pure functions then check the record
//! against the promises.

mod example;
mod faults;
mod mutations;
pub mod run;
mod subscriber;
pub mod traffic;
