//! The form that decides requests. The passkey prompt and the handler both turn it into
//! [`Decisions`], so a passkey signs exactly the verdicts that are then recorded.

use approval_core::{approval::Decision, error::Error};
use approval_evidence::passkey::Statement;
use approval_service::{proto::fields::FieldParser, rpc::decide::NewVerdict};
use serde::{Deserialize, Deserializer};
use uuid::Uuid;

use super::passkeys::PasskeyFields;
use crate::{
    Inbox,
    auth::current_user::CurrentUser,
    form::{NamespaceField, Trimmed},
    view::{controls::draft::Draft, list::queue::MAX_GROUP_LINES},
};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct DecisionForm {
    pub(super) namespace: NamespaceField,
    /// The button that was pressed. `None` if it is missing or unknown, because there is no default
    /// decision.
    #[serde(rename = "decision", deserialize_with = "Button::deserialize")]
    pub(super) button: Option<Button>,
    /// The selected requests: see [`SelectedApproval::parse`].
    #[serde(rename = "approval")]
    pub(super) approvals: Vec<String>,
    /// All requests that a group's page offered, in the same format.
    displayed: Vec<String>,
    /// Each button has its own text field.
    note: Trimmed,
    reason: Trimmed,
    question: Trimmed,
    #[serde(flatten)]
    pub(super) passkey: PasskeyFields,
}

impl DecisionForm {
    /// The requests that the form decides.
    pub(super) fn selected(&self) -> &[String] {
        match self.button {
            Some(Button::DenyAll) => &self.displayed,
            Some(Button::Approve | Button::Deny | Button::AskForChange) | None => &self.approvals,
        }
    }
}

/// The button that submitted the form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Button {
    Approve,
    Deny,
    /// Denies all that a group's page offered. It is a button of its own, so that an empty
    /// selection never stands for all.
    DenyAll,
    /// Denies, but lets the requester ask again at once.
    AskForChange,
}

impl Button {
    fn deserialize<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Self>, D::Error> {
        Ok(match Trimmed::deserialize(field)?.as_str() {
            "approve" => Some(Self::Approve),
            "deny" => Some(Self::Deny),
            "deny-all" => Some(Self::DenyAll),
            "retry" => Some(Self::AskForChange),
            _ => None,
        })
    }

    /// The name of the text field that belongs to the button.
    pub(super) fn text_field(self) -> &'static str {
        match self {
            Self::Approve => "note",
            Self::Deny | Self::DenyAll => "reason",
            Self::AskForChange => "question",
        }
    }

    /// What the button submits, for a sentence.
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Approve => "approval",
            Self::Deny | Self::DenyAll => "denial",
            Self::AskForChange => "request for a change",
        }
    }
}

/// An approval in a form, and the hash of the request that the person was shown.
pub(super) struct SelectedApproval<'a> {
    pub(super) id: Uuid,
    hash: &'a str,
    /// The run that the page showed. Empty if there is none.
    last_run_id: &'a str,
}

impl<'a> SelectedApproval<'a> {
    /// Parses `ID HASH` or `ID HASH LAST_RUN_ID`.
    pub(super) fn parse(value: &'a str) -> Option<Self> {
        let (id, rest) = value.split_once(' ')?;
        let (hash, last_run_id) = rest.split_once(' ').unwrap_or((rest, ""));
        // Decide accepts a call without a hash. The page always knows what it displayed.
        if hash.is_empty() {
            return None;
        }
        Some(Self { id: Uuid::try_parse(id).ok()?, hash, last_run_id })
    }
}

/// The decisions in a form.
pub(super) struct Decisions {
    pub(super) button: Button,
    reason: String,
    pub(super) ids: Vec<Uuid>,
    /// One verdict for each id.
    pub(super) verdicts: Vec<Result<NewVerdict, Error>>,
}

