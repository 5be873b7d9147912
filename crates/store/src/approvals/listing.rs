//! Lists of approvals and budget uses, in pages.

use std::{cmp::Reverse, collections::HashSet};

use approval_api::names::{Action, Namespace, OnBehalfOf, Principal, WorkspaceId};
use approval_core::approval::{
    ApprovalKey, ApprovalView, State, budget::BudgetUseEvent, category::Category,
    id_suffix::IdSuffix, people::filter::PersonFilter, period::Period, stop::Stop,
};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    newest::{ListSource, ListedApproval, newest, newest_that_ran},
    uses,
};
use crate::{
    Lease, Store, StoreError, approvals,
    client::read_limit::ReadLimit,
    log::{self, Log},
    subtrees::Subtrees,
    workspaces::{self, is_below},
};

/// Selects approvals. An empty list selects all.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub workspaces: Selection,
    /// The roots of the subtrees that the reader may see, which limit `workspaces`. `None` if the
    /// reader may see everything.
    pub visible_roots: Option<Vec<WorkspaceId>>,
    pub states: Vec<State>,
    /// Applies in addition to `states` and `budget_uses`, which determine the indexes to read.
    pub category: Option<Category>,
    pub actions: Vec<Action>,
    /// The requester, or anybody who has decided or changed the approval.
    pub person: Option<PersonFilter>,
    /// The principals whose budget uses also count as that person's, unless they were erased.
    pub alias_users: Vec<Principal>,
    /// An exact name.
    pub on_behalf_of: Option<OnBehalfOf>,
    pub id_suffix: Option<IdSuffix>,
    pub period: Period,
    /// Whether to leave out the approvals that only ran in the period, as statistics do.
    pub is_by_request_time: bool,
    pub budget_uses: BudgetUses,
}

impl Filter {
    /// Selects the approvals that are pending, or approved and unused.
    pub fn open_in(workspaces: Selection) -> Self {
        Self { workspaces, states: vec![State::Pending, State::Approved], ..Self::default() }
    }
}

/// Whether a list has budget uses. They have no state, so [`Filter::states`] does not apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BudgetUses {
    #[default]
    Excluded,
    Included,
    Only,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Selection {
    /// All workspaces, including those that are not in the tree.
    #[default]
    All,
    These(Vec<WorkspaceId>),
    /// These workspaces and their descendants.
    Below(Vec<WorkspaceId>),
}

impl Selection {
    /// The selection that a request's filter asks for.
    pub fn of(asked: &[WorkspaceId], include_descendants: bool) -> Self {
        match (asked, include_descendants) {
            ([], _) => Self::All,
            (asked, false) => Self::These(asked.to_vec()),
            (asked, true) => Self::Below(asked.to_vec()),
        }
    }

    /// The workspaces that a stop covers.
    pub fn of_stop(stop: &Stop) -> Self {
        if stop.is_everywhere() { Self::All } else { Self::Below(vec![stop.workspace_id.clone()]) }
    }

    /// The part of the selection that is in the subtrees of `roots`, or all of it without roots.
    /// Use the result only in the snapshot that it was read in, because workspaces can move.
    pub(super) async fn within(
        &self,
        on: &Lease,
        namespace: &Namespace,
        roots: Option<&[WorkspaceId]>,
    ) -> Result<Self, StoreError> {
        let Some(roots) = roots else { return Ok(self.clone()) };
        let requested = match self {
            Self::All => return Ok(Self::Below(roots.to_vec())),
            Self::These(requested) | Self::Below(requested) => requested.as_slice(),
        };

        let paths = workspaces::paths(on, namespace, &[requested, roots].concat()).await?;
        let visible = requested.iter().filter(|id| is_below(&paths, id, roots));
        if matches!(self, Self::These(_)) {
            return Ok(Self::These(visible.cloned().collect()));
        }

        // Two subtrees are disjoint, or one contains the other.
        let contained_roots = roots.iter().filter(|id| is_below(&paths, id, requested));
        Ok(Self::Below(visible.chain(contained_roots).cloned().collect()))
    }
}

