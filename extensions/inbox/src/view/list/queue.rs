//! The pending requests in the order in which a person should read them, with groups as one row.

use std::{collections::HashMap, ops::Range};

use approval_display::groups::{self, Rarity};
use askama::filters::HtmlSafeOutput;
use uuid::Uuid;

use super::row::Row;
use crate::{
    position::Position,
    view::{
        approval::notices::shared_labels,
        text::{self, Html, sentence},
    },
};

/// The maximum number of requests that the row of a group names.
const MAX_PREVIEWS: usize = 3;

/// The maximum number of requests of a group that a page lists, and that one form decides.
pub(crate) const MAX_GROUP_LINES: usize = 250;

/// The maximum number of lines in the list beside a request. That request's own group can add as
/// many again, so that a large group cannot push out the rows below it.
pub(crate) const MAX_SIDEBAR_LINES: usize = 50;

/// How many rows that list has below its request's row, if there are that many.
const MIN_ROWS_BELOW: usize = 5;

pub(crate) enum ListRow {
    One(Box<Row>),
    Several(Group),
}

/// Requests of one requester for one action.
pub(crate) struct Group {
    pub(crate) heading: Html,
    pub(crate) link: String,
    /// The position of its most urgent request.
    position: Position,
    /// The age of the request that expires first.
    pub(crate) age: String,
    /// That request's remaining time, if it is short.
    pub(crate) expiry_warning: Option<String>,
    pub(crate) has_different_reasons: bool,
    /// The flagged ones come first.
    pub(crate) rows: Vec<Row>,
}

impl Group {
    /// Sorts the rows. `None` if there are none.
    pub(crate) fn new(rows: Vec<Row>) -> Option<Self> {
        let first = rows.first()?;
        let heading =
            heading_html(&groups::row_heading(&first.card.summary, rows.len(), text::name));
        let link = first.group_link.clone();
        let position = first.position;
        let age = first.age.clone();
        let expiry_warning = first.card.expiry_warning.clone();
        let has_different_reasons = rows.iter().any(|row| row.reason != first.reason);

        let rows = sort_by_rarity(rows);

        Some(Self { heading, link, position, age, expiry_warning, has_different_reasons, rows })
    }

    /// The flagged requests. Without any, the first ones if their titles name values, because the
    /// action alone does not say which commands are waiting.
    fn previews(&self) -> Vec<&Row> {
        let has_flagged = self.rows.iter().any(Row::is_flagged);
        self.rows
            .iter()
            .filter(|row| if has_flagged { row.is_flagged() } else { row.title.has_values })
            .take(MAX_PREVIEWS)
            .collect()
    }

    pub(crate) fn shared_labels(&self) -> Vec<Html> {
        shared_labels(&self.rows)
    }

    pub(crate) fn has_different_quorum_badges(&self) -> bool {
        self.rows.windows(2).any(|pair| pair[0].quorum_badge != pair[1].quorum_badge)
    }

    /// The [badge](Row::quorum_badge) that all its requests have.
    pub(crate) fn quorum_badge(&self) -> Option<&str> {
        if self.has_different_quorum_badges() {
            return None;
        }
        self.rows.first()?.quorum_badge.as_deref()
    }

    /// How many of its requests nobody can approve.
    pub(crate) fn blocked(&self) -> usize {
        self.rows.iter().filter(|row| row.card.is_blocked()).count()
    }

    /// How many of its requests the person has approved.
    pub(crate) fn approved(&self) -> usize {
        self.rows.iter().filter(|row| row.card.buttons.has_approved()).count()
    }

    /// How many flagged requests [`Self::lines`] leaves out.
    pub(crate) fn unlisted_flagged(&self, current: &str) -> usize {
        let flagged = self.rows.iter().filter(|row| row.is_flagged()).count();
        flagged - self.lines(current).iter().filter(|row| row.is_flagged()).count()
    }

