//! Splits the inbox into pages. Its rows are already sorted, grouped and flagged, so the end of a
//! page cannot split a group or remove a flag.
//!
//! The list changes while somebody reads a page, so a link says where that page ended, and not how
//! many rows to skip. A row may then appear twice, but none is missed.

use std::{fmt, ops::RangeInclusive};

use uuid::Uuid;

use super::queue::{ListRow, describe_unlisted};
use crate::position::Position;

/// A group counts as one row.
const ROWS_PER_PAGE: usize = 50;

/// Where a page begins.
pub(crate) enum PageStart {
    /// Starts at 1.
    Number(usize),
    After(PageCursor),
}

/// The end of the previous page.
pub(crate) struct PageCursor {
    last_row: RowKey,
    /// The oldest and the newest request in the whole list at that time.
    known_ids: RangeInclusive<Uuid>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RowKey {
    is_for_others: bool,
    position: Position,
}

impl PageCursor {
    /// Reads what [`fmt::Display`] has written.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let [is_for_others, position, oldest, newest] = *text.split('.').collect::<Vec<_>>() else {
            return None;
        };
        let position = Position::parse(position)?;
        Some(Self {
            last_row: RowKey { is_for_others: is_for_others == "1", position },
            known_ids: Uuid::try_parse(oldest).ok()?..=Uuid::try_parse(newest).ok()?,
        })
    }

    /// Whether a row has a request that joined the list after the previous page was read. Such a
    /// request can sort above the cursor, or form a group that pulls an unseen row up there.
    fn is_new(&self, row: &ListRow) -> bool {
        row.requests().iter().any(|one| !self.known_ids.contains(&one.position.id()))
    }
}

impl fmt::Display for PageCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RowKey { is_for_others, position } = self.last_row;
        let oldest = self.known_ids.start().simple();
        let newest = self.known_ids.end().simple();
        write!(f, "{}.{position}.{oldest}.{newest}", u8::from(is_for_others))
    }
}

#[derive(Default)]
pub(crate) struct Paging {
    /// Starts at 1.
    pub(crate) number: usize,
    pub(crate) count: usize,
    pub(crate) previous: Option<String>,
    pub(crate) next: Option<String>,
    /// The requests on later pages that wait for the person: `70 more, including 2 flagged`.
    pub(crate) later: Option<String>,
}

impl Paging {
    /// Keeps the rows of one page, on which `others` follow `mine`. A start beyond the end selects
    /// the last page, because the list shrinks while people decide. `link_to` gets `None` for the
    /// first page.
    pub(crate) fn cut(
        mine: &mut Vec<ListRow>,
        others: &mut Vec<ListRow>,
        page: &PageStart,
        link_to: impl Fn(Option<PageCursor>) -> String,
    ) -> Self {
        let keys: Vec<RowKey> = row_keys(mine, false).chain(row_keys(others, true)).collect();
        let start = first_index(&keys, page);
        let end = keys.len().min(start + ROWS_PER_PAGE);

        let known_ids = id_range(mine.iter().chain(others.iter()));
        let link_to_index = |index: usize| {
            let last_row = keys[..index].last();
            link_to(last_row.map(|&last_row| PageCursor { last_row, known_ids: known_ids.clone() }))
        };
        let number = start.div_ceil(ROWS_PER_PAGE) + 1;
        let paging = Self {
            number,
            count: number + (keys.len() - end).div_ceil(ROWS_PER_PAGE),
            previous: (start > 0).then(|| link_to_index(start.saturating_sub(ROWS_PER_PAGE))),
            next: (end < keys.len()).then(|| link_to_index(end)),
            later: mine.get(end..).filter(|rows| !rows.is_empty()).map(describe_unlisted),
        };

        let mut index = 0;
        for rows in [mine, others] {
            rows.retain(|row| {
                let is_new = matches!(page, PageStart::After(cursor) if cursor.is_new(row));
                let is_listed = index < end && (index >= start || is_new);
                index += 1;
                is_listed
            });
        }
        paging
    }
}

fn row_keys(rows: &[ListRow], is_for_others: bool) -> impl Iterator<Item = RowKey> {
    rows.iter().map(move |row| RowKey { is_for_others, position: row.position() })
}

fn first_index(keys: &[RowKey], page: &PageStart) -> usize {
    let index = match page {
        PageStart::Number(number) => number.saturating_sub(1).saturating_mul(ROWS_PER_PAGE),
        PageStart::After(cursor) => keys.partition_point(|key| *key <= cursor.last_row),
    };
    let last_page = keys.len().saturating_sub(1) / ROWS_PER_PAGE;
    if index < keys.len() { index } else { last_page * ROWS_PER_PAGE }
}

fn id_range<'a>(rows: impl Iterator<Item = &'a ListRow> + Clone) -> RangeInclusive<Uuid> {
    let ids = rows.flat_map(ListRow::requests).map(|one| one.position.id());
    ids.clone().min().unwrap_or_default()..=ids.max().unwrap_or_default()
}
