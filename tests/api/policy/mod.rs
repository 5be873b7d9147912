//! The policy does what it says: changes take effect, and terms are kept.

mod budget_blocks;
mod budget_uses;
mod budgets;
mod cases;
mod expiry_and_escalation;
mod refusals;
mod reload;
mod series;
mod too_few_approvers;
