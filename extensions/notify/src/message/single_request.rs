//! The Slack app's messages, each of which is about one request.

use approval_core::approval::{Annotations, Event, State};
use approval_display as display;
use approval_policy::Policy;
use approval_service::{
    proto::{links::page_of, notices::Background},
    urls::PublicUrl,
};
use approval_slack_api::ReviewTarget;

use super::{
    Message, RequestText,
    escape::escape,
    request_text::{current_state, summary},
};

impl Message {
    /// A request's own message in a channel. It is edited, so it may claim a state.
    pub(crate) fn of_current_state(
        request: RequestText,
        event: &Event,
        has_review_button: bool,
    ) -> Self {
        let (namespace, id) = event.approval.key();
        let has_button = has_review_button && request.is_pending();
        let review = if has_button { Some(ReviewTarget { namespace, id }) } else { None };

        let request = request.into_current_state(event);
        let fixed_subject = request.heading_without_title().to_owned();
        Self { fixed_subject, review, ..Self::about(vec![request], None) }
    }

    /// A reply to a request's own message. It claims no state, because it is never edited.
    pub(crate) fn reminder(request: &RequestText) -> Self {
        Self {
            subject: format!("Reminder: {}", escape(&request.approval.title)),
            fixed_subject: "Reminder".to_owned(),
            link: request.link.clone(),
            is_severe: request.is_severe,
            ..Self::default()
        }
    }

    /// A message to the person in `on_behalf_of`. It has only what the page shows that person
    /// without a role: no values from the context, no reasons and no names.
    pub(crate) fn direct(
        event: &Event,
        annotations: &Annotations,
        policy: &Policy,
        public_url: Option<&PublicUrl>,
    ) -> Self {
        let request = &event.approval.request;
        let approval = summary(&event.approval, annotations, &Background::default(), "", policy);

        let state = event.approval.state();
        let heading = match state {
            State::Pending => "An agent that acts for you is waiting for approval".to_owned(),
            _ => current_state(event, &approval),
        };
        let mut details = Vec::new();
        if state.is_open() {
            details.push(("State", format!("{}, {}", state.word(), display::deadline(&approval))));
        }

        Self {
            subject: format!("{heading}: {}", escape(&policy.title_alone(&request.operation))),
            fixed_subject: heading,
            details,
            link: public_url.map(|url| url.join(&page_of(&request.namespace, &[request.id]))),
            ..Self::default()
        }
    }

    /// Only the first line, for a reply below the complete message.
    pub(crate) fn subject_alone(&self) -> Self {
        Self {
            subject: self.subject.clone(),
            fixed_subject: self.fixed_subject.clone(),
            ..Self::default()
        }
    }
}
