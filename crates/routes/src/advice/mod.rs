//! Advice for policy authors: which route would help, and what a name suggests.
//!
//! Nothing here decides a request. The stages may call it only to word a refusal or to choose a
//! traffic group.

pub use self::closed_paths::ClosedPath;

mod closed_paths;
mod examples;
pub mod words;
