//! The cached events of one log, which all its subscribers share.
//!
//! An event carries the place of its workspace, which decides who may read it. So a move drops the
//! events below the moved workspace, including those that are being read at that moment.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::RangeInclusive,
    sync::Arc,
};

use approval_api::names::WorkspaceId;
use approval_store::log::{Position, events::LoggedEvent};

/// If more workspaces move during a read, its whole page is discarded.
const MAX_RECENT_MOVES: usize = 32;

/// Counts how often cached events have become outdated.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Generation(usize);

/// Confirmed events by revision. It can have gaps.
#[derive(Default)]
pub(super) struct EventCache {
    events: BTreeMap<i64, Arc<LoggedEvent>>,
    generation: Generation,
    /// The workspaces whose moves began the latest generations, newest first.
    recent_moves: VecDeque<WorkspaceId>,
}

impl EventCache {
    /// Take it before reading the table, and pass it to [`insert`](Self::insert).
    pub(super) fn generation(&self) -> Generation {
        self.generation
    }

    /// Adds a page, except for the events that have become outdated since it was read.
    pub(super) fn insert(&mut self, page: Vec<LoggedEvent>, read_in: Generation) {
        let missed = self.generation.0 - read_in.0;
        if missed > self.recent_moves.len() {
            return;
        }
        for logged in page {
            if !self.recent_moves.iter().take(missed).any(|moved| is_below(&logged, moved)) {
                self.events.insert(logged.revision, Arc::new(logged));
            }
        }
    }

    /// The events that follow a position, up to the first gap.
    pub(super) fn after(&self, mut position: Position) -> impl Iterator<Item = &Arc<LoggedEvent>> {
        self.events.range(position.revision + 1..).map_while(move |(_, logged)| {
            let follows = logged.previous() == position;
            position = logged.position();
            follows.then_some(logged)
        })
    }

    pub(super) fn invalidate_subtree(&mut self, moved: &WorkspaceId) {
        self.events.retain(|_, logged| !is_below(logged, moved));
        self.generation.0 += 1;
        self.recent_moves.truncate(MAX_RECENT_MOVES - 1);
        self.recent_moves.push_front(moved.clone());
    }

    pub(super) fn invalidate_all(&mut self) {
        *self = Self { generation: Generation(self.generation.0 + 1), ..Self::default() };
    }

    pub(super) fn evict(&mut self, revisions: RangeInclusive<i64>) {
        for revision in revisions {
            self.events.remove(&revision);
        }
    }
}

fn is_below(logged: &LoggedEvent, workspace: &WorkspaceId) -> bool {
    logged.path.contains(workspace) || logged.origin.contains(workspace)
}

#[cfg(test)]
pub(super) mod tests {
    use approval_core::{
        approval::{
            Entry,
            workspace::{WorkspaceEvent, WorkspaceEventKind},
        },
        test_util::example_principal,
    };

    use super::*;

    pub(in crate::feed) fn workspace(id: &str) -> WorkspaceId {
        WorkspaceId::parse(id).unwrap()
    }

    pub(in crate::feed) fn at(revision: i64) -> Position {
        Position { revision, tag: 0 }
    }

    /// An event of a workspace below `team`.
    pub(in crate::feed) fn event(revision: i64, team: &str) -> LoggedEvent {
        let path: Arc<[WorkspaceId]> = [workspace("w1"), workspace(team)].into();
        let entry = Entry::Workspace(WorkspaceEvent {
            workspace_id: workspace("w1"),
            parent_id: None,
            moved_from: None,
            paths: None,
            kind: WorkspaceEventKind::Deleted,
            tags: Default::default(),
            actor: example_principal("admin"),
            time: jiff::Timestamp::UNIX_EPOCH,
        });
        LoggedEvent {
            revision,
            tag: 0,
            follows: 0,
            entry,
            annotations: Default::default(),
            origin: path.clone(),
            path,
        }
    }

    /// The revisions that are cached if `meanwhile` happens while three events are being read.
    fn cached_after(meanwhile: impl FnOnce(&mut EventCache)) -> Vec<i64> {
        let mut cache = EventCache::default();
        cache.invalidate_subtree(&workspace("red"));
        let generation = cache.generation();
        meanwhile(&mut cache);
        cache.insert(vec![event(1, "red"), event(2, "blue"), event(3, "red")], generation);
        cache.events.into_keys().collect()
    }

    #[test]
    fn page_that_was_read_during_a_move_or_an_erasure_loses_its_outdated_events() {
        assert_eq!(cached_after(|_| ()), [1, 2, 3]);
        assert_eq!(cached_after(|cache| cache.invalidate_subtree(&workspace("blue"))), [1, 3]);
        assert!(cached_after(EventCache::invalidate_all).is_empty());
        let too_many_moves = |cache: &mut EventCache| {
            (0..=MAX_RECENT_MOVES).for_each(|_| cache.invalidate_subtree(&workspace("green")));
        };
        assert!(cached_after(too_many_moves).is_empty());
    }

    #[test]
    fn reading_stops_at_a_gap_and_at_another_history() {
        let mut cache = EventCache::default();
        cache.insert([1, 2, 4].map(|revision| event(revision, "red")).into(), cache.generation());
        assert_eq!(cache.after(at(0)).count(), 2);
        assert_eq!(cache.after(Position { revision: 1, tag: 7 }).count(), 0);
    }
}
