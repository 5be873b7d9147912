//! The text of a form that was refused, and the field in which the page shows it again.

/// What a text was typed for. The names are those of `purposeOf` in `forms.js`.
#[derive(Clone, Default)]
pub(crate) struct Draft {
    /// The text field of a decision's button, or the first button of a change's form. Empty if no
    /// form was refused.
    pub(crate) purpose: &'static str,
    pub(crate) text: String,
}

impl Draft {
    pub(crate) fn is_for(&self, purpose: &str) -> bool {
        self.purpose == purpose
    }

    /// The text, if it belongs in this field. An objection must never become an approval's note.
    pub(crate) fn text_for(&self, purpose: &str) -> &str {
        if self.is_for(purpose) { &self.text } else { "" }
    }

    /// Whether the field is open. An approval without a note did not open its field.
    pub(crate) fn opens(&self, purpose: &str) -> bool {
        self.is_for(purpose) && (purpose != "note" || !self.text.is_empty())
    }

    /// Splits the draft into the one for a page with these fields, and the one that has lost its
    /// field. An objection that a colleague's approval has overtaken becomes the reason to revoke.
    pub(crate) fn place(self, fields: &[&str]) -> (Self, Option<Self>) {
        let is_objection = matches!(self.purpose, "reason" | "question");
        if fields.contains(&self.purpose) {
            (self, None)
        } else if is_objection && fields.contains(&"revoke") {
            (Self { purpose: "revoke", ..self }, None)
        } else if self.text.is_empty() {
            (Self::default(), None)
        } else {
            (Self::default(), Some(self))
        }
    }
}
