//! Performance does not depend on how much is stored: calls read no more than they need.

mod budget_totals;
mod entropy;
mod labels;
mod lists;
mod many_namespaces;
mod plans;
mod statements_per_call;
mod vacuum;