    /// The requests to list beside the one with the id `current`. Its own group lists more.
    pub(crate) fn lines(&self, current: &str) -> Vec<&Row> {
        match self.rows.iter().position(|row| row.card.id == current) {
            Some(index) => self.rows[window_around(index, self.rows.len())].iter().collect(),
            None => self.previews(),
        }
    }
}

/// The [`MAX_SIDEBAR_LINES`] indexes of a list that are closest to one of them.
pub(crate) fn window_around(index: usize, length: usize) -> Range<usize> {
    let last_start = length.saturating_sub(MAX_SIDEBAR_LINES);
    let start = index.saturating_sub(MAX_SIDEBAR_LINES / 2).min(last_start);
    start..length.min(start + MAX_SIDEBAR_LINES)
}

/// Puts the rarest difference first. A notice's flag counts as a difference too, so that a flag on
/// most rows cannot bury the one row that stands out.
fn sort_by_rarity(rows: Vec<Row>) -> Vec<Row> {
    let mut flag_counts: HashMap<String, usize> = HashMap::new();
    for flag in rows.iter().flat_map(|row| &row.flags) {
        if !flag.starts_with(groups::UNUSUAL) {
            *flag_counts.entry(flag.clone()).or_default() += 1;
        }
    }

    let mut ranked = Vec::new();
    for row in rows {
        let rarity = row.outlier.as_ref().map_or(Rarity::Ordinary, |outlier| outlier.rarity);
        let rank = match row.flags.iter().filter_map(|flag| flag_counts.get(flag)).min() {
            Some(&count) => rarity.min(Rarity::Unusual { differing: count, alike: count }),
            None => rarity,
        };
        ranked.push((row, rank));
    }

    ranked.sort_by_key(|(row, rank)| (!row.card.is_severe(), *rank));
    ranked.into_iter().map(|(row, _)| row).collect()
}

/// A group's heading, with its size and its requester on a second line.
pub(crate) fn heading_html(heading: &str) -> Html {
    let (action, size) = heading.split_once(": ").unwrap_or((heading, ""));
    HtmlSafeOutput(format!(
        "{} <span class=\"subtitle\">{}</span>",
        sentence(action),
        sentence(size)
    ))
}

impl ListRow {
    fn new(mut rows: Vec<Row>) -> Option<Self> {
        match rows.len() {
            1 => rows.pop().map(Box::new).map(Self::One),
            _ => Group::new(rows).map(Self::Several),
        }
    }

    pub(super) fn position(&self) -> Position {
        match self {
            Self::One(row) => row.position,
            Self::Several(group) => group.position,
        }
    }

    pub(super) fn requests(&self) -> &[Row] {
        match self {
            Self::One(row) => std::slice::from_ref(&**row),
            Self::Several(group) => &group.rows,
        }
    }

    fn line_count(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Several(group) => 1 + group.previews().len(),
        }
    }
}

/// Groups sorted rows. A group takes the position of its first request.
pub(crate) fn rows(rows: Vec<Row>) -> Vec<ListRow> {
    groups::group(rows, |row| &row.card.summary).into_iter().filter_map(ListRow::new).collect()
}

/// Counts the requests of rows that a page leaves out: `70 more, including 2 flagged`.
pub(super) fn describe_unlisted(rows: &[ListRow]) -> String {
    let unlisted: Vec<&Row> = rows.iter().flat_map(ListRow::requests).collect();
    let severe = unlisted.iter().filter(|row| row.card.is_severe()).count();
    let flagged = unlisted.iter().filter(|row| !row.is_routine()).count() - severe;
    describe_counts(unlisted.len(), severe, flagged)
}

fn describe_counts(all: usize, severe: usize, flagged: usize) -> String {
    let notable = match (severe, flagged) {
        (0, 0) => String::new(),
        (_, 0) => format!(", including {severe} of high severity"),
        (0, _) => format!(", including {flagged} flagged"),
        _ => format!(", including {severe} of high severity and {flagged} flagged"),
    };
    format!("{all} more{notable}")
}

