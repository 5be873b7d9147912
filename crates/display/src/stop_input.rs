//! Finds out what somebody meant by the names that they typed or pasted for a stop.
//!
//! An id can be any text, so the page and the terminal try the text as typed first. They use this
//! module only if that stop is refused or matches nobody. No result is empty or the wildcard, so a
//! correction never widens a stop to everybody.

use std::collections::BTreeSet;

use approval_api::{
    escape::is_invisible,
    names::{OnBehalfOf, WorkspaceId},
    proto::StopSuggestions,
};
use approval_core::approval::{
    case_fold::fold,
    people::{
        Actor, People,
        target::{Target, significant_name},
    },
    stop::EVERYWHERE,
    stop_match::Requester,
};

use crate::subject;

/// What sentences, mail programs and Markdown put around a name.
const PUNCTUATION: &str = ".,;:!?\"'`*<>()[]“”„‘’«»。";

const WORDS_FOR_EVERYBODY: [&str; 12] = [
    "all",
    "all agents",
    "all requesters",
    "all users",
    "all workspaces",
    "any",
    "anybody",
    "anyone",
    "everybody",
    "everyone",
    "everything",
    "everywhere",
];

const MAX_SIMILAR_NAMES: usize = 3;

/// How many characters a typo may add, remove, replace or swap.
const MAX_TYPO_EDITS: usize = 2;

/// Comparing two names takes quadratic time, so longer ones get no suggestions.
const MAX_COMPARED_BYTES: usize = 64;

/// The names of a stop. An empty field stands for all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopInput {
    pub workspace: String,
    pub requester: String,
}

/// What a text that matches nobody seems to ask for. One stop of a name can do neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// `Everyone`, `*`.
    Everybody,
    /// `sam, kim`.
    Several,
}

impl Intent {
    pub fn of(text: &str) -> Option<Self> {
        let words = fold(strip_punctuation(text));
        let is_wildcard = words.is_empty() && text.contains(EVERYWHERE);

        if is_wildcard || WORDS_FOR_EVERYBODY.contains(&words.as_str()) {
            Some(Self::Everybody)
        } else if words.contains([',', ';', '\n'])
            || words.contains(" and ")
            || words.split_whitespace().filter(|word| word.contains('@')).count() > 1
        {
            Some(Self::Several)
        } else {
            None
        }
    }
}

impl StopInput {
    /// The next input to try after this one was refused as invalid, or as outside the caller's
    /// role. `workspace_ids` are those that the caller knows. Repeated calls end with `None`.
    pub fn after_refusal(&self, workspace_ids: &BTreeSet<String>) -> Option<Self> {
        let requester = trim(&self.requester);
        if requester != self.requester && !requester.is_empty() {
            return Some(Self { requester: requester.to_owned(), ..self.clone() });
        }

        let trimmed = trim(&self.workspace);
        let is_invalid = WorkspaceId::parse(self.workspace.as_str()).is_err();
        let workspace = match correct_workspace(&self.workspace, workspace_ids) {
            Some(id) => id,
            None if is_invalid && trimmed != self.workspace && is_one_workspace(trimmed) => trimmed,
            None => return None,
        };
        Some(Self { workspace: workspace.to_owned(), ..self.clone() })
    }

    /// The input with the corrections that the server has suggested, if there are any.
    pub fn corrected(&self, suggestions: &StopSuggestions) -> Option<Self> {
        let mut corrected = self.clone();
        if is_one_workspace(&suggestions.corrected_workspace_id) {
            corrected.workspace.clone_from(&suggestions.corrected_workspace_id);
        }
        if !suggestions.corrected_requester.is_empty() {
            corrected.requester.clone_from(&suggestions.corrected_requester);
        }
        if corrected == *self { None } else { Some(corrected) }
    }
}

/// The one name that a stop reads from a text that may name several requesters.
///
/// A stop ignores the text around an address in angle brackets, and from a parenthesis onwards. So
/// `sam, Kim <kim@corp.example>` stops only Kim, and `sam (ops), kim (ops)` only Sam. The text is
/// not refused, because `Doe, Jane <jane@corp.example>` is one person.
pub fn only_name_read(requester: &str) -> Option<String> {
    let name = significant_name(&OnBehalfOf::parse(requester).ok()?);
    if may_be_a_list(requester) && !may_be_a_list(&name) { Some(name) } else { None }
}

