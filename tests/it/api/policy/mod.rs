//! The policy does what it says: mistakes are reported, changes take effect, and terms are kept.

mod budget_blocks;
mod budget_uses;
mod budgets;
mod cases;
mod check;
mod draft;
mod expiry_and_escalation;
mod explain;
mod refusals;
mod reload;
mod series;
mod too_few_approvers;
