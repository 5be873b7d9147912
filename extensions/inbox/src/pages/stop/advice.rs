//! What a person can do if their stop matches nobody.

use approval_api::proto::StopSuggestions;
use approval_core::approval::stop_match::UnknownPart;
use approval_display::{
    capitalised,
    stop_input::{Intent, StopInput},
    stop_warning,
};
use approval_service::proto::links::link;

use super::CONFIRM_PATH;
use crate::{auth::current_user::CurrentUser, view::text};

/// A link to the preview of a stop.
pub(super) struct Choice {
    /// For a [`text::sentence`].
    pub(super) label: String,
    pub(super) link: String,
}

pub(super) struct Advice {
    /// For a [`text::sentence`].
    pub(super) text: String,
    pub(super) choices: Vec<Choice>,
}

impl Advice {
    pub(super) fn new(
        user: &CurrentUser,
        input: &StopInput,
        unknown: UnknownPart,
        suggestions: &StopSuggestions,
    ) -> Self {
        let (field, typed) = match unknown {
            UnknownPart::Workspace => ("workspace", &input.workspace),
            UnknownPart::Namespace if input.requester.is_empty() => ("workspace", &input.workspace),
            UnknownPart::Namespace | UnknownPart::Requester => ("requester", &input.requester),
        };
        let misread = format!(
            "{} is read as the name of one {field}, and nobody matched.",
            text::name(typed)
        );

        match Intent::of(typed) {
            Some(Intent::Everybody) => Self::for_everybody(user, &misread),
            Some(Intent::Several) => Self {
                text: format!("{misread} To stop several, stop one after the other."),
                choices: Vec::new(),
            },
            None => Self {
                text: capitalised(stop_warning(unknown, !input.workspace.is_empty())) + ".",
                choices: similar_stops(user, input, suggestions),
            },
        }
    }

    /// Offers the widest stop, after `problem`. The person must choose it themselves.
    pub(super) fn for_everybody(user: &CurrentUser, problem: &str) -> Self {
        let everything = Choice {
            label: "Stop everything that I can stop…".to_owned(),
            link: preview_link(user, &StopInput::default()),
        };
        Self { text: format!("{problem} If you mean all of them:"), choices: vec![everything] }
    }
}

pub(super) fn preview_link(user: &CurrentUser, input: &StopInput) -> String {
    let mut fields =
        vec![("requester", input.requester.as_str()), ("workspace", input.workspace.as_str())];
    fields.retain(|(_, value)| !value.is_empty());
    link(CONFIRM_PATH, &user.namespace, &fields)
}

fn similar_stops(
    user: &CurrentUser,
    input: &StopInput,
    suggestions: &StopSuggestions,
) -> Vec<Choice> {
    let workspaces = suggestions.similar_workspace_ids.iter();
    let workspaces =
        workspaces.map(|id| (id, StopInput { workspace: id.clone(), ..input.clone() }));
    let requesters = suggestions.similar_requesters.iter();
    let requesters =
        requesters.map(|name| (name, StopInput { requester: name.clone(), ..input.clone() }));

    let choices = workspaces.chain(requesters).map(|(name, input)| Choice {
        label: format!("Did you mean {}?", text::name(name)),
        link: preview_link(user, &input),
    });
    choices.collect()
}