/// Text after a closing parenthesis may be another name, as in `sam (ops) kim (ops)`.
fn may_be_a_list(text: &str) -> bool {
    Intent::of(text) == Some(Intent::Several) || text.contains(") ")
}

/// The known id that `typed` is, apart from its surroundings and its case. `None` if `typed` is
/// known itself, or if several ids differ only in case.
pub fn correct_workspace<'a>(typed: &str, ids: &'a BTreeSet<String>) -> Option<&'a str> {
    if !is_one_workspace(typed) || ids.contains(typed) {
        return None;
    }

    let forms = [trim(typed), strip_punctuation(typed)];
    let id = forms.iter().find_map(|form| ids.get(*form)).or_else(|| {
        let folded = forms.map(fold);
        let mut variants = ids.iter().filter(|id| folded.contains(&fold(id)));
        variants.next().filter(|_| variants.next().is_none())
    })?;
    if is_one_workspace(id) { Some(id) } else { None }
}

/// The least changed form of `typed` whose stop would match a known requester. `None` if there is
/// none, or `typed` matches itself. `reader` is the person whom lists call "you".
pub fn correct_requester(
    typed: &str,
    known: &[Requester],
    people: &People,
    reader: &Actor,
) -> Option<String> {
    let name = strip_punctuation(typed);
    let mut forms = vec![typed, trim(typed), name, strip_mailto(name)];

    // `requested by tokens:backend for sam`, as lists and messages print it.
    let printed = name.strip_prefix("requested by ").map_or(name, strip_punctuation);
    match printed.split_once(" for ").map(|(_, person)| strip_punctuation(person)) {
        Some("you") => {
            forms.extend(reader.alias.as_ref().map(|alias| alias.as_str()));
            forms.push(reader.principal.subject());
        }
        Some(person) => {
            let person = person.strip_prefix("a user named ").unwrap_or(person);
            forms.push(strip_mailto(person));
        }
        None => forms.push(printed),
    }

    let form = forms.into_iter().find(|form| {
        let Ok(name) = OnBehalfOf::parse(*form) else { return false };
        let target = Target::new(&name, people);
        known.iter().any(|one| target.reaches(&one.actor, one.on_behalf_of.as_ref()))
    })?;
    if form == typed { None } else { Some(form.to_owned()) }
}

/// The known principals, aliases and people that resemble `typed`, the most similar first.
pub fn similar_requesters(typed: &str, known: &[Requester]) -> Vec<String> {
    let mut names = BTreeSet::new();
    for Requester { actor, on_behalf_of } in known {
        names.insert(actor.principal.as_str());
        names.extend(actor.alias.as_ref().map(|alias| alias.as_str()));
        names.extend(on_behalf_of.as_ref().map(OnBehalfOf::as_str));
    }
    similar_names(typed, names)
}

/// The names that differ from `typed` by a typo, or that contain it, the most similar first.
pub fn similar_names<'a>(typed: &str, names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let typed = fold(strip_mailto(strip_punctuation(typed)));
    // Any two names that are this short are similar.
    if typed.len() <= MAX_TYPO_EDITS || typed.len() > MAX_COMPARED_BYTES {
        return Vec::new();
    }

    let mut similar: Vec<(usize, &str)> = names
        .into_iter()
        .filter(|name| *name != EVERYWHERE)
        .filter_map(|name| Some((distance(&typed, &fold(name))?, name)))
        .collect();
    similar.sort_unstable();
    similar.into_iter().take(MAX_SIMILAR_NAMES).map(|(_, name)| name.to_owned()).collect()
}

/// People leave out a principal's authenticator, and an address's domain.
fn distance(typed: &str, name: &str) -> Option<usize> {
    let mailbox = name.split_once('@').map_or(name, |(mailbox, _)| mailbox);
    let max_edits = MAX_TYPO_EDITS.min(typed.len() / 3);
    let edits = [name, subject(name), mailbox]
        .into_iter()
        .filter(|form| form.len().abs_diff(typed.len()) <= max_edits)
        .map(|form| strsim::osa_distance(typed, form))
        .min();

    match edits {
        Some(edits) if edits <= max_edits => Some(edits),
        Some(_) | None if name.contains(typed) => Some(MAX_TYPO_EDITS + 1),
        Some(_) | None => None,
    }
}

