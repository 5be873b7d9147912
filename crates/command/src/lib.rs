//! What the command lines of `approval-authority` and `approvalctl` share, so that neither program
//! depends on the other.

pub mod files;
pub mod generate;
pub mod help;
mod program;
pub mod shell;

pub use self::program::Program;
