//! `policy compare`: applies another policy to the recorded requests.

use std::{fmt::Write, path::PathBuf};

use approval_api::{
    names::{Action, OnBehalfOf, Principal, Text, WorkspaceId},
    proto::{self, Approval, ListApprovalsRequest},
};
use approval_cli::{
    authority::{CALL_TIMEOUT, ConnectionArgs},
    exit::{CommandFailure, Exit},
    output::{
        describe::{short, title},
        paged,
    },
    table::Table,
};
use approval_core::{
    approval::Operation,
    parse::duration,
    policy::{Case, CaseTerms, Policy, Requirement, file},
};
use clap::Args;
use jiff::{SignedDuration, Timestamp};

use super::files;

#[derive(Args)]
#[command(after_help = "\
Operations that needed no approval are not recorded, so they are not compared.

Examples:
  approval-authority policy compare new.toml --since 7d")]
pub(super) struct Compare {
    /// The new policy file.
    file: PathBuf,
    /// How far to look back, such as 7d.
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = duration::parse)]
    since: SignedDuration,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Compare {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let policy = files::read(&self.file, file::parse)
            .map_err(|why| CommandFailure::new(Exit::Usage, why))?;
        let authority = self.connection.open().await?;
        let oldest = Timestamp::now().checked_sub(self.since).unwrap_or(Timestamp::MIN).as_second();
        let mut table = Table::new(["ID", "REQUEST", "RECORDED", "NEW POLICY"]);
        let (mut compared, mut different, mut token) = (0, 0, String::new());
        'pages: loop {
            let request = ListApprovalsRequest { page_token: token, ..Default::default() };
            let page = authority.list(request, PAGE_SIZE, CALL_TIMEOUT).await?;
            for approval in &page.approvals {
                if approval.create_time.is_some_and(|time| time.seconds < oldest) {
                    break 'pages;
                }
                compared += 1;
                let (then, now) = (recorded(approval), under(&policy, approval));
                if then != now {
                    different += 1;
                    table.row([
                        short(&approval.id).to_owned(),
                        title(approval).to_string(),
                        then,
                        now,
                    ]);
                }
            }
            if page.next_page_token.is_empty() {
                break;
            }
            token = page.next_page_token;
        }
        let mut text = if different > 0 { format!("{table}\n") } else { String::new() };
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "{different} of {compared} recorded requests would be treated differently."
        );
        text.push_str(
            "Operations that needed no approval are not recorded, so they are missing here.\n",
        );
        if policy.actions().keys().any(|action| policy.reads_path(action)) {
            text.push_str(
                "Cases that read path were treated as not matching, because the path is not \
                 recorded.\n",
            );
        }
        if policy.actions().values().flat_map(|rule| &rule.cases).any(|case| case.budget.is_some())
        {
            text.push_str(
                "This cannot predict how long a new budget lasts, because operations that are \
                 allowed today are not recorded.\n",
            );
        }
        let allows = |case: &Case| case.terms == CaseTerms::Allow;
        let has_routes = !policy.backends().is_empty();
        if has_routes && policy.actions().values().any(|rule| rule.cases.iter().any(allows)) {
            text.push_str(
                "Cases with allow may match other proxy requests, because the complete request \
                 is not recorded.\n",
            );
        }
        Ok(paged(&text)?)
    }
}

const PAGE_SIZE: usize = 500;

/// The quorum and the groups of a request, and whether its user can approve it.
fn approvals(required: u32, from: &[String], self_approval: bool) -> String {
    let count =
        if required == 1 { "1 approval".to_owned() } else { format!("{required} approvals") };
    let own = if self_approval { ", self-approval allowed" } else { "" };
    match from {
        [] => format!("{count}{own}"),
        groups => format!("{count}{own}, one from each of: {}", groups.join(", ")),
    }
}

fn recorded(approval: &Approval) -> String {
    let required = approval.approvals_required.cast_unsigned();
    approvals(required, &approval.approvers_from, approval.self_approval)
}

/// The treatment of the same request under another policy.
fn under(policy: &Policy, approval: &Approval) -> String {
    let required = operation(approval).and_then(|operation| {
        let reason = Text::parse(&approval.reason)?;
        policy.gating(&operation, &reason, None).map_err(|error| error.to_string())
    });
    match required {
        Ok(Requirement::Approval(terms)) => {
            let from: Vec<String> = terms.approvers_from.iter().map(ToString::to_string).collect();
            let approvals = approvals(terms.approvals_required, &from, terms.self_approval);
            if terms.charges.is_empty() || approval.budget_excess.is_some() {
                approvals
            } else {
                format!("over budget: {approvals}")
            }
        }
        Ok(Requirement::Exempt | Requirement::Nothing) => "no approval".to_owned(),
        Err(why) => format!("refused: {why}"),
    }
}

fn operation(approval: &Approval) -> Result<Operation, String> {
    let context = approval.context.clone().unwrap_or_default();
    Ok(Operation::new(
        WorkspaceId::parse(&approval.workspace_id)?,
        Action::parse(&approval.action)?,
        proto::context::context(&context)?,
        Principal::parse(&approval.requested_by)?,
        OnBehalfOf::parse(&approval.on_behalf_of).ok(),
    ))
}
