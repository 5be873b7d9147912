//! Folds the unchanged lines of a comparison. The request's own parameters are shown beside it, so
//! a fold hides nothing that will run.

use crate::{
    outline::{Outline, is_identity},
    tree::{Change, ValueLine},
};

/// Lines that stay visible before and after a changed line.
const CONTEXT_LINES: usize = 2;

/// Fewer lines are not worth a fold.
const MIN_FOLDED_LINES: usize = 4;

/// Consecutive lines that are all visible or all folded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Section {
    pub lines: Vec<ValueLine>,
    pub is_folded: bool,
}

pub(super) fn fold(lines: Vec<ValueLine>) -> Vec<Section> {
    let visible = visible(&lines);
    let mut lines = lines.into_iter();
    let mut sections: Vec<Section> = Vec::new();
    for run in visible.chunk_by(|one, next| one == next) {
        let is_folded = !run[0] && run.len() >= MIN_FOLDED_LINES;
        let run = lines.by_ref().take(run.len());
        match sections.last_mut() {
            Some(last) if !last.is_folded && !is_folded => last.lines.extend(run),
            _ => sections.push(Section { lines: run.collect(), is_folded }),
        }
    }
    sections
}

/// For each line, whether it must stay visible.
fn visible(lines: &[ValueLine]) -> Vec<bool> {
    let count = lines.len();
    let mut visible = vec![false; count];
    let Outline { parents, identities } = Outline::new(lines);
    let mut is_ancestor = vec![false; count];
    for (at, line) in lines.iter().enumerate() {
        if line.change == Change::Same {
            continue;
        }
        visible[at.saturating_sub(CONTEXT_LINES)..count.min(at + CONTEXT_LINES + 1)].fill(true);
        let mut next = parents[at];
        while let Some(parent) = next.filter(|parent| !is_ancestor[*parent]) {
            (is_ancestor[parent], next) = (true, parents[parent]);
        }
    }
    for (at, line) in lines.iter().enumerate() {
        // A Kubernetes object has its name one level further down.
        let is_metadata = line.text.trim_start() == "metadata:"
            && parents[at].is_none_or(|parent| is_ancestor[parent]);
        if is_ancestor[at] || is_metadata {
            visible[at] = true;
            visible[identities[at].unwrap_or(at)] = true;
        }
        visible[at] |= parents[at].is_none() && line.bullets == 0 && is_identity(line);
    }
    visible
}
