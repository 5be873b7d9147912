//! The pending requests in the order in which a person should read them, with groups as one row.

use approval_display::groups;
use askama::filters::HtmlSafeOutput;

use super::{
    card::Card,
    text::{self, Html, sentence},
};

/// The maximum number of requests that the row of a group names.
const MAX_PREVIEWS: usize = 3;

/// The maximum number of requests of a group that a page lists, and that one form decides.
pub(crate) const MAX_GROUP_LINES: usize = 250;

pub(crate) enum ListRow {
    One(Box<Card>),
    Several(Group),
}

/// Requests of one requester for one action.
pub(crate) struct Group {
    pub(crate) heading: Html,
    pub(crate) link: String,
    /// The age of the request that expires first.
    pub(crate) age: String,
    /// Its time left, if that is short.
    pub(crate) expiry_warning: String,
    pub(crate) has_different_reasons: bool,
    /// The flagged ones come first.
    pub(crate) cards: Vec<Card>,
}

impl Group {
    /// `None` if there are no cards.
    pub(crate) fn new(mut cards: Vec<Card>) -> Option<Self> {
        let first = cards.first()?;
        let heading = heading_html(&groups::row_heading(&first.summary, cards.len(), text::name));
        let link = first.group_link.clone();
        let age = first.age.clone();
        let expiry_warning = first.expiry_warning.clone();
        let has_different_reasons = cards.iter().any(|card| card.reason != first.reason);

        let operations = cards.iter().map(|card| (&card.summary, &card.parameters));
        let unusual = groups::unusual(operations);
        for (card, _) in cards.iter_mut().zip(unusual).filter(|(_, is_unusual)| *is_unusual) {
            card.flags.push(groups::UNUSUAL.to_owned());
        }
        cards.sort_by_key(|card| !card.is_flagged());

        Some(Self { heading, link, age, expiry_warning, has_different_reasons, cards })
    }

    /// The flagged requests. Without any, the first ones if their titles name values, because the
    /// action alone does not say which commands are waiting.
    fn previews(&self) -> Vec<&Card> {
        let has_flagged = self.cards.iter().any(Card::is_flagged);
        let is_shown =
            |card: &&Card| if has_flagged { card.is_flagged() } else { card.title_has_values };
        self.cards.iter().filter(is_shown).take(MAX_PREVIEWS).collect()
    }

    /// The [badge](Card::quorum_badge) that all its requests have. `None` if the badges differ.
    pub(crate) fn quorum_badge(&self) -> Option<String> {
        let badge = self.cards.first()?.quorum_badge();
        self.cards.iter().all(|card| card.quorum_badge() == badge).then_some(badge)
    }

    /// How many of its requests nobody can approve.
    pub(crate) fn blocked(&self) -> usize {
        self.cards.iter().filter(|card| card.is_blocked()).count()
    }

    /// How many of its requests the person has approved.
    pub(crate) fn approved(&self) -> usize {
        self.cards.iter().filter(|card| card.buttons.has_approved()).count()
    }

    /// How many flagged requests [`Self::lines`] leaves out.
    pub(crate) fn unlisted_flagged(&self, current: &str) -> usize {
        let flagged = self.cards.iter().filter(|card| card.is_flagged()).count();
        flagged.saturating_sub(self.lines(current).len())
    }

    /// The requests to list beside the one with the id `current`: all, if it is in this group.
    pub(crate) fn lines(&self, current: &str) -> Vec<&Card> {
        if self.cards.iter().any(|card| card.id == current) {
            self.cards.iter().take(MAX_GROUP_LINES).collect()
        } else {
            self.previews()
        }
    }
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
    fn cards(&self) -> &[Card] {
        match self {
            Self::One(card) => std::slice::from_ref(&**card),
            Self::Several(group) => &group.cards,
        }
    }
}

/// Groups sorted cards. A group takes the position of its first request.
pub(crate) fn rows(cards: Vec<Card>) -> Vec<ListRow> {
    let row = |mut cards: Vec<Card>| match cards.len() {
        1 => cards.pop().map(Box::new).map(ListRow::One),
        _ => Group::new(cards).map(ListRow::Several),
    };
    groups::group(cards, |card| &card.summary).into_iter().filter_map(row).collect()
}

/// The requests that a person can approve.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) rows: Vec<ListRow>,
}

impl Queue {
    pub(crate) fn size(&self) -> usize {
        self.rows.iter().map(|row| row.cards().len()).sum()
    }

    /// The request to offer after a decision.
    pub(crate) fn next_request(&self) -> Option<&Card> {
        self.rows.first()?.cards().first()
    }
}
