//! One request: retries join the pending request, and approvers are asked once.

mod missed_decisions;
mod retries;
mod waiting_calls;
