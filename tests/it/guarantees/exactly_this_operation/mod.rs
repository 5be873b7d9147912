//! Exactly this operation: an approval is for one workspace, action, context and requester.

mod altered_rows;
mod mixed_batches;
mod namespaces;
mod one_operation;
mod stored_values;
