//! Lists of approvals and budget uses, in pages.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
};

use approval_api::names::{Action, Namespace, OnBehalfOf, WorkspaceId};
use approval_core::approval::{
    ApprovalKey, ApprovalView, State, budget::BudgetUseEvent, case_fold::fold, period::Period,
};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    newest::{ListSource, ListedApproval, newest, newest_that_ran},
    uses,
};
use crate::{
    Lease, Store, StoreError, approvals,
    log::{self, Log},
    workspaces::{paths, subtrees},
};

/// Selects approvals. An empty list selects all.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub workspaces: Selection,
    pub states: Vec<State>,
    pub actions: Vec<Action>,
    /// A substring of the name of a requester or approver.
    pub person: Option<OnBehalfOf>,
    pub period: Period,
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
    /// The selection of a caller who may see everything.
    pub fn of(asked: &[WorkspaceId], include_descendants: bool) -> Self {
        match (asked, include_descendants) {
            ([], _) => Self::All,
            (asked, false) => Self::These(asked.to_vec()),
            (asked, true) => Self::Below(asked.to_vec()),
        }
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

/// Up to this many workspaces, the approvals of each are read through its own index range.
const MAX_SCANNED_WORKSPACES: usize = 200;

/// The maximum number of approvals that are read at once.
const MAX_WINDOW_SIZE: usize = 1_000;

/// The approximate limit on approvals scanned for one page. It bounds the time per page, so a page
/// can be short or even empty before the end of the list (AIP-158).
const MAX_SCANNED_APPROVALS: usize = 10_000;

/// The maximum number of bytes of contexts on a page with more than one approval.
const MAX_PAGE_CONTEXT_BYTES: i32 = 1024 * 1024;

impl Store {
    /// At most `size` approvals and budget uses older than `before`, newest first.
    pub async fn approvals(
        &self,
        namespace: &Namespace,
        filter: &Filter,
        before: Option<Uuid>,
        size: usize,
    ) -> Result<Page, StoreError> {
        let tx = self.begin_snapshot().await?;
        let page = page(&tx, namespace, filter, before, size).await?;
        tx.rollback().await?;
        Ok(page)
    }
}

async fn page(
    on: &Lease,
    namespace: &Namespace,
    filter: &Filter,
    before: Option<Uuid>,
    size: usize,
) -> Result<Page, StoreError> {
    let log = log::read(on, namespace).await?;
    // Ids have millisecond precision, so the millisecond in which the period ends is searched too.
    let end = filter.period.until.map_or(Uuid::max(), |time| first_id(time.as_millisecond() + 1));
    let before = before.map_or(end, |before| before.min(end));
    // Fetch one extra approval to find out whether there is another page.
    let search = PageScan { on, namespace, filter };
    let ScanResult { mut listed, searched_to } = search.find(before, size + 1).await?;
    let count = count_within_byte_limit(&listed).min(size);
    let continues = count < listed.len();
    listed.truncate(count);
    let rest = if continues { listed.last().map(|last| last.id) } else { searched_to };
    let (approvals, uses): (Vec<_>, Vec<_>) = listed.iter().partition(|one| one.state.is_some());
    let keys: Vec<ApprovalKey> = approvals.iter().map(|one| (namespace.clone(), one.id)).collect();
    let use_ids: Vec<Uuid> = uses.iter().map(|one| one.id).collect();
    let approvals = approvals::find(on, &keys).await?.into_values().rev().collect();
    let uses = uses::find(on, namespace, &use_ids).await?;
    let deleted_until = log.floor_time.filter(|time| filter.period.is_cut_by(*time));
    Ok(Page { approvals, uses, rest, log, deleted_until })
}

/// The smallest id for a Unix time in milliseconds. Ids start with that time (RFC 9562,
/// section 5.7).
pub(super) fn first_id(millisecond: i64) -> Uuid {
    Uuid::from_u128(u128::try_from(millisecond).unwrap_or(0) << 80)
}

/// How many approvals fit on a page with their contexts; at least one.
fn count_within_byte_limit(listed: &[ListedApproval]) -> usize {
    let bytes = listed.iter().scan(0, |bytes: &mut i32, one| {
        *bytes = bytes.saturating_add(one.text_bytes);
        Some(*bytes)
    });
    bytes.take_while(|bytes| *bytes <= MAX_PAGE_CONTEXT_BYTES).count().max(1)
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
        let source = self.source().await?;
        let person = self.filter.person.as_ref().map(|person| fold(person.as_str()));
        let mut is_selected: HashMap<WorkspaceId, bool> = HashMap::new();
        let mut listed = Vec::new();
        let mut searched = 0;
        let mut size = wanted.min(MAX_WINDOW_SIZE);
        while searched < MAX_SCANNED_APPROVALS {
            let (window, next) = self.window(&source, before, size).await?;
            let unknown = window.iter().filter(|one| !is_selected.contains_key(&one.workspace));
            let unknown: HashSet<WorkspaceId> = unknown.map(|one| one.workspace.clone()).collect();
            let selection = &self.filter.workspaces;
            let unknown = Vec::from_iter(unknown);
            is_selected.extend(selected(self.on, self.namespace, selection, unknown).await?);
            listed.extend(window.into_iter().filter(|one| {
                let Filter { states, actions, period, .. } = self.filter;
                let is_about = |person: &String| fold(&one.names).contains(person);
                is_selected.get(&one.workspace) == Some(&true)
                    && (states.is_empty() || one.state.is_none_or(|state| states.contains(&state)))
                    && period.includes(one.request_time, one.run_time)
                    && (actions.is_empty() || actions.contains(&one.action))
                    && person.as_ref().is_none_or(is_about)
            }));
            match next {
                Some(next) if listed.len() < wanted => before = next,
                Some(_) | None => return Ok(ScanResult { listed, searched_to: None }),
            }
            searched += size;
            size = (4 * size).min(MAX_WINDOW_SIZE);
        }
        Ok(ScanResult { listed, searched_to: Some(before) })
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
        let start = period.since.map_or(Uuid::nil(), |time| first_id(time.as_millisecond()));
        let lists_earlier_requests = !start.is_nil()
            && *budget_uses != BudgetUses::Only
            && (states.is_empty() || states.contains(&State::Consumed));
        if lists_earlier_requests && before <= start {
            let window = newest_that_ran(on, namespace, *period, before, size, with_names).await?;
            let next = last_if_full(&window);
            return Ok((window, next));
        }
        let mut window = Vec::new();
        if *budget_uses != BudgetUses::Only {
            window = newest(on, namespace, source, start..before, size, with_names).await?;
        }
        if *budget_uses != BudgetUses::Excluded {
            let ids = last_if_full(&window).unwrap_or(start)..before;
            window.extend(uses::newest(on, namespace, source, ids, size, with_names).await?);
            window.sort_by_key(|one| Reverse(one.id));
            window.truncate(size);
        }
        let next = last_if_full(&window).or(lists_earlier_requests.then_some(start));
        Ok((window, next))
    }

    /// The smallest source that has all selected approvals.
    async fn source(&self) -> Result<ListSource, StoreError> {
        let Filter { workspaces, states, .. } = self.filter;
        let candidates = match workspaces {
            Selection::All => None,
            Selection::These(these) => Some(these.clone()),
            Selection::Below(roots) => {
                Some(subtrees(self.on, self.namespace, roots, MAX_SCANNED_WORKSPACES + 1).await?)
            }
        };
        let candidates = candidates.filter(|all| all.len() <= MAX_SCANNED_WORKSPACES);
        let is_open = !states.is_empty() && states.iter().all(|state| state.is_open());
        Ok(match (candidates, is_open) {
            (Some(candidates), true) => ListSource::OpenOf(candidates),
            (Some(candidates), false) => ListSource::Of(candidates),
            (None, true) => ListSource::Open,
            (None, false) => ListSource::All,
        })
    }
}

/// Whether each of some workspaces is selected.
pub(super) async fn selected(
    on: &Lease,
    namespace: &Namespace,
    selection: &Selection,
    ids: Vec<WorkspaceId>,
) -> Result<HashMap<WorkspaceId, bool>, StoreError> {
    Ok(match selection {
        Selection::All => ids.into_iter().map(|id| (id, true)).collect(),
        Selection::These(these) => {
            let these: HashSet<&WorkspaceId> = these.iter().collect();
            ids.into_iter().map(|id| (id.clone(), these.contains(&id))).collect()
        }
        Selection::Below(roots) => {
            let roots: HashSet<&WorkspaceId> = roots.iter().collect();
            let paths = paths(on, namespace, &ids).await?;
            let is_below = |path: &[WorkspaceId]| path.iter().any(|id| roots.contains(id));
            paths.into_iter().map(|(id, path)| (id, is_below(&path))).collect()
        }
    })
}
