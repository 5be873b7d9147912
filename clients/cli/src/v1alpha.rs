//! The generated clients of the experimental API.

#![allow(clippy::all, clippy::unwrap_used)]

tonic::include_proto!("approvals.v1alpha");