impl Decisions {
    /// Validates a form. `None` if it has no button, no approvals, too many, or a malformed one.
    pub(super) fn parse(form: &DecisionForm) -> Option<Self> {
        let button = form.button?;
        let (decision, text) = match button {
            Button::Approve => (Decision::Approve, &form.note),
            Button::Deny | Button::DenyAll => (Decision::Deny, &form.reason),
            Button::AskForChange => (Decision::Deny, &form.question),
        };
        let allow_retry = button == Button::AskForChange;
        let reason = text.to_string();

        let selected = form.selected();
        if selected.is_empty() || selected.len() > MAX_GROUP_LINES {
            return None;
        }

        let mut ids = Vec::new();
        let mut verdicts = Vec::new();
        for value in selected {
            let SelectedApproval { id, hash, last_run_id } = SelectedApproval::parse(value)?;
            ids.push(id);
            verdicts.push(FieldParser::run(|fields| {
                NewVerdict::parse(fields, Some(decision), allow_retry, &reason, hash, last_run_id)
            }));
        }
        Some(Self { button, reason, ids, verdicts })
    }

    pub(super) fn draft(&self) -> Draft {
        Draft { purpose: self.button.text_field(), text: self.reason.clone() }
    }

    /// What to tell the person if the button needs a reason, and they have typed none.
    pub(super) fn missing_reason_notice(&self) -> Option<&'static str> {
        if !self.reason.is_empty() {
            return None;
        }
        match self.button {
            Button::Approve => None,
            Button::Deny | Button::DenyAll => Some("Enter a reason to deny."),
            Button::AskForChange => Some("Enter what should change."),
        }
    }

    /// What a passkey signs for the verdicts. `None` if one is invalid.
    pub(super) fn statements(&self, inbox: &Inbox, user: &CurrentUser) -> Option<Vec<Statement>> {
        let origin = inbox.public_url.join("");
        let statements = self.ids.iter().zip(&self.verdicts).map(|(id, verdict)| {
            let approval = (&user.namespace, *id);
            verdict.as_ref().ok()?.statement(&origin, approval, user.caller.principal())
        });
        statements.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `ID` in the form stands for an approval's id.
    fn parse(form: &str) -> Option<Decisions> {
        let form = form.replace("ID", &Uuid::nil().to_string());
        Decisions::parse(&serde_html_form::from_str(&form).unwrap())
    }

    #[test]
    fn each_button_reads_its_own_text_field() {
        let fields = "approval=ID+hash&note=note&reason=reason&question=question";
        for (value, button) in [
            ("approve", Button::Approve),
            ("+deny+", Button::Deny),
            ("retry", Button::AskForChange),
        ] {
            let decisions = parse(&format!("{fields}&decision={value}")).unwrap();
            assert_eq!(decisions.button, button);
            assert_eq!(decisions.reason, button.text_field());
        }
    }

    #[test]
    fn reason_is_the_same_with_either_line_ending() {
        for reason in ["+a%0Ab%0A", "+a%0D%0Ab%0D%0A"] {
            let form = format!("approval=ID+hash&decision=deny&reason={reason}");
            assert_eq!(parse(&form).unwrap().reason, "a\nb");
        }
    }

    #[test]
    fn incomplete_form_decides_nothing() {
        for form in [
            "approval=ID+hash",
            "approval=ID+hash&decision=",
            "approval=ID+hash&decision=Approve",
            "approval=ID+&decision=approve",
            "displayed=ID+hash&decision=approve",
            "displayed=ID+hash&approval=&decision=deny",
            "displayed=ID+hash&decision=deny",
            "displayed=ID+hash&decision=retry",
        ] {
            assert!(parse(form).is_none(), "{form}");
        }
    }

    #[test]
    fn only_its_own_button_denies_all_displayed_requests() {
        let form = "displayed=ID+a&displayed=ID+b";
        assert_eq!(parse(&format!("{form}&decision=deny-all")).unwrap().ids.len(), 2);
        assert_eq!(parse(&format!("{form}&decision=deny&approval=ID+a")).unwrap().ids.len(), 1);
    }
}
