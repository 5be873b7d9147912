//! One approval as a page shows it.

use approval_api::{
    display::{
        self, Line,
        comparison::Comparison,
        notices::{Notice, notices},
        parameters::Parameters,
    },
    escape::{exact, prose},
    names::WorkspaceId,
    proto::{self, ApprovalState},
};
use approval_core::{
    approval::{Approval, State, quorum::Missing},
    policy::{Policy, severity::Severity},
};
use jiff::{SignedDuration, Timestamp};
use prost_types::Timestamp as ProtoTimestamp;

use super::{
    buttons::Buttons,
    parameters,
    text::{self, Html, sentence},
};
use crate::proto::{convert, links::page_of};

/// The time left of a request is marked if it is shorter.
const EXPIRY_WARNING_THRESHOLD: SignedDuration = SignedDuration::from_mins(30);

/// One approval for a page. All texts can be shown as they are, except the reasons of lines.
pub(in crate::inbox) struct Card {
    pub(in crate::inbox) id: String,
    pub(in crate::inbox) hash: String,
    /// The link to its page.
    pub(in crate::inbox) link: String,
    /// The title alone, for windows and labels.
    pub(in crate::inbox) title: String,
    /// Whether the title names values of the context, such as a command.
    pub(in crate::inbox) title_has_values: bool,
    pub(in crate::inbox) heading: Html,
    /// What the action does, from the policy.
    pub(in crate::inbox) effect: String,
    pub(in crate::inbox) requester: Html,
    /// The first reason. Empty: none.
    pub(in crate::inbox) reason: String,
    pub(in crate::inbox) reasons: Vec<String>,
    pub(in crate::inbox) request_time: ProtoTimestamp,
    pub(in crate::inbox) denials: String,
    pub(in crate::inbox) notices: Vec<Notice>,
    pub(in crate::inbox) is_stale: bool,
    /// The id of the run that the notices show. Empty: none.
    pub(in crate::inbox) last_run_id: String,
    pub(in crate::inbox) identifiers: Vec<(&'static str, String)>,
    pub(in crate::inbox) approvals: Vec<Line>,
    pub(in crate::inbox) state: Line,
    /// The time that is left, while it is pending.
    pub(in crate::inbox) time_left: String,
    /// Who must still approve: `one more person, of finance`. Empty if that is any one person.
    pub(in crate::inbox) missing: Html,
    pub(in crate::inbox) is_severe: bool,
    /// Whether it has other values than the rest of its group.
    pub(in crate::inbox) is_unusual: bool,
    /// What a search looks at, in lower case.
    search_text: String,
    /// How long the approval can be used.
    pub(in crate::inbox) usable: String,
    /// Why it cannot be approved, whoever tries. Empty if it can, or if nobody knows.
    pub(in crate::inbox) obstacle: String,
    pub(in crate::inbox) is_pending: bool,
    /// The state's class in the stylesheet.
    pub(in crate::inbox) colour: &'static str,
    pub(in crate::inbox) buttons: Buttons,
}

impl Card {
    /// The approval as a person sees it.
    pub(in crate::inbox) fn new(
        approval: &Approval,
        buttons: Buttons,
        policy: &Policy,
        now: Timestamp,
    ) -> Self {
        let (request, expire_time) = (&approval.request, approval.status.expire_time);
        let summary = summary(approval, policy, now);
        let rule = policy.actions().get(&request.operation.action);
        Self {
            link: page_of(&request.namespace, &[request.id]),
            effect: rule.map(|rule| rule.description.clone()).unwrap_or_default(),
            requester: sentence(&display::requester_with(&summary, text::name)),
            title_has_values: summary.title != policy.title_alone(&request.operation),
            heading: sentence(&policy.title_with(&request.operation, text::name)),
            reason: prose(&summary.reason),
            reasons: display::reasons(&summary).map(prose).collect(),
            request_time: summary.create_time.unwrap_or_default(),
            denials: display::denials(&summary),
            notices: notices(&summary),
            is_stale: summary.replace_time.is_some(),
            last_run_id: summary.last_run.as_ref().map(|run| run.id.clone()).unwrap_or_default(),
            identifiers: display::identifiers(&summary),
            approvals: display::approvals(&summary).collect(),
            state: display::state(&summary, now),
            obstacle: (summary.state() == ApprovalState::Pending)
                .then(|| policy.obstacle(approval))
                .flatten()
                .unwrap_or_default(),
            time_left: display::time_left(&summary, now),
            missing: sentence(&missing(approval, policy)),
            is_severe: policy.severity(request) == Severity::High,
            is_unusual: false,
            search_text: [&summary.title, &display::requester(&summary), &summary.reason]
                .map(|text| text.to_lowercase())
                .join("\n"),
            usable: match request.approved_ttl.as_secs() {
                3_600 => "an hour".to_owned(),
                seconds => display::length(seconds),
            },
            is_pending: summary.state() == ApprovalState::Pending,
            colour: match summary.state() {
                ApprovalState::Pending
                    if expire_time.duration_since(now) < EXPIRY_WARNING_THRESHOLD =>
                {
                    "soon"
                }
                ApprovalState::Approved | ApprovalState::Consumed => "yes",
                ApprovalState::Denied | ApprovalState::Revoked => "no",
                ApprovalState::Pending
                | ApprovalState::Expired
                | ApprovalState::Withdrawn
                | ApprovalState::Unspecified => "",
            },
            id: summary.id,
            hash: summary.request_hash,
            title: summary.title,
            buttons,
        }
    }

