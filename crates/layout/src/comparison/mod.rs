//! Compares a request with an earlier one: the last run of its series, or else the last approved
//! request for the same workspace and action.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::{
    digest::Context,
    proto::{ActionPolicy, Approval, ApprovalState, NoticeKind},
};
use approval_display::{
    context::{self, field_name, rule_for},
    shorten::{excerpt, is_digest},
};
use approval_shell::field;
use prost_types::Timestamp;

pub use self::fold::Section;
use super::{
    block::Block,
    diff::{self, Diff},
    parameters::{Parameters, Row, is_within},
    tree::{self, Change, Node},
};

mod fold;

/// A comparison that removes more lines, and most of the earlier request, is collapsed.
const MAX_REMOVED_LINES: usize = 20;

/// The maximum number of fields that a collapsed comparison names.
const MAX_NAMED_FIELDS: usize = 5;

/// The differences between the parameters of two requests, or why they are not shown. A requester
/// chooses the title and the parameters, so neither can make a comparison vanish.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Distinguishes this from a diff within the request: `Compared with the last run`.
    pub heading: &'static str,
    /// When the earlier operation ran, or else when it was requested. `None` if none was found.
    pub time: Option<Timestamp>,
    /// The size of the diff, or why there is none. If it is collapsed, the fields that differ.
    /// Escaped.
    pub summary: String,
    /// The diff. Empty if there is none.
    pub changes: Vec<Section>,
    /// Whether to show the diff only on demand, because only digests differ, or because the
    /// requests seem unrelated. The earlier request's lines would look as if this one removed them.
    pub is_collapsed: bool,
}

impl Comparison {
    /// Compares an approval with the earlier one, if that was found. Both come with their contexts.
    ///
    /// `None` if the approval was erased, or if there is nothing to compare with and no `diff` that
    /// a reader would expect to be checked. Also `None` for most operations that already ran.
    pub fn new(
        (approval, context): (&Approval, &Context),
        earlier: Option<(&Approval, &Context)>,
        rule: &ActionPolicy,
    ) -> Option<Self> {
        if approval.erase_time.is_some() {
            return None;
        }

        let rule = &rule_for(approval, rule);
        let is_pending = approval.state() == ApprovalState::Pending;
        let run = approval.last_run();
        let (heading, not_compared) = match run {
            Some(_) => ("Compared with the last run", "Not compared with the last run"),
            None => (
                "Compared with the last approved request",
                "Not compared with the last approved request",
            ),
        };
        let earlier =
            earlier.filter(|(earlier, _)| run.is_none_or(|run| run.approval_id == earlier.id));
        let time = run.map_or_else(|| earlier?.0.create_time, |run| run.time);

        let Some((earlier, earlier_context)) = earlier else {
            return match run {
                Some(run) if run.approval_id.is_empty() => {
                    Some(Self::without_diff(not_compared, time, "A budget allowed it"))
                }
                // The terminal looks for the earlier approval only if this one is pending.
                _ if !is_pending => None,
                Some(_) => {
                    Some(Self::without_diff(not_compared, time, "Its approval is not available"))
                }
                None if !rule.diff.is_empty() => {
                    Some(Self::without_diff(not_compared, time, "None was found"))
                }
                None => None,
            };
        };
        if earlier.erase_time.is_some() {
            return Some(Self::without_diff(not_compared, time, "Its parameters were erased"));
        }
        if context == earlier_context {
            return Some(Self::without_diff(heading, time, "No differences"));
        }

        // In a series or with a `diff`, each request replaces the state that the earlier one left.
        let replaces_earlier = run.is_some() || !rule.diff.is_empty();
        // Differences from another operation would suggest that this one is new.
        let has_run = approval.notices().iter().any(|one| one.kind() == NoticeKind::AlreadyRan);
        if !replaces_earlier && has_run {
            return None;
        }
        let has_other_title = approval.title != earlier.title;
        let is_command = rule.fields.values().any(|kind| kind == field::FIELD_TYPE);
        if !replaces_earlier && is_command && has_other_title {
            // Its title is left out, because it could be mistaken for this request's.
            return Some(Self::without_diff(not_compared, time, "That was a different operation"));
        }

        let contexts = [earlier_context, context];
        let changes = changes(contexts, &rule_for(earlier, rule));
        let removes_most =
            changes.count(Change::Removed) > changes.count(Change::Same).max(MAX_REMOVED_LINES);
        let is_collapsed = !replaces_earlier
            && !is_command
            && (has_other_title
                || removes_most
                || approval.series.is_none() && only_digests_differ(contexts));
        let fields = if is_collapsed { differing_fields(contexts, rule) } else { None };
        Some(Self {
            heading,
            time,
            summary: fields.unwrap_or_else(|| changes.summary()),
            changes: fold::fold(changes.lines),
            is_collapsed,
        })
    }

