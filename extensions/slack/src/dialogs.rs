//! Responds to presses. Each press asks Slack who the person is, and acts only as that person.

use std::sync::Arc;

use approval_api::{
    escape::{is_blank, quoted},
    names::Namespace,
    proto::Approval,
};
use approval_core::{approval::Decision, error::Error};
use approval_display::{notices::no_longer_gated, suggested_command};
use approval_policy::Unlisted;
use approval_service::{
    extension::{
        auth::{Caller, SlackUsers},
        limits::Limit,
    },
    proto::{fields::FieldParser, grpc_status, links::page_of},
    rpc::{ApprovalService, decide::NewVerdict},
    urls::PublicUrl,
};
use approval_slack_api::{ApiError, Member, ReviewTarget, Team, WebApi};
use jiff::Timestamp;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{
    modal::{Link, Modal, REASON_ID, ShownRequest},
    press::{Choice, Press},
    review::{Review, state},
};

const NOT_RECORDED: &str = "Your decision was not recorded";
const NOT_OFFERED: &str = "The dialog did not offer it. Press Review again.";

pub(crate) struct Dialogs {
    /// Has the bot token.
    pub(crate) api: WebApi,
    pub(crate) service: Arc<ApprovalService>,
    pub(crate) users: SlackUsers,
    pub(crate) public_url: Option<PublicUrl>,
}

/// Why a press had no effect, or may have had none.
enum PressError {
    /// Slack does not vouch for the user. Continues a sentence after "because".
    Unidentified(String),
    Unlisted {
        why: Unlisted,
        address: String,
    },
    /// The dialog would not offer *Approve* now. Holds the sentences that say why.
    NotOffered(String),
    Service(Error),
}

impl From<Error> for PressError {
    fn from(error: Error) -> Self {
        Self::Service(error)
    }
}

impl Dialogs {
    /// The response that goes with the acknowledgement. Without one, *Deny* would close its dialog.
    pub(crate) fn first_response(&self, press: &Press) -> Option<Value> {
        let Press::Decide { shown: Some(shown), choice: Choice::Deny { reason, .. }, .. } = press
        else {
            return None;
        };
        if is_blank(reason) {
            let errors = json!({REASON_ID: "Say why, so that the requester knows."});
            return Some(json!({"response_action": "errors", "errors": errors}));
        }

        let modal = Modal::saying("Denying… If no result appears, check the request.")
            .link(&self.link(&shown.namespace, shown.id));
        Some(json!({"response_action": "update", "view": modal.view()}))
    }

    pub(crate) async fn handle(self: Arc<Self>, press: Press, team: Team) {
        let shown = match press {
            Press::Review { user_id, trigger_id, target } => {
                self.open(&user_id, &trigger_id, &target, &team).await
            }
            // The first response has asked for a reason.
            Press::Decide { choice: Choice::Deny { reason, .. }, .. } if is_blank(&reason) => {
                Ok(())
            }
            Press::Decide { user_id, view_id, shown, choice } => {
                let outcome = match shown {
                    Some(shown) => self.outcome(&user_id, &shown, &choice, &team).await,
                    None => Modal::default().heading(NOT_RECORDED).paragraph(NOT_OFFERED),
                };
                self.update(&view_id, &outcome).await
            }
        };

        if let Err(why) = shown {
            tracing::warn!(%why, "cannot show a dialog in Slack");
        }
    }