/// The requests that a person can approve.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) rows: Vec<ListRow>,
    /// The request whose neighbours are listed. `None` for the start of the list.
    pub(crate) focus: Option<Uuid>,
    /// The further requests that have no row, because the sidebar could not list them.
    pub(crate) skipped_above: Vec<Position>,
    pub(crate) skipped_below: Vec<Position>,
    /// Whether some pending requests were not read, because they are too many or too large.
    pub(crate) is_partial: bool,
}

impl Queue {
    /// The rows that the sidebar lists.
    pub(crate) fn listed(&self) -> &[ListRow] {
        &self.rows[self.listed_range()]
    }

    /// A group takes several lines, so not all rows may fit.
    fn listed_range(&self) -> Range<usize> {
        let focused = self.rows.iter().position(|row| self.focus_in(row).is_some());
        let mut end = self.rows.len().min(focused.unwrap_or(0) + 1 + MIN_ROWS_BELOW);
        let mut start = 0;
        while self.line_count(start..end) > MAX_SIDEBAR_LINES {
            start += 1;
        }
        while end < self.rows.len() && self.line_count(start..end + 1) <= MAX_SIDEBAR_LINES {
            end += 1;
        }
        start..end
    }

    fn line_count(&self, range: Range<usize>) -> usize {
        self.rows[range].iter().map(ListRow::line_count).sum()
    }

    fn focus_in<'a>(&self, row: &'a ListRow) -> Option<&'a Row> {
        row.requests().iter().find(|one| Some(one.position.id()) == self.focus)
    }

    /// What precedes the sidebar's first row, because the most urgent requests are there.
    pub(crate) fn note_above(&self) -> Option<String> {
        let rows = &self.rows[..self.listed_range().start];
        Some(format!("Not listed above: {}", self.count_unlisted(rows, &self.skipped_above)?))
    }

    /// What follows the sidebar's last row, so that its end is not taken for the end of the inbox.
    pub(crate) fn note_below(&self) -> Option<String> {
        let rows = &self.rows[self.listed_range().end..];
        match self.count_unlisted(rows, &self.skipped_below) {
            Some(counts) => Some(format!("Not listed here: {counts}")),
            None if self.is_partial => {
                Some("Some pending requests are not listed here.".to_owned())
            }
            None => None,
        }
    }

    fn count_unlisted(&self, rows: &[ListRow], skipped: &[Position]) -> Option<String> {
        let at_least = if self.is_partial { "at least " } else { "" };

        if !skipped.is_empty() {
            // A skipped request's flags are unknown, and a partial count would play them down.
            let described = rows.iter().flat_map(ListRow::requests).map(|row| &row.position);
            let all: Vec<&Position> = described.chain(skipped).collect();
            let severe = all.iter().filter(|position| position.is_severe()).count();
            let counts = describe_counts(all.len(), severe, 0);
            Some(format!("{at_least}{counts}. The inbox shows their flags."))
        } else if !rows.is_empty() {
            Some(format!("{at_least}{}.", describe_unlisted(rows)))
        } else {
            None
        }
    }

    pub(crate) fn size(&self) -> usize {
        let described: usize = self.rows.iter().map(|row| row.requests().len()).sum();
        described + self.skipped_above.len() + self.skipped_below.len()
    }

    /// The flag of the request with this id, if it is unlike the rest of its group.
    pub(crate) fn outlier_label(&self, id: &str) -> Option<&str> {
        let row = self.rows.iter().flat_map(ListRow::requests).find(|row| row.card.id == id)?;
        Some(&row.outlier.as_ref()?.label)
    }

    /// The request to offer after a decision.
    pub(crate) fn next_request(&self) -> Option<&Row> {
        let focused = self.rows.iter().find_map(|row| self.focus_in(row));
        focused.or_else(|| self.rows.first()?.requests().first())
    }

    /// How many requests of high severity precede this one. A phone has no sidebar to show them.
    pub(crate) fn severe_above(&self, row: &Row) -> usize {
        let described = self.rows.iter().flat_map(ListRow::requests).map(|one| &one.position);
        let all = described.chain(&self.skipped_above);
        all.filter(|position| position.is_severe() && **position < row.position).count()
    }
}