    /// Compares a request with the one that an approver sent back before it. It is never collapsed
    /// and omits no field, because the requester may have changed more than was asked for.
    pub fn with_sent_back(sent_back: &Context, context: &Context, rule: &ActionPolicy) -> Self {
        let [old, new] = parse_both([sent_back, context], rule, None);
        let changes = Block::of_diff(Diff::new(Some(&old), Some(&new), diff::TIMEOUT));
        Self {
            heading: "Compared with the request that was sent back",
            summary: changes.summary(),
            changes: fold::fold(changes.lines),
            ..Self::default()
        }
    }

    fn without_diff(heading: &'static str, time: Option<Timestamp>, summary: &str) -> Self {
        Self { heading, time, summary: summary.to_owned(), ..Self::default() }
    }
}

/// `Differs in destination, rows`. The fields that the policy declares come first, so that a
/// requester cannot push them out with others. `None` if only a body's encoding differs.
fn differing_fields([earlier, context]: [&Context; 2], rule: &ActionPolicy) -> Option<String> {
    let old = rows_by_name(earlier);
    let new = rows_by_name(context);
    let all: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let mut names: Vec<&String> =
        all.into_iter().filter(|name| old.get(*name) != new.get(*name)).collect();

    let mut declared = rule.required_context.clone();
    declared.extend(rule.fields.keys().map(|name| field_name(name)));
    // A declared object can have any number of fields, so those follow the declared names.
    names.sort_by_cached_key(|name| {
        (!declared.contains(name), !declared.iter().any(|path| is_within(name, path)))
    });

    let named: Vec<String> =
        names.iter().take(MAX_NAMED_FIELDS).map(|name| excerpt(name, 0)).collect();
    match names.len() - named.len() {
        _ if named.is_empty() => None,
        0 => Some(format!("Differs in {}", named.join(", "))),
        more => Some(format!("Differs in {} and {more} more", named.join(", "))),
    }
}

/// Whether only digests have changed, as after the rotation of a secret. An old digest tells the
/// reader nothing.
fn only_digests_differ([earlier, context]: [&Context; 2]) -> bool {
    let old = rows_by_name(earlier);
    let new = rows_by_name(context);
    old != new
        && old.keys().eq(new.keys())
        && old
            .values()
            .zip(new.values())
            .filter(|(old, new)| old != new)
            .all(|(old, new)| is_digest(&old.line.text) && is_digest(&new.line.text))
}

/// Unlike a summary, this has every field, so padding cannot keep a declared one from being named.
fn rows_by_name(context: &Context) -> BTreeMap<String, Row> {
    let rows = Parameters::new(context, &ActionPolicy::default()).rows;
    rows.into_iter().map(|row| (row.name.clone(), row)).collect()
}

fn changes(contexts: [&Context; 2], rule: &ActionPolicy) -> Block {
    // The state that each request claimed to start from would repeat the earlier changes.
    let without_claims = parse_both(contexts, rule, rule.diff.first().map(String::as_str));
    let [old, new] = if without_claims[0] == without_claims[1] {
        parse_both(contexts, rule, None)
    } else {
        without_claims
    };
    Block::of_diff(Diff::new(Some(&old), Some(&new), diff::TIMEOUT))
}

fn parse_both(
    contexts: [&Context; 2],
    rule: &ActionPolicy,
    omitted_path: Option<&str>,
) -> [Node; 2] {
    contexts.map(|context| {
        let mut fields = tree::parse(context, rule);
        if let Some(path) = omitted_path {
            context::take(&mut fields, path);
        }
        Node::Object { fields, is_encoded: false }
    })
}

#[cfg(test)]
mod tests;
