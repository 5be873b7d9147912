//! `explain --principal`: prints what remains of an operation's budgets.

use std::path::Path;

use anyhow::{Result, anyhow};
use approval_api::{
    display::notices::beyond_budget,
    money::Unit,
    names::{Namespace, Principal},
};
use approval_core::{
    approval::{
        Operation,
        budget::{Budget, Charge, Usage},
    },
    policy::Policy,
};
use jiff::tz::TimeZone;

use crate::{commands::open_store::open_store, config::Config, proto::convert, store::Store};

/// The budgets of a principal. Without a principal, they are assumed to be unused.
pub(super) struct Budgets(Option<(Principal, Store)>);

impl Budgets {
    pub(super) fn of(principal: Option<Principal>, config: &Path) -> Result<Self> {
        let Some(principal) = principal else { return Ok(Self(None)) };
        let config = Config::load(config).map_err(|why| anyhow!(why))?;
        Ok(Self(Some((principal, open_store(&config)?))))
    }

    /// Whether an operation is allowed or held, and a line for each budget. `hold` says until when
    /// it is held if no budget has room.
    pub(super) async fn explain(
        &self,
        policy: &Policy,
        namespace: &Namespace,
        operation: &Operation,
        charges: &[Charge],
        what: &str,
        hold: &str,
    ) -> Result<String> {
        let (mut lines, mut has_room) = (String::new(), false);
        for charge in charges {
            let usage = match &self.0 {
                Some((principal, store)) => {
                    store.usage(namespace, principal, &charge.budget).await?
                }
                None => Usage::default(),
            };
            let unit =
                policy.budget_unit(&operation.action, &operation.context, &charge.budget.name);
            if usage.restore_time.is_none() {
                lines +=
                    &format!("\n{}", describe_remaining(&charge.budget, &usage, unit.as_ref()));
            }
            match charge.excess(&usage) {
                Some(excess) => {
                    lines += &format!(
                        "\n{}",
                        beyond_budget(&convert::excess(&excess, unit.as_ref()))
                            .text(TimeZone::system())
                    )
                }
                None => has_room = true,
            }
        }
        if self.0.is_none() && !charges.is_empty() {
            lines += "\nassuming the budget is unused: pass --principal to check a caller's usage";
        }
        Ok(match has_room {
            true => format!("allow: {what}, within a budget{lines}"),
            false => format!("hold: {what}, {hold}{lines}"),
        })
    }
}

fn describe_remaining(
    Budget { name, max_sum, max_calls, window }: &Budget,
    usage: &Usage,
    unit: Option<&Unit>,
) -> String {
    let sum = max_sum.as_ref().map(|max_sum| {
        let (left, max_sum) = (max_sum.saturating_sub(&usage.sum).to_string(), max_sum.to_string());
        let (max_sum, [left]) = match unit {
            Some(unit) => unit.format_with(&max_sum, [&left]),
            None => (max_sum, [left]),
        };
        format!("{left} of {max_sum}, and ")
    });
    let (sum, calls_left) = (sum.unwrap_or_default(), max_calls.saturating_sub(usage.calls));
    format!("left of the budget {name:?} for {window:#}: {sum}{calls_left} of {max_calls} calls")
}