fn is_one_workspace(id: &str) -> bool {
    !id.is_empty() && id != EVERYWHERE
}

fn is_space(c: char) -> bool {
    c.is_whitespace() || c.is_control() || is_invisible(c)
}

fn trim(text: &str) -> &str {
    text.trim_matches(is_space)
}

fn strip_punctuation(text: &str) -> &str {
    text.trim_matches(|c| is_space(c) || PUNCTUATION.contains(c))
}

fn strip_mailto(text: &str) -> &str {
    match text.split_once(':') {
        Some((scheme, address)) if scheme.eq_ignore_ascii_case("mailto") => address,
        Some(_) | None => text,
    }
}

#[cfg(test)]
mod tests {
    use approval_api::names::{Alias, Principal};

    use super::*;

    fn known() -> Vec<Requester> {
        let actor = Actor::without_alias(&Principal::parse("tokens:backend").unwrap());
        ["sam@corp.example", "Doe, Jane", "agent-7", "olga@corp.example", "you"]
            .map(|name| Requester {
                actor: actor.clone(),
                on_behalf_of: OnBehalfOf::parse(name).ok(),
            })
            .into()
    }

    fn ids() -> BTreeSet<String> {
        ["payments", "Search", "SEARCH", "v1.", "*"].map(String::from).into()
    }

    fn input(workspace: &str, requester: &str) -> StopInput {
        StopInput { workspace: workspace.to_owned(), requester: requester.to_owned() }
    }

    #[test]
    fn requester_is_corrected_only_to_a_name_that_matches() {
        let reader =
            Actor::new(Principal::parse("corp:7").unwrap(), Alias::parse("olga@corp.example").ok());
        let sam = Some("sam@corp.example");

        for (typed, expected) in [
            ("tokens:backend for sam@corp.example", sam),
            ("requested by tokens:backend for sam@corp.example.", sam),
            ("sam@corp.example.", sam),
            ("MAILTO:sam@corp.example", sam),
            ("`sam@corp.example`", sam),
            ("requested by tokens:backend", Some("tokens:backend")),
            ("tokens:backend for \"Doe, Jane\"", Some("Doe, Jane")),
            ("tokens:backend for you", Some("olga@corp.example")),
            ("tokens:backend for \"a user named you\"", Some("you")),
            ("sam@corp.example", None),
            ("Doe, Jane", None),
            ("tokens:backend for kim", None),
            ("sam@corp.example, agent-7", None),
            ("Everyone", None),
            ("*", None),
            ("mailto:", None),
            ("...", None),
        ] {
            let corrected = correct_requester(typed, &known(), &People::default(), &reader);
            assert_eq!(corrected.as_deref(), expected, "{typed}");
        }
    }

    #[test]
    fn workspace_is_corrected_only_to_one_known_id() {
        for (typed, expected) in [
            ("payments ", Some("payments")),
            ("\"Payments\".", Some("payments")),
            ("v1. ", Some("v1.")),
            ("Search ", Some("Search")),
            ("search", None),
            ("payments", None),
            ("paymnets", None),
            ("* ", None),
            (" ", None),
            ("", None),
        ] {
            assert_eq!(correct_workspace(typed, &ids()), expected, "{typed:?}");
        }
    }

    #[test]
    fn refused_input_is_never_widened() {
        for (typed, expected) in [
            (input("", " sam\u{200b}"), Some(input("", "sam"))),
            (input("Payments", "sam"), Some(input("payments", "sam"))),
            (input("new\n", ""), Some(input("new", ""))),
            (input("", " "), None),
            (input("\n", "sam"), None),
            (input("*\n", ""), None),
            (input("", "sam"), None),
        ] {
            assert_eq!(typed.after_refusal(&ids()), expected, "{typed:?}");
        }
    }

    #[test]
    fn words_for_everybody_and_lists_are_recognised() {
        for text in ["Everyone", "*", " ALL.", "all workspaces"] {
            assert_eq!(Intent::of(text), Some(Intent::Everybody), "{text}");
        }
        for text in ["sam, kim", "sam and kim", "a;b", "sam@a.example kim@a.example"] {
            assert_eq!(Intent::of(text), Some(Intent::Several), "{text}");
        }
        for text in ["", "sam,", "allan", "agent 7 of Sam"] {
            assert_eq!(Intent::of(text), None, "{text}");
        }
    }

