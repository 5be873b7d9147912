//! Exactly this operation: an approval covers one workspace, action, context and requester.

mod altered_rows;
mod mixed_batches;
mod namespaces;
mod one_operation;
mod stored_values;