#[derive(Clone, Debug)]
pub struct Page {
    /// The approvals, newest first. There can be more even if the page is short or empty: see
    /// `rest`.
    pub approvals: Vec<ApprovalView>,
    /// The budget uses in the same range of ids, newest first.
    pub uses: Vec<BudgetUseEvent>,
    /// The list continues with ids below this one. `None` on the last page.
    pub rest: Option<Uuid>,
    /// The log at the time of reading. Later changes are after its head.
    pub log: Log,
    /// Set if retention has deleted part of the period: records up to this time can be missing.
    pub deleted_until: Option<Timestamp>,
}

/// With at most this many workspaces, each workspace's approvals are read through its own index
/// range.
const INITIAL_SCANNED_WORKSPACES: usize = 200;

/// The limit on scanned workspaces grows up to this number while a page finds mostly the approvals
/// of other workspaces.
const MAX_SCANNED_WORKSPACES: usize = 10_000;

/// The maximum number of approvals that are read at once.
const MAX_WINDOW_SIZE: usize = 1_000;

/// The approximate limit on approvals scanned for one page. It bounds the time per page, so a page
/// can be short or even empty before the end of the list (AIP-158).
const MAX_SCANNED_APPROVALS: usize = 10_000;

/// The maximum size of the contexts, reasons and verdicts on a page with several approvals.
const MAX_PAGE_TEXT_BYTES: i32 = 1024 * 1024;

impl Store {
    /// At most `size` approvals and budget uses older than `before`, newest first.
    pub async fn approvals(
        &self,
        namespace: &Namespace,
        filter: &Filter,
        before: Option<Uuid>,
        size: usize,
    ) -> Result<Page, StoreError> {
        // Ids have millisecond precision, so the period's last millisecond is searched too.
        let end =
            filter.period.until.map_or(Uuid::max(), |time| first_id(time.as_millisecond() + 1));
        let before = before.map_or(end, |before| before.min(end));

        let tx = self.new_snapshot().await?;
        let scan = PageScan { on: &tx, namespace, filter };
        let first_reads = async {
            // Fetch one extra approval to find out whether there is another page.
            let (log, scanned) =
                tokio::join!(biased; log::read(&tx, namespace), scan.find(before, size + 1));
            Ok((log?, scanned?))
        };
        let (log, ScanResult { mut listed, searched_to }) =
            tx.begin_snapshot_with(first_reads).await?;

        let count = count_within_byte_limit(&listed).min(size);
        let continues = count < listed.len();
        listed.truncate(count);
        let rest = if continues { listed.last().map(|last| last.id) } else { searched_to };

        let statements = [approvals::READ.as_str(), uses::READ];
        let (approvals, uses) =
            tx.end_snapshot_with(&statements, read_listed(&tx, namespace, &listed)).await?;
        let deleted_until = log.floor_time.filter(|time| filter.period.is_cut_by(*time));
        Ok(Page { approvals, uses, rest, log, deleted_until })
    }
}

/// At most `size` entries of a list without their contexts, and the start of the next page.
pub(super) async fn scan(
    on: &Lease,
    namespace: &Namespace,
    filter: &Filter,
    before: Uuid,
    size: usize,
) -> Result<(Vec<ListedApproval>, Option<Uuid>), StoreError> {
    let ScanResult { mut listed, searched_to } =
        PageScan { on, namespace, filter }.find(before, size).await?;
    listed.truncate(size);
    let rest = listed.get(size - 1).map(|last| last.id).or(searched_to);
    Ok((listed, rest))
}

/// The complete approvals and budget uses, each newest first, in one round trip.
async fn read_listed(
    on: &Lease,
    namespace: &Namespace,
    listed: &[ListedApproval],
) -> Result<(Vec<ApprovalView>, Vec<BudgetUseEvent>), StoreError> {
    let mut keys: Vec<ApprovalKey> = Vec::new();
    let mut use_ids = Vec::new();
    for one in listed {
        match one.status {
            Some(_) => keys.push((namespace.clone(), one.id)),
            None => use_ids.push(one.id),
        }
    }

    let (approvals, uses) = tokio::join!(
        biased;
        approvals::find(on, &keys, ReadLimit::NONE),
        uses::find(on, namespace, &use_ids),
    );
    Ok((approvals?.into_values().rev().collect(), uses?))
}