    #[test]
    fn list_that_stops_one_requester_is_recognised() {
        for (typed, expected) in [
            ("sam@corp.example, Kim Lee <kim@corp.example>", Some("kim@corp.example")),
            ("sam (ops), kim (ops)", Some("sam")),
            ("sam (ops) kim (ops)", Some("sam")),
            ("tokens:backend (ci) for sam", Some("tokens:backend")),
            // These match nobody, or the one user with that name.
            ("Sam <sam@corp.example>, Kim <kim@corp.example>", None),
            ("Doe, Jane", None),
            // Nothing that could be a name is ignored.
            ("Sam <sam@corp.example>", None),
            ("sam (via chat)", None),
            ("", None),
        ] {
            assert_eq!(only_name_read(typed).as_deref(), expected, "{typed}");
        }
    }

    #[test]
    fn typos_and_parts_of_names_get_suggestions() {
        for (typed, expected) in [
            ("agnet-7", vec!["agent-7"]),
            ("bakend", vec!["tokens:backend"]),
            ("corp.example", vec!["olga@corp.example", "sam@corp.example"]),
            ("kim", vec![]),
            ("a", vec![]),
        ] {
            assert_eq!(similar_requesters(typed, &known()), expected, "{typed}");
        }
    }
}

#[cfg(test)]
mod fuzz_tests {
    use std::iter::successors;

    use approval_api::names::Principal;
    use approval_fuzz::run;
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    const SURROUNDINGS: &[&str] = &[" ", "\n", "\u{200b}", "*", ".", "\"", "`", "<", ">", "”"];

    fn surroundings() -> impl Strategy<Value = String> {
        vec(select(SURROUNDINGS), 0..3).prop_map(|pieces| pieces.concat())
    }

    fn pasted(names: &'static [&'static str]) -> impl Strategy<Value = String> {
        (surroundings(), select(names), surroundings())
            .prop_map(|(before, name, after)| format!("{before}{name}{after}"))
    }

    #[test]
    fn corrections_end_and_never_widen_a_stop() {
        let ids: BTreeSet<String> = ["payments", "*"].map(String::from).into();
        let cases = (pasted(&["", "*", "Payments", "new"]), pasted(&["", "sam"]));
        run("refused stops", &["corrected", "unchanged"], cases, |(workspace, requester)| {
            let typed = StopInput { workspace, requester };

            let corrections: Vec<StopInput> =
                successors(typed.after_refusal(&ids), |last| last.after_refusal(&ids))
                    .take(3)
                    .collect();

            prop_assert!(corrections.len() <= 2, "at most one for each field");
            for StopInput { workspace, requester } in &corrections {
                prop_assert!(*workspace == typed.workspace || is_one_workspace(workspace));
                prop_assert_eq!(requester.is_empty(), typed.requester.is_empty());
            }
            Ok(if corrections.is_empty() { "unchanged" } else { "corrected" })
        });
    }

    #[test]
    fn pasted_name_stops_that_person_and_nobody_else() {
        let backend = Actor::without_alias(&Principal::parse("tokens:backend").unwrap());
        let known = ["sam@corp.example", "kim@corp.example"].map(|name| Requester {
            actor: backend.clone(),
            on_behalf_of: OnBehalfOf::parse(name).ok(),
        });
        let people = People::default();
        let cases = pasted(&[
            "sam@corp.example",
            "mailto:sam@corp.example",
            "requested by tokens:backend for sam@corp.example",
        ]);
        run("pasted requesters", &["stopped"], cases, |typed| {
            let name = correct_requester(&typed, &known, &people, &backend).unwrap_or(typed);

            let name = OnBehalfOf::parse(name).unwrap();
            let target = Target::new(&name, &people);
            let is_stopped =
                |one: &Requester| target.reaches(&one.actor, one.on_behalf_of.as_ref());
            prop_assert_eq!(known.each_ref().map(is_stopped), [true, false]);
            Ok("stopped")
        });
    }
}
