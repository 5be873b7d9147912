//! `policy compare`: applies another policy to the recorded requests.

use std::path::{Path, PathBuf};

use approval_api::{
    escape::quoted,
    names::{Action, Namespace, OnBehalfOf, Principal, Tag, Text, WorkspaceId},
    proto::{self, BudgetUses, ListApprovalsRequest},
};
use approval_command::files;
use approval_core::{
    approval::{
        Operation, Terms,
        budget::Usage,
        tree::{Node, Tree},
    },
    duration,
};
use approval_display::{
    record::{HistoryRecord, retention_warning},
    short_id,
};
use approval_policy::{Policy, Requirement, file, groups_in};
use clap::Args;
use jiff::{SignedDuration, Timestamp};

use self::treatment::{Comparison, Counts, NewTreatment, OldTreatment, approvals};
use crate::{
    authority::{Authority, ConnectionArgs},
    exit::{CommandFailure, Exit},
    output::{paged, table::Table, times},
};

mod budgets;
mod treatment;

const PAGE_SIZE: usize = 500;

#[derive(Args)]
#[command(after_help = "\
Approvals and budget uses are compared. Other operations are not recorded.

Examples:
  approvalctl policy compare new.toml --since 7d")]
pub(crate) struct Compare {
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
        let policy =
            files::read(&self.file, |text| file::parse_with(text, &files::named_by(&self.file)))
                .map_err(|why| CommandFailure::new(Exit::Usage, why))?;

        let authority = self.connection.open().await?;
        let workspaces =
            if reads_tree(&policy) { authority.workspaces().await? } else { Vec::new() };
        let tree = Tree(workspaces.iter().filter_map(node).collect());

        let oldest = Timestamp::now().checked_sub(self.since).unwrap_or_default();
        let start_time = times::to_proto(oldest.max(Timestamp::UNIX_EPOCH));
        let Differences { table, counts, deleted_until } =
            compare_history(&authority, &policy, &tree, start_time).await?;
        let current_policy = authority.policy().await?.text;

        let has_rows = counts.different + counts.over_budget > 0;
        let mut text = if has_rows { format!("{table}\n") } else { String::new() };
        text += &counts.to_string();
        text += &budget_changes(&current_policy, &policy, &self.file);
        text += &coverage(&authority, start_time);
        if let Some(warning) = deleted_until.map(retention_warning) {
            text += &format!("{warning}\n");
        }
        text += &caveats(&policy);
        Ok(paged(&text)?)
    }
}

/// How the new policy would have treated the recorded requests.
struct Differences {
    /// A row for each request whose treatment changes or depends on a budget.
    table: Table<4>,
    counts: Counts,
    /// Set if retention has deleted a part of the history.
    deleted_until: Option<prost_types::Timestamp>,
}

async fn compare_history(
    authority: &Authority,
    policy: &Policy,
    tree: &Tree,
    start_time: prost_types::Timestamp,
) -> Result<Differences, CommandFailure> {
    let mut request = ListApprovalsRequest {
        start_time: Some(start_time),
        budget_uses: BudgetUses::Included.into(),
        ..Default::default()
    };
    let mut table = Table::new(["ID", "REQUEST", "RECORDED", "NEW POLICY"]);
    let mut counts = Counts::default();

    loop {
        let page = authority.page(&request, PAGE_SIZE).await?;
        for record in HistoryRecord::all(&page) {
            let recorded = Recorded::of(record);
            if recorded.is_erased() {
                counts.erased += 1;
                continue;
            }

            let new = recorded.under(policy, tree);
            match recorded.treatment.compare(&new) {
                Comparison::Same => {
                    counts.same += 1;
                    continue;
                }
                Comparison::Different => counts.different += 1,
                Comparison::DependsOnBudget => counts.over_budget += 1,
            }
            table.row([
                short_id(record.id()).to_owned(),
                approval_display::title_line(recorded.title),
                recorded.treatment.to_string(),
                new.to_string(),
            ]);
        }

        if page.next_page_token.is_empty() {
            // The last page has the oldest rows, and retention may have run since the first.
            return Ok(Differences { table, counts, deleted_until: page.deleted_until_time });
        }
        request.page_token = page.next_page_token;
    }
}

/// `current` is the text of the server's policy, which is empty if the caller may not read it.
fn budget_changes(current: &str, new: &Policy, new_file: &Path) -> String {
    if current.is_empty() {
        return "The limits of budgets are not compared, because that needs the role \
                viewer or admin for all namespaces and workspaces.\n"
            .to_owned();
    }
    match file::parse_with(current, &files::named_by(new_file)) {
        Ok(current) => budgets::changes(&current, new),
        Err(_) => "The limits of budgets are not compared, because the server's policy \
                   cannot be parsed here; put the files that it names beside the new one.\n"
            .to_owned(),
    }
}

/// Says which requests were compared.
fn coverage(authority: &Authority, start_time: prost_types::Timestamp) -> String {
    let namespace = match authority.namespace.as_str() {
        "" => "default",
        namespace => namespace,
    };
    format!(
        "This covers the requests that you can see in the namespace {}, since {}.\n",
        quoted(namespace),
        times::date(Some(start_time))
    )
}

