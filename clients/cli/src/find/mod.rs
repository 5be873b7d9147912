//! Finds an approval by id, partial id, link or workspace.

use approval_api::{
    escape::quoted,
    names::{Namespace, WorkspaceId},
};
use approval_client::proto::{Approval, ApprovalState};
use approval_core::approval::id_suffix::IdSuffix;
use approval_display as display;
use approval_display::{SHORT_ID_DIGITS, requester, short_id};
use jiff::Timestamp;
use reqwest::Url;
use uuid::Uuid;

use self::lookup::MAX_SEARCHED_APPROVALS;
use super::{
    authority::Authority,
    exit::{CommandFailure, Exit},
    output::{
        describe::{after, row_note, title},
        listing::Listing,
        wrap::INDENT,
    },
    workspace::names::WorkspaceNames,
};

mod lookup;

/// The approvals for which the name of their workspace can stand.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub(super) states: &'a [ApprovalState],
    /// The caller's principal, if a pending request must have the caller's approval.
    pub(super) pending_approved_by: Option<&'a str>,
}

impl<'a> Wanted<'a> {
    fn in_states(states: &'a [ApprovalState]) -> Self {
        Self { states, pending_approved_by: None }
    }

    fn matches(self, approval: &Approval) -> bool {
        match (approval.state(), self.pending_approved_by) {
            (ApprovalState::Pending, Some(caller)) => display::is_approved_by(approval, caller),
            (state, _) => self.states.contains(&state),
        }
    }

    /// `pending or approved`.
    fn describe(self) -> String {
        let words = self.states.iter().map(|state| match (state, self.pending_approved_by) {
            (ApprovalState::Pending, Some(_)) => "pending with your approval",
            _ => display::state_word(*state),
        });
        words.collect::<Vec<_>>().join(" or ")
    }
}

/// A reference to an approval, as the user typed it.
#[derive(Clone)]
pub(super) struct ApprovalRef {
    text: String,
    /// The lower-case digits without dashes, if it can be an id. Otherwise empty.
    digits: String,
    /// Set if it is the link to a request's page.
    link_namespace: Option<Namespace>,
}

impl ApprovalRef {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if let Some((id, namespace)) = parse_link(text) {
            let namespace = Namespace::parse(&namespace)
                .map_err(|error| format!("the link's namespace {error}"))?;
            let digits = id.simple().to_string();
            return Ok(Self { text: id.to_string(), digits, link_namespace: Some(namespace) });
        }
        WorkspaceId::parse(text).map_err(|error| error.to_string())?;
        let digits = IdSuffix::parse(text).map(|id| id.digits().to_owned()).unwrap_or_default();
        Ok(Self { text: text.to_owned(), digits, link_namespace: None })
    }

    /// The approvals that it may refer to.
    fn candidates<'a>(&self, approvals: &'a [Approval], wanted: Wanted<'_>) -> Vec<&'a Approval> {
        let (by_id, others): (Vec<_>, Vec<_>) =
            approvals.iter().partition(|approval| self.is_part_of(&approval.id));
        if !by_id.is_empty() && self.digits.len() >= SHORT_ID_DIGITS {
            return by_id;
        }
        let in_workspace = others
            .into_iter()
            .filter(|approval| approval.workspace_id == self.text && wanted.matches(approval));
        by_id.into_iter().chain(in_workspace).collect()
    }

    fn is_part_of(&self, id: &str) -> bool {
        let id = id.replace('-', "");
        !self.digits.is_empty() && (id.starts_with(&self.digits) || id.ends_with(&self.digits))
    }
}

/// The id and the namespace in `https://HOST/approvals/ID?namespace=NAME`. The host is dropped,
/// because anybody can send a link, and the token must go only to the configured server.
fn parse_link(text: &str) -> Option<(Uuid, String)> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    let id = Uuid::try_parse(url.path().strip_prefix("/approvals/")?).ok()?;
    match url.query_pairs().find(|(name, _)| name == "namespace") {
        Some((_, namespace)) => Some((id, namespace.into_owned())),
        None => Some((id, Namespace::default_namespace().to_string())),
    }
}

/// Runs a step for each approval. The exit code is that of the first failure.
pub(super) async fn for_each_approval(
    approvals: &[ApprovalRef],
    act: impl AsyncFn(usize, &ApprovalRef) -> Result<(), CommandFailure>,
) -> Result<(), CommandFailure> {
    let mut first = None;
    for (index, target) in approvals.iter().enumerate() {
        if let Err(failure) = act(index, target).await {
            let failure = failure.about(&quoted(&target.text));
            failure.report();
            first.get_or_insert(failure.exit);
        }
    }
    first.map_or(Ok(()), |exit| Err(CommandFailure::already_reported(exit)))
}

impl Authority {
    /// The same connection, in the target's namespace if the target is a link.
    pub(super) fn for_target(&self, target: &ApprovalRef) -> Self {
        match &target.link_namespace {
            Some(namespace) => Self { namespace: namespace.to_string(), ..self.clone() },
            None => self.clone(),
        }
    }

    /// Finds the approval. Approvals in these states come first.
    pub(super) async fn find(
        &self,
        target: &ApprovalRef,
        states: &[ApprovalState],
    ) -> Result<Approval, CommandFailure> {
        self.find_wanted(target, Wanted::in_states(states)).await
    }

    pub(super) async fn find_wanted(
        &self,
        target: &ApprovalRef,
        wanted: Wanted<'_>,
    ) -> Result<Approval, CommandFailure> {
        let Ok(id) = Uuid::parse_str(&target.digits) else {
            return self.search(target, wanted).await;
        };
        match self.get(&id.to_string()).await {
            // Workspaces can have such ids, too.
            Err(unknown) if unknown.exit == Exit::Failure && target.link_namespace.is_none() => {
                match self.search(target, wanted).await {
                    Err(failure) if failure.exit != Exit::Usage => Err(unknown),
                    found => found,
                }
            }
            known => known,
        }
    }

