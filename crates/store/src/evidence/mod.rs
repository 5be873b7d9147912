//! The stored evidence: leaves, Merkle trees and the proofs that are read from them.

pub mod growth;
pub(super) mod leaves;
pub mod proofs;
mod tables;
pub mod trees;