/// The smallest id for a Unix time in milliseconds. Ids start with that time (RFC 9562,
/// section 5.7).
pub(super) fn first_id(millisecond: i64) -> Uuid {
    Uuid::from_u128(u128::try_from(millisecond).unwrap_or(0) << 80)
}

/// How many approvals fit on a page; at least one.
fn count_within_byte_limit(listed: &[ListedApproval]) -> usize {
    let bytes = listed.iter().scan(0, |bytes: &mut i32, one| {
        *bytes = bytes.saturating_add(one.text_bytes);
        Some(*bytes)
    });
    bytes.take_while(|bytes| *bytes <= MAX_PAGE_TEXT_BYTES).count().max(1)
}

struct ScanResult {
    /// The selected approvals, newest first.
    listed: Vec<ListedApproval>,
    /// Older approvals were not searched. `None` if there are none, or enough were found.
    searched_to: Option<Uuid>,
}

/// Searches for a page.
struct PageScan<'a> {
    on: &'a Lease,
    namespace: &'a Namespace,
    filter: &'a Filter,
}

impl PageScan<'_> {
    /// Reads a window of the newest approvals older than `before`, and picks those that are
    /// selected. Continues with a larger window until `wanted` are found, or the scan limit is
    /// reached.
    async fn find(&self, mut before: Uuid, wanted: usize) -> Result<ScanResult, StoreError> {
        let roots = self.filter.visible_roots.as_deref();
        let selection = self.filter.workspaces.within(self.on, self.namespace, roots).await?;

        let mut max_workspaces = INITIAL_SCANNED_WORKSPACES;
        let mut source = self.source(&selection, max_workspaces).await?;
        let mut listed = Vec::new();
        let mut searched = 0;
        let mut in_other_workspaces: usize = 0;
        let mut size = wanted.min(MAX_WINDOW_SIZE);

        while searched < MAX_SCANNED_APPROVALS {
            let (mut window, next) = self.window(&source, before, size).await?;
            in_other_workspaces +=
                self.remove_other_workspaces(&selection, &source, &mut window).await?;
            listed.extend(window.into_iter().filter(|one| self.matches(one)));

            match next {
                Some(next) if listed.len() < wanted => before = next,
                Some(_) | None => return Ok(ScanResult { listed, searched_to: None }),
            }

            // A window looks up each workspace of its source, however few rows it returns.
            searched += size.max(source.workspaces().map_or(0, <[WorkspaceId]>::len));
            size = (4 * size).min(MAX_WINDOW_SIZE);
            if source.workspaces().is_none()
                && max_workspaces < in_other_workspaces.min(MAX_SCANNED_WORKSPACES)
            {
                max_workspaces = (4 * max_workspaces).min(MAX_SCANNED_WORKSPACES);
                source = self.source(&selection, max_workspaces).await?;
                if source.workspaces().is_some() {
                    size = wanted.min(MAX_WINDOW_SIZE);
                }
            }
        }
        Ok(ScanResult { listed, searched_to: Some(before) })
    }

    /// Applies the filter, except for its workspaces.
    fn matches(&self, one: &ListedApproval) -> bool {
        let Filter { states, category, actions, person, on_behalf_of, period, .. } = self.filter;
        let run_time = if self.filter.is_by_request_time { None } else { one.run_time };

        (states.is_empty() || one.status.is_none_or(|status| states.contains(&status.state)))
            && category.is_none_or(|category| category.includes(one.status))
            && period.includes(one.request_time, run_time)
            && (actions.is_empty() || actions.contains(&one.action))
            && person
                .as_ref()
                .is_none_or(|person| person.matches(&one.names) || self.is_by_alias_user(one))
            && on_behalf_of.as_ref().is_none_or(|name| name.as_str() == one.on_behalf_of)
            && self.filter.id_suffix.as_ref().is_none_or(|suffix| suffix.matches(one.id))
    }

    fn is_by_alias_user(&self, one: &ListedApproval) -> bool {
        let user = one.budget_user.as_deref();
        self.filter.alias_users.iter().any(|principal| Some(principal.as_str()) == user)
    }

    /// Removes the approvals of workspaces that are not selected, and returns their number.
    async fn remove_other_workspaces(
        &self,
        selection: &Selection,
        source: &ListSource,
        window: &mut Vec<ListedApproval>,
    ) -> Result<usize, StoreError> {
        let workspaces: HashSet<WorkspaceId> = match source.workspaces() {
            Some(all) => all.iter().cloned().collect(),
            None => {
                let ids = window.iter().map(|one| one.workspace.clone()).collect();
                selected(self.on, self.namespace, selection, ids).await?
            }
        };
        let count = window.len();
        window.retain(|one| workspaces.contains(&one.workspace));
        Ok(count - window.len())
    }

    /// At most `size` candidates older than `before`, newest first, and the id below which there
    /// may be more.
    ///
    /// The approvals requested in the period form a range of ids. Below that range are the
    /// approvals that were requested earlier and ran in the period.
    async fn window(
        &self,
        source: &ListSource,
        before: Uuid,
        size: usize,
    ) -> Result<(Vec<ListedApproval>, Option<Uuid>), StoreError> {
        let Self { on, namespace, filter } = *self;
        let Filter { states, person, period, budget_uses, .. } = filter;
        let with_names = person.is_some();
        let last_if_full = |window: &[ListedApproval]| window.get(size - 1).map(|last| last.id);
        // Few ids have a suffix, so reading all of them is cheaper than reading the period's runs.
        let since = if filter.id_suffix.is_some() { None } else { period.since };
        let start = since.map_or(Uuid::nil(), |time| first_id(time.as_millisecond()));
        let lists_earlier_requests = !start.is_nil()
            && !filter.is_by_request_time
            && *budget_uses != BudgetUses::Only
            && (states.is_empty() || states.contains(&State::Consumed));

        if lists_earlier_requests && before <= start {
            let window = newest_that_ran(on, namespace, *period, before, size, with_names).await?;
            let next = last_if_full(&window);
            return Ok((window, next));
        }

        let read_approvals = newest(on, namespace, source, start..before, size, with_names);
        let read_uses = uses::newest(on, namespace, source, start..before, size, with_names);
        let window = match budget_uses {
            BudgetUses::Excluded => read_approvals.await?,
            BudgetUses::Only => read_uses.await?,
            BudgetUses::Included => {
                let (approvals, uses) = tokio::join!(biased; read_approvals, read_uses);
                let mut both = approvals?;
                both.extend(uses?);
                both.sort_by_key(|one| Reverse(one.id));
                both.truncate(size);
                both
            }
        };

        let next = last_if_full(&window).or(lists_earlier_requests.then_some(start));
        Ok((window, next))
    }

    /// The smallest source that has all selected approvals.
    async fn source(
        &self,
        selection: &Selection,
        max_workspaces: usize,
    ) -> Result<ListSource, StoreError> {
        if let Some(suffix) = &self.filter.id_suffix {
            return Ok(ListSource::WithIdSuffix(suffix.clone()));
        }

        let states = &self.filter.states;
        let candidates = match selection {
            Selection::All => None,
            Selection::These(these) => Some(these.clone()),
            Selection::Below(roots) => {
                let subtrees = Subtrees { on: self.on, namespace: self.namespace, roots };
                subtrees.ids(max_workspaces).await?
            }
        };
        let candidates = candidates.filter(|all| all.len() <= max_workspaces);
        let is_open = !states.is_empty() && states.iter().all(|state| state.is_open());
        Ok(match (candidates, is_open) {
            (Some(candidates), true) => ListSource::OpenOf(candidates),
            (Some(candidates), false) => ListSource::Of(candidates),
            (None, true) => ListSource::Open,
            (None, false) => ListSource::All,
        })
    }
}

/// The ids among `ids` that the filter selects.
pub(super) async fn selected(
    on: &Lease,
    namespace: &Namespace,
    selection: &Selection,
    ids: HashSet<WorkspaceId>,
) -> Result<HashSet<WorkspaceId>, StoreError> {
    match selection {
        Selection::All => Ok(ids),
        Selection::These(these) => {
            Ok(these.iter().filter(|id| ids.contains(*id)).cloned().collect())
        }
        Selection::Below(roots) => Subtrees { on, namespace, roots }.filter(ids).await,
    }
}