    /// Whether the title, the requester's name or its reason has a word, which is in lower case.
    pub(in crate::inbox) fn matches(&self, word: &str) -> bool {
        self.search_text.contains(word)
    }
}

/// Who must still approve. Empty if that is any one person, and nobody else has.
fn missing(approval: &Approval, policy: &Policy) -> String {
    let Missing { people, of_groups, groups } = approval.missing(policy.people());
    let more = if approval.status.verdicts.is_empty() { "" } else { "more " };
    let count = match people {
        0 => return String::new(),
        1 if more.is_empty() && groups.is_empty() => return String::new(),
        1 => format!("one {more}person"),
        count => format!("{count} {more}people"),
    };
    // Of each of the groups, or of any.
    let word = if of_groups == groups.len() { " and " } else { " or " };
    let groups: Vec<String> = groups.iter().map(|group| text::name(group.subject())).collect();
    match of_groups {
        0 => count,
        all if all == people => format!("{count}, of {}", groups.join(word)),
        some => format!("{count}, {some} of them of {}", groups.join(word)),
    }
}

/// The approval without its context, as it stands now.
pub(in crate::inbox) fn summary(
    approval: &Approval,
    policy: &Policy,
    now: Timestamp,
) -> proto::Approval {
    let mut summary = convert::summary(approval, policy);
    if approval.has_expired(now) {
        // The authority records it a little later.
        summary.set_state(ApprovalState::Expired);
        summary.close_time = summary.expire_time;
    }
    summary
}

/// Most requests on a summary page. Somebody has to read them all.
pub(in crate::inbox) const MAX_REVIEW_REQUESTS: usize = 20;

/// The operation in full: where it is, and its parameters.
pub(in crate::inbox) struct OperationDetails {
    /// The names of the workspace and its ancestors, from the root.
    pub(in crate::inbox) breadcrumbs: Vec<String>,
    pub(in crate::inbox) parameters: Parameters,
    /// The warning about highlighted lines. Empty: there are none.
    pub(in crate::inbox) highlights: String,
    pub(in crate::inbox) comparison: Option<Comparison>,
    /// The hosts whose addresses are links.
    pub(in crate::inbox) link_hosts: Vec<String>,
    /// Whether there are receipts, and the person may see all workspaces that this one's names.
    pub(in crate::inbox) has_receipt: bool,
    /// The workspaces whose names the person may know. None: all.
    pub(in crate::inbox) visible_workspaces: Option<Vec<WorkspaceId>>,
    /// Whom the person can stop from here, and the page that does.
    pub(in crate::inbox) stop: Option<(Html, String)>,
    /// Whether its buttons open the passkey prompt.
    pub(in crate::inbox) needs_passkey: bool,
    /// The result of an earlier approval for exactly the same, if that was used.
    pub(in crate::inbox) repeats: Option<Line>,
}

impl OperationDetails {
    /// What is folded: `52 lines of sql`.
    pub(in crate::inbox) fn folded(&self) -> Html {
        parameters::folded(&self.parameters)
    }

    /// Whether a proxy asked about a request with a body that is too large or no text.
    pub(in crate::inbox) fn hides_a_body(&self) -> bool {
        let hashes = ["request.body_sha256", "request.arguments_sha256"];
        self.parameters.rows.iter().any(|row| hashes.contains(&&*row.name))
    }

    /// Compares an approval with an earlier one.
    pub(in crate::inbox) fn new(
        approval: &Approval,
        earlier: Option<&Approval>,
        breadcrumbs: Vec<String>,
        has_receipt: bool,
        policy: &Policy,
        now: Timestamp,
    ) -> Self {
        let operation = &approval.request.operation;
        let rule = convert::presentation(policy.rule(&operation.action));
        let summary = convert::summary(approval, policy);
        // Of several calls that wait for one approval, one runs, and the others ask again.
        let is_repeated = |earlier: &&Approval| {
            approval.state() == State::Pending
                && earlier.state() == State::Consumed
                && earlier.request.operation.request_hash == operation.request_hash
        };
        let state = |earlier| display::state(&convert::summary(earlier, policy), now);
        let comparison = earlier.and_then(|earlier| {
            let earlier = (&convert::summary(earlier, policy), &earlier.request.operation.context);
            Comparison::new((&summary, &operation.context), earlier, &rule)
        });
        Self {
            breadcrumbs: breadcrumbs.iter().map(|name| exact(name)).collect(),
            parameters: Parameters::new(&operation.context, &rule),
            highlights: display::highlights(&summary),
            comparison,
            link_hosts: policy.link_hosts().to_vec(),
            has_receipt,
            visible_workspaces: None,
            stop: None,
            needs_passkey: false,
            repeats: earlier.filter(is_repeated).map(state),
        }
    }
}
