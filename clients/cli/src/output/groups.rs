//! Groups in the output of `pending`.

use approval_api::escape::{Visible, quoted};
use approval_client::proto::Approval;
use approval_display as display;
use approval_display::{
    RowRequester, groups,
    notices::{self, is_about_others},
    workspace_names::id_with_name,
};
use jiff::Timestamp;

use super::{
    TITLE,
    describe::{abbreviate, after, operation, row_note, sentence},
    listing::Listing,
    wrap::INDENT,
};

/// How many ordinary requests an abridged group lists.
const MAX_ORDINARY_LINES: usize = 3;

/// The requests of a group, each with a mark or an empty string. The rarest come first.
pub(crate) fn marked<'a>(
    group: &[&'a Approval],
    listing: &Listing,
) -> Vec<(&'a Approval, &'static str)> {
    let rarities = groups::unusual(group.iter().map(|one| (*one, listing.summary(one))));
    let mut ranked: Vec<_> = group.iter().copied().zip(rarities).collect();
    ranked.sort_by_key(|(_, rarity)| *rarity);

    ranked
        .into_iter()
        .map(|(approval, rarity)| {
            (approval, if rarity.is_unusual() { groups::UNUSUAL } else { "" })
        })
        .collect()
}

/// A heading, and a line for each request. `is_abridged` leaves out most requests that have neither
/// a mark nor a flag or a warning of their own.
pub(crate) fn text(group: &[&Approval], is_abridged: bool, listing: &Listing) -> String {
    let Some(first) = group.first() else { return String::new() };
    let heading = groups::row_heading(first, group.len(), quoted);
    let is_quorum_shared = display::quorum::is_shared(group.iter().copied());
    let left = if is_quorum_shared {
        display::state(first, Timestamp::now()).note
    } else {
        display::time_left(first, Timestamp::now())
    };
    let mut text = format!("{TITLE}{heading}{TITLE:#}\n");
    text += &format!("{INDENT}{left}, requested by {}\n", RowRequester::new(first).text());
    let is_reason_shared = group.iter().all(|one| one.reason == first.reason);
    if is_reason_shared && !first.reason.is_empty() {
        text += &format!("{INDENT}{}\n", abbreviate(&first.reason));
    }

    let approvers = display::quorum::waiting_for_others(first, quoted);
    let are_approvers_shared =
        group.iter().all(|one| display::quorum::waiting_for_others(one, quoted) == approvers);
    if are_approvers_shared && !approvers.is_empty() {
        text += &format!("{INDENT}{approvers}\n");
    }

    for shared in notices::shared(group.iter().copied()) {
        let applies_to = shared.applies_to(id_with_name);
        text += &format!("{INDENT}{} {applies_to}\n", sentence(shared.notice));
    }

    let mut ordinary = 0;
    for (approval, mark) in marked(group, listing) {
        let own_notices = approval.notices().iter().filter(|notice| !is_about_others(notice));
        let has_notices = own_notices.clone().any(notices::is_flag_or_warning);
        if mark.is_empty() && !has_notices {
            ordinary += 1;
            if is_abridged && ordinary > MAX_ORDINARY_LINES {
                continue;
            }
        }

        let mark =
            if mark.is_empty() { String::new() } else { format!("  {TITLE}[{mark}]{TITLE:#}") };
        let quorum =
            if is_quorum_shared { String::new() } else { display::quorum::clauses(approval) };
        let notes = after("; ", &quorum) + &after("; ", row_note(approval));
        text += &format!("{}{mark}{notes}\n", operation(approval));
        let difference = listing.difference(approval);
        if !difference.is_empty() {
            text += &format!("{INDENT}{difference}\n");
        }
        if has_notices {
            for notice in own_notices.map(sentence) {
                text += &format!("{INDENT}{notice}\n");
            }
        }
        if !is_reason_shared && !approval.reason.is_empty() {
            text += &format!("{INDENT}{}\n", abbreviate(&approval.reason));
        }
        let approvers = display::quorum::waiting_for_others(approval, quoted);
        if !are_approvers_shared && !approvers.is_empty() {
            text += &format!("{INDENT}{approvers}\n");
        }
    }

    if is_abridged && ordinary > MAX_ORDINARY_LINES {
        let others = ordinary - MAX_ORDINARY_LINES;
        let action = Visible(&first.action);
        text += &format!("{INDENT}and {others} more: list them with --action {action}\n");
    }
    text
}