/// Lists what the comparison cannot show for this policy.
fn caveats(policy: &Policy) -> String {
    let mut text = String::from(
        "Only refusals, budgets, quorums, required groups and self-approval are compared. \
         Roles are not.\n\
         Operations that needed no approval and no budget are not recorded, so they are missing \
         here.\n",
    );
    if reads_tree(policy) {
        text.push_str(
            "Conditions read today's path and tags. If a workspace is deleted, or you cannot \
             see all its ancestors, such cases did not match and such refusals did.\n",
        );
    }

    let cases: Vec<_> = policy.actions().values().flat_map(|rule| &rule.cases).collect();
    if cases.iter().any(|case| case.budget.is_some()) {
        text.push_str(
            "This cannot predict how long a budget lasts, because each operation is compared \
             with an unused one.\n",
        );
    }
    if cases.iter().any(|case| case.reviewer) {
        text.push_str(
            "Cases with reviewer are compared as if nothing had been denied in the day before.\n",
        );
    }
    let has_routes = !policy.backends().is_empty();
    if has_routes && cases.iter().any(|case| case.is_unattended()) {
        text.push_str(
            "Cases with allow may match other proxy requests, because the complete request \
             is not recorded.\n",
        );
    }
    text
}

/// Whether any condition reads a workspace's path or tags.
fn reads_tree(policy: &Policy) -> bool {
    policy.actions().keys().any(|action| policy.reads_placement(action))
}

fn node(workspace: &proto::Workspace) -> Option<(WorkspaceId, Node)> {
    let tags = workspace.tags.iter().flat_map(|tags| &tags.names).flat_map(Tag::parse).collect();
    let parent_id = WorkspaceId::parse(&workspace.parent_id).ok();
    Some((WorkspaceId::parse(&workspace.id).ok()?, Node { parent_id, tags, ..Node::default() }))
}

/// What an approval and a budget use both record.
struct Recorded<'a> {
    title: &'a str,
    /// `None` for a budget use, which had no approvers to compare with.
    namespace: Option<Namespace>,
    workspace: &'a str,
    action: &'a str,
    context: Option<&'a proto::Struct>,
    request_hash: &'a str,
    requester: &'a str,
    person: &'a str,
    reason: &'a str,
    treatment: OldTreatment,
}

impl<'a> Recorded<'a> {
    fn of(record: HistoryRecord<'a>) -> Self {
        match record {
            HistoryRecord::Approval(approval) => Self {
                title: &approval.title,
                namespace: Namespace::parse(&approval.namespace).ok(),
                workspace: &approval.workspace_id,
                action: &approval.action,
                context: approval.context.as_ref(),
                request_hash: &approval.request_hash,
                requester: &approval.requested_by,
                person: &approval.on_behalf_of,
                reason: &approval.reason,
                treatment: OldTreatment::of(approval),
            },
            HistoryRecord::BudgetUse(used) => Self {
                title: &used.title,
                namespace: None,
                workspace: &used.workspace_id,
                action: &used.action,
                context: used.context.as_ref(),
                request_hash: &used.request_hash,
                requester: &used.requested_by,
                person: &used.on_behalf_of,
                reason: &used.reason,
                treatment: OldTreatment::WithinBudget,
            },
        }
    }

    /// Without its context, an operation cannot be compared.
    fn is_erased(&self) -> bool {
        self.request_hash.bytes().all(|digit| digit == b'0')
    }

    /// The treatment of the same request under another policy.
    fn under(&self, policy: &Policy, tree: &Tree) -> NewTreatment {
        let required = self.operation().and_then(|operation| {
            if let Some(why) = policy.route_refusal(&operation) {
                return Err(why);
            }
            let reason = Text::parse(self.reason).map_err(|error| error.to_string())?;
            let placement = tree.placement(&operation.workspace_id);
            policy
                .requirement(&operation, None, &reason, Some(&placement))
                .map_err(|error| error.to_string())
        });

        match required {
            Ok(Requirement::Gated(Terms { refusal: Some(why), .. })) | Err(why) => {
                NewTreatment::Refused(why)
            }
            Ok(Requirement::Gated(terms)) => {
                let from = match &self.namespace {
                    Some(namespace) => groups_in(&terms.approvers_from, namespace),
                    None => terms.approvers_from.clone(),
                };
                let from: Vec<String> = from.iter().map(ToString::to_string).collect();
                let reviewer = terms.allows_reviewer && terms.charges.is_empty();
                let approvals =
                    approvals(terms.approvals_required, &from, terms.self_approval, reviewer);
                let mut charges = terms.charges.iter();
                let has_room = charges.any(|charge| charge.excess(&Usage::default()).is_none());
                if has_room {
                    NewTreatment::BudgetThen(approvals)
                } else {
                    NewTreatment::Held(approvals)
                }
            }
            Ok(Requirement::Exempt | Requirement::Unlisted) => NewTreatment::Allowed,
        }
    }

    fn operation(&self) -> Result<Operation, String> {
        Ok(Operation::new(
            WorkspaceId::parse(self.workspace).map_err(|error| error.to_string())?,
            Action::parse(self.action).map_err(|error| error.to_string())?,
            proto::context::context(&self.context.cloned().unwrap_or_default())
                .map_err(|error| error.to_string())?,
            Principal::parse(self.requester).map_err(|error| error.to_string())?,
            OnBehalfOf::parse(self.person).ok(),
        ))
    }
}
