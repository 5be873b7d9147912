//! `pending` and `list`.

use std::{
    io::{self, IsTerminal},
    num::NonZeroUsize,
    time::Duration,
};

use approval_api::escape::{Sentence, quoted};
use approval_client::proto::{
    Approval, ApprovalState, BudgetUse, BudgetUses, ListApprovalsRequest,
};
use approval_core::approval::category::Category;
use approval_display as display;
use approval_display::{
    quorum::{any_of, reader_can_approve, waiting_for_others},
    record::{self, HistoryRecord},
    short_id,
};
use clap::{
    Args, ValueEnum,
    builder::{PossibleValuesParser, TypedValueParser},
};
use jiff::Timestamp;

use crate::{
    authority::{Authority, CALL_TIMEOUT, CommonArgs, ConnectionArgs},
    exit::{CommandFailure, Exit},
    history::export::Export,
    output::{
        TITLE, colour,
        describe::{abbreviate, after, heading, notices, row_note, sentence, shorten, statement},
        groups,
        listing::Listing,
        paged, print_stderr, state_colour, times,
        wrap::INDENT,
    },
    workspace::names::WorkspaceNames,
};

/// How many rows `list` prints as text in a terminal, unless it has `--limit`.
const TERMINAL_PAGE_SIZE: usize = 50;

/// Filters by workspace.
#[derive(Args)]
pub(crate) struct WorkspaceFilter {
    /// Only this workspace and its descendants; can be repeated.
    #[arg(long = "workspace", value_name = "ID")]
    workspaces: Vec<String>,
    /// Leave out the descendants of --workspace.
    #[arg(long, requires = "workspaces")]
    no_descendants: bool,
}

/// Filters that do not concern the state.
#[derive(Args)]
struct Filter {
    #[command(flatten)]
    workspace_filter: WorkspaceFilter,
    /// Only this action; can be repeated.
    #[arg(long = "action", value_name = "NAME")]
    actions: Vec<String>,
}

#[derive(Args)]
#[command(after_help = "\
Examples:
  approvalctl pending
  approvalctl pending --workspace acme
  approvalctl pending --output json | jq -r '.approvals[].id'")]
pub struct Pending {
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
Examples:
  approvalctl list
  approvalctl list --state denied --state revoked --limit 20
  approvalctl list --person alice
  approvalctl list --counted-as never-used --since 2026-10-01
  approvalctl list --action delete_workspace --output json
  approvalctl list --since 2026-10-01 --until 2027-01-01 --output csv \\
    > q4.csv")]
pub struct List {
    #[command(flatten)]
    filter: Filter,
    /// Only this state; can be repeated. `allowed` selects the uses of budgets.
    #[arg(long = "state", value_enum, value_name = "STATE")]
    states: Vec<State>,
    /// Only what `stats` counts as this. Like there, the dates then apply only to the time of the
    /// request.
    #[arg(long, value_name = "FIGURE", value_parser = category_parser(), conflicts_with = "states")]
    counted_as: Option<Category>,
    /// Only what this person requested, decided or changed. A complete address or principal means
    /// that person, and other text matches any part of a name.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    person: String,
    /// Only those requested on behalf of exactly this name.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    on_behalf_of: String,
    /// Only those requested or run since this date (midnight in UTC) or time (RFC 3339).
    #[arg(long, value_name = "DATE", value_parser = record::parse_time)]
    since: Option<Timestamp>,
    /// Only those requested or run before this date or time. That day is not included.
    #[arg(long, value_name = "DATE", value_parser = record::parse_time)]
    until: Option<Timestamp>,
    /// Show at most this many, newest first [default: 50 as text in a terminal, otherwise all]
    #[arg(long, value_name = "NUMBER")]
    limit: Option<NonZeroUsize>,
    /// Only approvals requested before the one with this id.
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    before: String,
    /// Continue a list with the same filters. Text for a terminal stops after one page or five
    /// seconds, and prints this token. Other output is complete.
    #[arg(long, value_name = "TOKEN", default_value = "", hide_default_value = true)]
    page_token: String,
    /// The output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Clone, Copy, Default, ValueEnum)]
enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// The API's messages as JSON.
    Json,
    /// One row for each approval or budget use, for spreadsheets.
    Csv,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum State {
    Pending,
    Approved,
    Denied,
    #[value(alias = "used")]
    Consumed,
    Expired,
    Withdrawn,
    Revoked,
    Cancelled,
    Allowed,
}

impl State {
    /// `None` for the uses of budgets, which are not approvals.
    fn of_approval(self) -> Option<ApprovalState> {
        match self {
            Self::Pending => Some(ApprovalState::Pending),
            Self::Approved => Some(ApprovalState::Approved),
            Self::Denied => Some(ApprovalState::Denied),
            Self::Consumed => Some(ApprovalState::Consumed),
            Self::Expired => Some(ApprovalState::Expired),
            Self::Withdrawn => Some(ApprovalState::Withdrawn),
            Self::Revoked => Some(ApprovalState::Revoked),
            Self::Cancelled => Some(ApprovalState::Cancelled),
            Self::Allowed => None,
        }
    }
}

fn budget_uses(states: &[State]) -> BudgetUses {
    match states {
        [] => BudgetUses::Included,
        _ if states.iter().all(|state| *state == State::Allowed) => BudgetUses::Only,
        _ if states.contains(&State::Allowed) => BudgetUses::Included,
        _ => BudgetUses::Unspecified,
    }
}

fn category_parser() -> impl TypedValueParser<Value = Category> {
    PossibleValuesParser::new(Category::ALL.iter().map(|category| category.as_str()))
        .try_map(|name| name.parse::<Category>())
}

/// The states for which to ask the server, to find a category's records.
fn states_of(category: Category) -> Vec<State> {
    if category == Category::Allowed {
        return vec![State::Allowed];
    }
    let states = category.states().iter();
    states.filter_map(|state| State::from_str(state.as_str(), true).ok()).collect()
}

impl WorkspaceFilter {
    /// A display name matches nothing, so this prints the ids that it may stand for.
    pub(crate) async fn warn_about_names(&self, authority: &Authority) {
        let names = WorkspaceNames::search(authority, &self.workspaces).await;
        for advice in self.workspaces.iter().filter_map(|text| names.suggest_ids(text)) {
            print_stderr(&format!("approvalctl: warning: {advice}"));
        }
    }

