//! The notices about earlier requests, for a request's page and for a group.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use approval_api::{escape::prose, proto::Notice};
use approval_display::notices::{heading, shared};
use askama::Template;

use super::{
    card::Card,
    rejected::{RejectedTitle, RejectedTitles},
};
use crate::view::{
    layout::notice_html,
    list::row::Row,
    text::{self, Html, non_empty, sentence},
};

/// The box "Earlier". It renders as nothing if it has no lines.
#[derive(Template)]
#[template(path = "earlier.html", whitespace = "minimize")]
pub(crate) struct Earlier {
    lines: Vec<Line>,
    has_warning: bool,
}

struct Line {
    /// The scope's heading. Only the first line of each scope has it.
    heading: Option<&'static str>,
    sentence: Html,
    is_warning: bool,
    is_emphasized: bool,
    link: Option<String>,
    /// The text of the link, if the page has read the request.
    title: Option<Arc<RejectedTitle>>,
    quote: Option<String>,
    /// In a group, the requests that have this notice.
    applies_to: Option<Html>,
}

impl Earlier {
    /// Leaves out the notices that the page shows elsewhere.
    pub(crate) fn of_request(
        card: &Card,
        titles: &RejectedTitles,
        is_shown: impl Fn(&Notice) -> bool,
    ) -> Self {
        let notices = card.summary.notices().iter();
        let notices = notices.filter(|notice| heading(notice).is_some() && !is_shown(notice));
        Self::new(notices.map(|notice| Line::new(notice, card, titles)).collect())
    }

    /// A group's box. It has only the notices about other operations, because the rows show the
    /// rest.
    pub(crate) fn of_group(rows: &[Row], titles: &RejectedTitles) -> Self {
        let mut lines = Vec::new();
        for one in shared(rows.iter().map(|row| &row.card.summary)) {
            let applies_to = Some(sentence(&one.applies_to(text::workspace)));
            lines.push(Line { applies_to, ..Line::new(one.notice, &rows[0].card, titles) });
        }
        Self::new(lines)
    }

    fn new(mut lines: Vec<Line>) -> Self {
        for scope in lines.chunk_by_mut(|left, right| left.heading == right.heading) {
            for line in &mut scope[1..] {
                line.heading = None;
            }
        }
        Self { has_warning: lines.iter().any(|line| line.is_warning), lines }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// The titles and the quotations, which can be long.
    pub(crate) fn quoted_texts(&self) -> Vec<&str> {
        let mut texts = Vec::new();
        for line in &self.lines {
            texts.extend(line.title.as_ref().map(|title| title.plain.as_str()));
            texts.extend(line.quote.as_deref());
        }
        texts
    }
}

impl Line {
    fn new(notice: &Notice, card: &Card, titles: &RejectedTitles) -> Self {
        Self {
            heading: heading(notice),
            sentence: notice_html(notice),
            is_warning: notice.warning,
            is_emphasized: notice.emphasized,
            link: if notice.approval_id.is_empty() { None } else { Some(card.link_to(notice)) },
            title: titles.get(notice),
            quote: non_empty(prose(notice.quote.trim())),
            applies_to: None,
        }
    }
}

/// A group's labels about other operations, for the inbox: `Action denied recently in ops`.
pub(in crate::view) fn shared_labels(rows: &[Row]) -> Vec<Html> {
    let mut workspaces: BTreeMap<&str, BTreeSet<(&str, &str)>> = BTreeMap::new();
    for row in rows {
        let summary = &row.card.summary;
        for label in &row.shared_labels {
            let workspace = (summary.workspace_id.as_str(), summary.workspace_name());
            workspaces.entry(label).or_default().insert(workspace);
        }
    }

    let mut labels = Vec::new();
    for (label, workspaces) in workspaces {
        let place = match workspaces.first() {
            Some((id, name)) if workspaces.len() == 1 => text::workspace(id, name),
            Some(_) | None => format!("{} workspaces", workspaces.len()),
        };
        labels.push(sentence(&format!("{label} in {place}")));
    }
    labels
}