    async fn search(
        &self,
        target: &ApprovalRef,
        wanted: Wanted<'_>,
    ) -> Result<Approval, CommandFailure> {
        let mut is_whole_history = false;
        let mut found: Vec<Approval> = Vec::new();
        for states in [wanted.states, &[]] {
            // A workspace stands only for approvals in the wanted states.
            if states.is_empty() && target.digits.is_empty() {
                break;
            }

            let listed = self.possible_matches(target, states).await;
            let listed = listed.map_err(|failure| match failure.exit {
                Exit::Refused => failure.with_advice(
                    "if you may not list approvals, use the full id instead of a workspace or a \
                     short id",
                ),
                _ => failure,
            })?;
            is_whole_history = listed.is_whole_history;

            let candidates = target.candidates(&listed.approvals, wanted);
            let is_by_id = candidates.iter().any(|one| target.is_part_of(&one.id));
            if is_by_id || found.is_empty() {
                found = candidates.into_iter().cloned().collect();
            }
            // A short id in any state comes before a workspace. Otherwise a requester could close
            // a request, and make another in a workspace that is named after its id.
            if is_by_id || !found.is_empty() && target.digits.len() < SHORT_ID_DIGITS {
                break;
            }
        }

        match found.as_slice() {
            [] => {}
            // A list lacks the details that come from stops and earlier requests.
            [one] => return self.get(&one.id).await,
            several => return Err(ambiguous(target, several, &Listing::new(self, several).await)),
        }

        let failure = unknown(self, target, wanted, is_whole_history);
        match WorkspaceNames::search(self, [&target.text]).await.suggest_ids(&target.text) {
            Some(advice) => Err(failure.with_advice(&advice)),
            None => Err(failure),
        }
    }
}

fn ambiguous(target: &ApprovalRef, approvals: &[Approval], listing: &Listing) -> CommandFailure {
    let lines = approvals.iter().map(|approval| {
        // If the user typed a short id, showing short ids would not disambiguate.
        let id = if target.digits.len() < SHORT_ID_DIGITS {
            short_id(&approval.id)
        } else {
            &approval.id
        };
        let state = display::state(approval, Timestamp::now());
        let title = title(approval);
        let word = state.word;
        let by = requester(approval);
        let note = after(", ", &state.note);
        let own = after("; ", row_note(approval));
        let difference = after(&format!("\n{INDENT}"), &listing.difference(approval));
        format!("\n{id}  {word}  {title}{note}, requested by {by}{own}{difference}")
    });
    let lines: String = lines.collect();
    let message = format!("{} is ambiguous; use one of these ids:{lines}", quoted(&target.text));
    CommandFailure::new(Exit::Usage, message)
}

fn unknown(
    authority: &Authority,
    target: &ApprovalRef,
    wanted: Wanted<'_>,
    is_whole_history: bool,
) -> CommandFailure {
    let states = wanted.describe();
    let text = quoted(&target.text);
    let place = authority.in_namespace();
    let mut message =
        format!("no approval that you can see {place} is {states} in workspace {text}");
    if is_whole_history {
        message.push_str(", and none has this short id");
    } else if !target.digits.is_empty() {
        message.push_str(&format!(
            ", and no open approval or any of the newest {MAX_SEARCHED_APPROVALS} has this \
             short id; for an older one, use the full id from `{}`",
            authority.suggest("list --output json")
        ));
    }
    CommandFailure::new(Exit::Failure, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0198c0de-0000-7abc-8def-00112233aabb";

    fn named(text: &str) -> ApprovalRef {
        ApprovalRef::parse(text).unwrap()
    }

    #[test]
    fn id_matches_by_prefix_or_suffix() {
        for text in
            ["0198c0de", "0198C0DE-0000-7", "0198c0de00007", "2233aabb", "aabb", "3AABB", ID]
        {
            assert!(named(text).is_part_of(ID), "{text}");
        }
        let one_more = format!("{ID}0");
        for text in
            ["c0de", "0198c0df", "aab0", "7abc", "019", "abb", "----", "0198c0de%", &one_more]
        {
            assert!(!named(text).is_part_of(ID), "{text}");
        }
        assert!(ApprovalRef::parse("").is_err());
    }

    #[test]
    fn short_id_wins_over_workspace_but_fewer_digits_are_ambiguous() {
        let approval = |id: &str, workspace: &str, state| {
            let id = id.to_owned();
            let workspace_id = workspace.to_owned();
            let mut approval = Approval { id, workspace_id, ..Default::default() };
            approval.set_state(state);
            approval
        };

        let pending = ApprovalState::Pending;
        let denied = ApprovalState::Denied;
        let other = "0198c0de-0000-7abc-8def-001122330000";
        let meant = |text: &str, approvals: &[Approval]| -> Vec<String> {
            let meant =
                named(text).candidates(approvals, Wanted::in_states(&[pending])).into_iter();
            meant.map(|approval| approval.id.clone()).collect()
        };

        for (text, ids) in [("2233aabb", &[ID][..]), ("aabb", &[ID, other]), ("w1", &[other])] {
            let approvals = [approval(other, text, pending), approval(ID, "w2", denied)];
            assert_eq!(meant(text, &approvals), ids, "{text}");
        }

        assert!(meant("w1", &[approval(ID, "w1", denied)]).is_empty(), "it is over");
    }
}