    async fn open(
        &self,
        user_id: &str,
        trigger_id: &str,
        ReviewTarget { namespace, id }: &ReviewTarget,
        team: &Team,
    ) -> Result<(), ApiError> {
        #[derive(Deserialize)]
        struct Opened {
            view: View,
        }
        #[derive(Deserialize)]
        struct View {
            id: String,
        }

        // A trigger expires after three seconds, which a lookup and a read may exceed.
        let link = self.link(namespace, *id);
        let placeholder = Modal::saying("Loading…").link(&link);
        let arguments = json!({"trigger_id": trigger_id, "view": placeholder.view()});
        let Opened { view } = self.api.call("views.open", &arguments).await?;

        let review = match self.identify(user_id, team).await {
            Ok(caller) => self.review(&caller, namespace, *id).await.map_err(PressError::from),
            Err(refusal) => Err(refusal),
        };
        let review = match review {
            Ok(review) => review,
            Err(refusal) => {
                let modal = refusal.explain(Modal::default(), user_id).link(&link);
                return self.update(&view.id, &modal).await;
            }
        };

        match self.update(&view.id, &review.modal(&link)).await {
            Err(ApiError::Rejected(code)) if code.starts_with("invalid_") => {
                tracing::warn!(%code, %id, "Slack refused a request's dialog");
                let why = "You cannot approve this here, because Slack refused to display it.";
                self.update(&view.id, &review.modal_without_approve(why, &link)).await
            }
            updated => updated,
        }
    }

    /// Tries to record a verdict, and returns the dialog that says what happened.
    async fn outcome(
        &self,
        user_id: &str,
        shown: &ShownRequest,
        choice: &Choice,
        team: &Team,
    ) -> Modal {
        let modal = match self.decide(user_id, shown, choice, team).await {
            Ok(approval) => Modal::default()
                .heading(match choice {
                    Choice::Approve => "You approved this request",
                    Choice::Deny { asks_for_change: true, .. } => "You asked for a change",
                    Choice::Deny { asks_for_change: false, .. } => "You denied this request",
                })
                .facts(&[
                    ("State", state(&approval)),
                    ("Warning", no_longer_gated(&approval).unwrap_or_default().message),
                ]),
            Err(PressError::Service(Error::OutcomeUnknown)) => Modal::default()
                .heading("Your decision may have been recorded")
                .paragraph("The database did not confirm it. Check the request."),
            Err(refusal) => refusal.explain(Modal::default().heading(NOT_RECORDED), user_id),
        };
        modal.link(&self.link(&shown.namespace, shown.id))
    }

    async fn decide(
        &self,
        user_id: &str,
        shown: &ShownRequest,
        choice: &Choice,
        team: &Team,
    ) -> Result<Approval, PressError> {
        let caller = self.identify(user_id, team).await?;

        let (decision, reason, allow_retry) = match choice {
            Choice::Approve => {
                let current = self.review(&caller, &shown.namespace, shown.id).await?;
                match current.parameters {
                    Ok(_) if current.shown == *shown => {}
                    // The second press of a double click.
                    Err(_) if current.is_approved_by(caller.principal().as_str()) => {
                        return Ok(Approval::clone(&current.approval));
                    }
                    _ if current.shown.last_run_id != shown.last_run_id
                        && !current.shown.last_run_id.is_empty() =>
                    {
                        return Err(Error::Stale.into());
                    }
                    Ok(_) => return Err(PressError::NotOffered(NOT_OFFERED.to_owned())),
                    Err(why) => return Err(PressError::NotOffered(why)),
                }
                (Decision::Approve, "", false)
            }
            // The service's checks are all that a dialog with *Deny* depends on.
            Choice::Deny { reason, asks_for_change } => {
                (Decision::Deny, reason.as_str(), *asks_for_change)
            }
        };

        let ShownRequest { namespace, id, request_hash, last_run_id, .. } = shown;
        let verdict = FieldParser::run(|fields| {
            NewVerdict::parse(
                fields,
                Some(decision),
                allow_retry,
                reason,
                request_hash,
                last_run_id,
            )
        })?;
        Ok(self.service.record_verdict(caller, namespace, *id, verdict).await?)
    }

