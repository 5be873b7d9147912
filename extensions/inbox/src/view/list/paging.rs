//! Splits the inbox into pages. Its rows are already sorted, grouped and flagged, so the end of a
//! page cannot split a group or remove a flag.

use super::queue::{ListRow, describe_unlisted};

/// A group counts as one row.
const ROWS_PER_PAGE: usize = 50;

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
    /// Keeps the rows of one page, on which `others` follow `mine`. A number beyond the end selects
    /// the last page, because the list shrinks while people decide.
    pub(crate) fn cut(
        mine: &mut Vec<ListRow>,
        others: &mut Vec<ListRow>,
        number: usize,
        link_to: impl Fn(usize) -> String,
    ) -> Self {
        let my_rows = mine.len();
        let count = (my_rows + others.len()).div_ceil(ROWS_PER_PAGE).max(1);
        let number = number.clamp(1, count);
        let start = (number - 1) * ROWS_PER_PAGE;
        let end = start + ROWS_PER_PAGE;
        let later = mine.get(end..).filter(|rows| !rows.is_empty()).map(describe_unlisted);

        keep_range(mine, start, end);
        keep_range(others, start.saturating_sub(my_rows), end.saturating_sub(my_rows));

        Self {
            number,
            count,
            previous: if number > 1 { Some(link_to(number - 1)) } else { None },
            next: if number < count { Some(link_to(number + 1)) } else { None },
            later,
        }
    }
}

fn keep_range(rows: &mut Vec<ListRow>, start: usize, end: usize) {
    rows.truncate(end);
    rows.drain(..start.min(rows.len()));
}
