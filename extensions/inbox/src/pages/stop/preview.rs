//! Turns the names that a person has typed or picked into the stops that the red button creates.

use approval_core::{
    approval::{ApprovalView, stop_match::StopMatch},
    error::Error,
};
use approval_display::stop_input::StopInput;
use approval_service::{
    proto::fields::FieldParser,
    rpc::stop::{Impact, NewStop},
};

use super::{advice::Advice, stoppable_roots};
use crate::{Inbox, auth::current_user::CurrentUser};

pub(super) struct Preview {
    /// The names after any correction.
    pub(super) input: StopInput,
    /// The names before the correction, if they can be stopped but match nobody.
    pub(super) unmatched: Option<StopInput>,
    pub(super) impact: Impact,
    /// A few of the approvals that the stop would close.
    pub(super) examples: Vec<ApprovalView>,
    /// Set if even the corrected names match nobody.
    pub(super) advice: Option<Advice>,
}

impl Preview {
    /// Tries the names as typed, and corrects them only if they are refused or match nobody.
    pub(super) async fn read(
        inbox: &Inbox,
        user: &CurrentUser,
        typed: &StopInput,
    ) -> Result<Self, Error> {
        let CurrentUser { caller, namespace, .. } = user;
        let mut input = typed.clone();
        let mut preview = loop {
            match Self::of(inbox, user, &input).await {
                Err(error @ (Error::Invalid(_) | Error::NotAnApprover)) => {
                    let ids = inbox.service.stoppable_workspace_ids(caller, namespace).await;
                    input = input.after_refusal(&ids).ok_or(error)?;
                }
                preview => break preview?,
            }
        };
        let StopMatch::Nobody(unknown) = preview.impact.matched else { return Ok(preview) };

        let suggestions = inbox.service.stop_suggestions(caller, namespace, &input, unknown).await;
        if let Some(corrected) = input.corrected(&suggestions) {
            preview = Self { unmatched: Some(input), ..Self::of(inbox, user, &corrected).await? };
        }
        if let StopMatch::Nobody(unknown) = preview.impact.matched {
            preview.advice = Some(Advice::new(user, &preview.input, unknown, &suggestions));
        }
        Ok(preview)
    }

    async fn of(inbox: &Inbox, user: &CurrentUser, input: &StopInput) -> Result<Self, Error> {
        let stops = parse(user, &in_each_root(user, input))?;
        let (impact, examples) = inbox.service.preview_impact(&user.caller, stops).await?;
        Ok(Self { input: input.clone(), unmatched: None, impact, examples, advice: None })
    }
}

/// Without a workspace, a person whose role covers only some subtrees stops each of those.
pub(super) fn in_each_root(user: &CurrentUser, input: &StopInput) -> Vec<StopInput> {
    let roots = stoppable_roots(user);
    if roots.is_empty() || !input.workspace.is_empty() {
        return vec![input.clone()];
    }
    roots.into_iter().map(|workspace| StopInput { workspace, ..input.clone() }).collect()
}

pub(super) fn parse(user: &CurrentUser, inputs: &[StopInput]) -> Result<Vec<NewStop>, Error> {
    let stops = inputs.iter().map(|StopInput { workspace, requester }| {
        let namespace = Some(user.namespace.clone());
        FieldParser::run(|fields| NewStop::parse(fields, namespace, workspace, requester))
    });
    stops.collect()
}