    /// Nothing is cached, so a deactivated user cannot use a dialog that is still open.
    async fn identify(&self, user_id: &str, team: &Team) -> Result<Caller, PressError> {
        #[derive(Deserialize)]
        struct Found {
            user: Member,
        }

        let member = match self.api.call::<Found>("users.info", &json!({"user": user_id})).await {
            Ok(found) => found.user,
            Err(why) => {
                tracing::warn!(%why, user_id, "cannot look up a Slack user");
                return Err(PressError::Unidentified(format!("looking you up failed: {why}")));
            }
        };
        if !member.is_full_member_of(team) {
            let why = "you are not an active, full member of this Slack workspace";
            return Err(PressError::Unidentified(why.to_owned()));
        }
        let Some(address) = member.address() else {
            let why = "Slack reports no e-mail address for you";
            return Err(PressError::Unidentified(why.to_owned()));
        };

        self.users.caller(user_id, address, Timestamp::now()).map_err(|why| {
            tracing::info!(%why, user_id, "refused a Slack user");
            PressError::Unlisted { why, address: address.to_owned() }
        })
    }

    async fn review(
        &self,
        caller: &Caller,
        namespace: &Namespace,
        id: Uuid,
    ) -> Result<Review, Error> {
        let share = self.service.limiter().share(Limit::Pages, caller.principal()).without_total();
        let _turn = share.turn().await;
        let request = self.service.visible(caller, namespace, id).await?;
        let reader = self.service.detailed_reader(caller, &request).await?;

        let mut quoted = Vec::new();
        for id in Review::quoted_ids(&request, &reader) {
            match self.service.visible(caller, namespace, id).await {
                Ok(earlier) => quoted.push(earlier),
                Err(Error::ApprovalNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Review::new(&request, &reader, &quoted))
    }

    async fn update(&self, view_id: &str, modal: &Modal) -> Result<(), ApiError> {
        let arguments = json!({"view_id": view_id, "view": modal.view()});
        self.api.call::<IgnoredAny>("views.update", &arguments).await.map(drop)
    }

    fn link(&self, namespace: &Namespace, id: Uuid) -> Link {
        match &self.public_url {
            Some(url) => Link::Page(url.join(&page_of(namespace, &[id]))),
            None => Link::Command(suggested_command(namespace.as_str(), &format!("show {id}"))),
        }
    }
}

impl PressError {
    /// Adds the cause to a dialog. An operator needs the user's principal to fix most of them.
    fn explain(self, modal: Modal, user_id: &str) -> Modal {
        let principal = quoted(&format!("slack:{user_id}"));
        match self {
            Self::Unidentified(why) => {
                modal.paragraph(&format!("You ({principal}) cannot decide in Slack, because {why}."))
            }
            Self::Unlisted { why, address } => modal
                .paragraph(&format!(
                    "You ({principal}) cannot decide in Slack, because {why}. Send these lines to \
                     the policy's maintainer:"
                ))
                .code(&policy_lines(&principal, &address)),
            Self::NotOffered(why) => modal.paragraph(&why),
            // Somebody without a role must not learn whether the request exists.
            Self::Service(Error::ApprovalNotFound) => modal.paragraph(&format!(
                "This request does not exist, or you have no role that shows it. In Slack, you have \
                 only the roles of bindings that name {principal}."
            )),
            Self::Service(Error::Unauthenticated) => {
                modal.paragraph("Your permissions have changed or expired. Press Review again.")
            }
            Self::Service(error) => {
                let message = approval_display::capitalised(&grpc_status::message(&error));
                modal.paragraph(&format!("{message}."))
            }
        }
    }
}

/// The entry of `[[people]]` for a Slack user. JSON's strings are valid in TOML.
fn policy_lines(principal: &str, address: &str) -> String {
    let name = Value::from(address.split('@').next());
    let principal = Value::from(principal);
    let address = Value::from(address);
    format!(
        "# If this person already has an entry, extend it instead.\n\
         [[people]]\n\
         name = {name}\n\
         principals = [{principal}]  # and their other principals\n\
         aliases = [{address}]\n\
         # Then add {principal} to the principals of an approver's binding."
    )
}