    /// Where an empty answer applies: `for payments in the namespace default`.
    pub(crate) fn scope(&self, authority: &Authority) -> String {
        let names: Vec<String> = self.workspaces.iter().map(|id| quoted(id)).collect();
        if names.is_empty() {
            return authority.in_namespace();
        }
        format!("for {} {}", any_of(&names), authority.in_namespace())
    }

    pub(crate) fn workspaces(self) -> (Vec<String>, bool) {
        let include_descendants = !self.workspaces.is_empty() && !self.no_descendants;
        (self.workspaces, include_descendants)
    }
}

impl Filter {
    fn request(self, states: impl Iterator<Item = ApprovalState>) -> ListApprovalsRequest {
        let (workspace_ids, include_descendants) = self.workspace_filter.workspaces();
        ListApprovalsRequest {
            workspace_ids,
            include_descendants,
            states: states.map(i32::from).collect(),
            actions: self.actions,
            ..Default::default()
        }
    }
}

impl Pending {
    pub(crate) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;
        self.filter.workspace_filter.warn_about_names(&authority).await;

        let is_abridged = self.filter.actions.is_empty();
        let nothing =
            if self.filter.actions.is_empty() { "nothing" } else { "no matching request" };
        let scope = self.filter.workspace_filter.scope(&authority);
        let request = self.filter.request([ApprovalState::Pending].into_iter());
        let mut listed = authority.list(request, None, usize::MAX, Duration::MAX).await?;
        listed.approvals.sort_by_key(|approval| {
            (
                !reader_can_approve(approval),
                !approval.has_high_severity(),
                approval.expire_time.map(|time| (time.seconds, time.nanos)),
            )
        });

        let listing = Listing::new(&authority, &listed.approvals).await;
        output.print(&listed, || match listed.approvals.as_slice() {
            [] => format!("{nothing} is pending {scope}\n"),
            approvals => {
                let (mine, others) =
                    approvals.split_at(approvals.partition_point(reader_can_approve));
                grouped(mine, is_abridged, &listing) + &grouped(others, is_abridged, &listing)
            }
        })?;
        Ok(())
    }
}

impl List {
    pub(crate) async fn run(self) -> Result<(), CommandFailure> {
        if self.since.zip(self.until).is_some_and(|(since, until)| until <= since) {
            let why = "--until is exclusive, so it must be after --since";
            return Err(CommandFailure::new(Exit::Usage, why));
        }

        let authority = self.connection.open().await?;
        self.filter.workspace_filter.warn_about_names(&authority).await;

        let category = self.counted_as;
        let states = category.map_or(self.states, states_of);
        let request = ListApprovalsRequest {
            person: self.person,
            on_behalf_of: self.on_behalf_of,
            before_id: self.before,
            page_token: self.page_token,
            start_time: self.since.map(times::to_proto),
            end_time: self.until.map(times::to_proto),
            budget_uses: budget_uses(&states).into(),
            ..self.filter.request(states.into_iter().filter_map(State::of_approval))
        };
        let limit = self.limit.map_or(usize::MAX, NonZeroUsize::get);

        match self.output {
            Format::Text => {}
            Format::Json => {
                return Export::start(&authority, request, category, limit)
                    .await?
                    .write_json()
                    .await;
            }
            Format::Csv => {
                return Export::start(&authority, request, category, limit)
                    .await?
                    .write_csv()
                    .await;
            }
        }

        // A script would take a part of the list for all of it.
        let is_terminal = io::stdout().is_terminal();
        let timeout = if is_terminal { CALL_TIMEOUT } else { Duration::MAX };
        let size = if is_terminal && self.limit.is_none() { TERMINAL_PAGE_SIZE } else { limit };
        let listed = authority.list(request, category, size, timeout).await?;
        let listing = Listing::new(&authority, &listed.approvals).await;

        let records = HistoryRecord::all(&listed);
        paged(&match records.as_slice() {
            [] if listed.next_page_token.is_empty() => {
                format!("no matching approvals {}\n", authority.in_namespace())
            }
            records => records.iter().map(|record| history_entry(record, &listing)).collect(),
        })?;

        if records.len() < limit && !listed.next_page_token.is_empty() {
            print_stderr(&format!(
                "the list is incomplete; for older rows, add --page-token {}",
                listed.next_page_token
            ));
        }
        if self.since.or(self.until).is_some()
            && let Some(warning) = listed.deleted_until_time.map(record::retention_warning)
        {
            print_stderr(&warning);
        }
        Ok(())
    }
}

/// The pending requests, grouped. In a pipe, each request keeps its own complete line.
fn grouped(approvals: &[Approval], is_abridged: bool, listing: &Listing) -> String {
    let mut text = String::new();
    for group in display::groups::group(approvals.iter().collect(), |approval| *approval) {
        if group.len() > 1 && io::stdout().is_terminal() {
            text += &groups::text(&group, is_abridged, listing);
            continue;
        }
        for (approval, mark) in groups::marked(&group, listing) {
            let mut parts = pending(approval, listing);
            parts.extend([mark.to_owned(), row_note(approval).to_owned()]);
            text += &entry(&approval.id, parts);
        }
    }
    text
}

fn history_entry(record: &HistoryRecord<'_>, listing: &Listing) -> String {
    match record {
        HistoryRecord::Approval(approval) => entry(record.id(), past_or_pending(approval, listing)),
        HistoryRecord::BudgetUse(used) => entry(record.id(), budget_use(used)),
    }
}

fn requester(approval: &Approval) -> String {
    if approval.erase_time.is_some() {
        return display::ERASED_REQUESTER.to_owned();
    }
    let mut requester = display::RowRequester::new(approval);
    if display::title_names_user(approval) {
        requester.person.clear();
    }
    requester.text()
}

/// The operation, the time left, the requester and the reason.
fn pending(approval: &Approval, listing: &Listing) -> Vec<String> {
    let left = display::state(approval, Timestamp::now()).note;
    let details = format!("{left}, requested by {}", requester(approval));
    let operation = vec![heading(approval), listing.difference(approval)];
    let approvers = waiting_for_others(approval, quoted);
    [operation, notices(approval), vec![details, abbreviate(&approval.reason), approvers]].concat()
}

/// The same for an approval in any state, and who closed it, when and why.
fn past_or_pending(approval: &Approval, listing: &Listing) -> Vec<String> {
    let line = display::state(approval, Timestamp::now());
    let state = line.word;
    let style = colour(approval);
    let operation = format!("{style}{state:9}{style:#}  {}", heading(approval));
    let time = times::date(approval.create_time);
    let requested = format!("requested {time} by {}", requester(approval));
    let ended =
        statement(line.by.name(), &times::date(line.time), &line.note, &abbreviate(&line.reason));
    let ended = line.time.map(|_| format!("{state} {ended}")).unwrap_or_default();

    let mut approved = after("approved by ", &display::approvers(approval));
    if !approved.is_empty() {
        approved += display::shortfall(approval);
    }

    let mut parts = vec![
        operation,
        listing.difference(approval),
        requested,
        abbreviate(&approval.reason),
        approved,
        ended,
    ];
    parts.push(after("result reported ", &times::date(display::late_report_time(approval))));
    if let Some(lift) = display::lifting(approval) {
        let time = times::date(lift.time);
        let details = statement(lift.by.name(), &time, "", &abbreviate(&lift.reason));
        parts.push(format!("{} {details}", lift.word));
    }
    parts.extend(
        approval
            .notices()
            .iter()
            .filter(|notice| display::notices::is_flag_or_warning(notice))
            .map(sentence),
    );
    parts.push(row_note(approval).to_owned());
    parts
}

/// The same for a budget use. `show` takes approvals only, so the context is here too.
fn budget_use(used: &BudgetUse) -> Vec<String> {
    let state = "allowed";
    let style = state_colour(ApprovalState::Consumed);
    let context = if record::is_erased(used) {
        display::ERASED.to_owned()
    } else {
        record::context_json(used.context.as_ref()).unwrap_or_default()
    };
    vec![
        format!("{style}{state:9}{style:#}  {TITLE}{}{TITLE:#}", display::title_line(&used.title)),
        format!(
            "requested {} by {}",
            times::date(used.use_time),
            record::budget_user(used, quoted)
        ),
        abbreviate(&used.reason),
        format!("allowed {}", record::budget_share(used, quoted)),
        format!("context {}", shorten(&Sentence(&context).to_string())),
    ]
}

/// An entry after its short id: several lines in a terminal, one in a pipe.
fn entry(id: &str, mut parts: Vec<String>) -> String {
    let between = if io::stdout().is_terminal() { format!("\n{INDENT}") } else { "  ".to_owned() };
    parts.retain(|part| !part.is_empty());
    format!("{:width$}{}\n", short_id(id), parts.join(&between), width = INDENT.len())
}
