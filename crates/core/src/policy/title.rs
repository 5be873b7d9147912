//! Titles of operations: the words that approvers read first.

use std::collections::BTreeMap;

use approval_api::{
    escape::{is_invisible, quoted},
    money::Money,
    names::Action,
};
use serde::Deserialize;
use serde_json::Value;

use super::{Policy, context_fields};
use crate::approval::Operation;

/// The placeholder for the workspace in a title.
const WORKSPACE_PLACEHOLDER: &str = "workspace";

/// Longest title in a policy.
const MAX_TITLE_CHARS: usize = 100;

/// Maximum length of a value in a title. The page shows the complete value.
const MAX_VALUE_CHARS: usize = 60;

/// How much of a longer value's start is kept. The rest goes to its end, because commands and paths
/// often start alike.
const VALUE_START_CHARS: usize = 20;

/// What an action does, such as `Delete workspace {workspace}`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Title(String);

impl Title {
    /// The default title of an action: `rotate_keys` becomes "Rotate keys in {workspace}".
    pub fn of(action: &Action) -> Self {
        Self(format!("{} in {{{WORKSPACE_PLACEHOLDER}}}", words(action)))
    }

    /// The title with its placeholders, as in the policy.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The context fields that it names.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        let names = self.0.split('{').skip(1).filter_map(|part| part.split_once('}'));
        names.map(|(name, _)| name).filter(|name| *name != WORKSPACE_PLACEHOLDER)
    }

    /// Renders the title of one operation, formatting values with `name`. Unless `fields` is set,
    /// each context field is replaced with `…`.
    fn render(
        &self,
        operation: &Operation,
        money: &BTreeMap<String, Money>,
        name: fn(&str) -> String,
        fields: bool,
    ) -> String {
        // Most titles need no context, which can be large.
        let context = match fields && self.fields().next().is_some() {
            true => context_fields(operation),
            false => serde_json::Map::new(),
        };
        let mut parts = self.0.split('{');
        let mut title = parts.next().unwrap_or_default().to_owned();
        for (field, words) in parts.filter_map(|part| part.split_once('}')) {
            let amount = money.get(field).and_then(|money| money.format(field, &context));
            title += &match (field, amount, context.get(field)) {
                (WORKSPACE_PLACEHOLDER, ..) => name(operation.workspace_id.as_str()),
                (_, Some(amount), _) => amount,
                (.., None) => "…".to_owned(),
                (.., Some(Value::String(text))) if text.is_empty() => "\"\"".to_owned(),
                (.., Some(Value::String(text))) => abbreviate(text, name),
                (.., Some(value)) => abbreviate(&value.to_string(), name),
            };
            title += words;
        }
        title
    }
}

/// Shortens a long value in the middle.
fn abbreviate(text: &str, name: fn(&str) -> String) -> String {
    let length = text.chars().count();
    if length <= MAX_VALUE_CHARS {
        return name(text);
    }
    let start = text.chars().take(VALUE_START_CHARS);
    let end = text.chars().skip(length - (MAX_VALUE_CHARS - VALUE_START_CHARS - 1));
    name(&start.chain(['…']).chain(end).collect::<String>())
}

/// An action's name as words: `rotate_keys` is "Rotate keys".
pub fn words(action: &Action) -> String {
    // Only one character is replaced, so that no two actions have the same words.
    let words = action.as_str().replace('_', " ");
    let (first, rest) = words.split_at(1);
    first.to_uppercase() + rest
}

impl Policy {
    /// What an operation does, for approvers: "Delete workspace w1". Values are quoted if they
    /// could look like a part of the sentence.
    pub fn title(&self, operation: &Operation) -> String {
        self.title_with(operation, quoted)
    }

    /// Like `title`, but formats values with `name`.
    pub fn title_with(&self, operation: &Operation, name: fn(&str) -> String) -> String {
        let money = &self.rule(&operation.action).money;
        self.title_of(&operation.action).render(operation, money, name, true)
    }

    /// The title without context values, for readers who may not see the operation's parameters.
    pub fn title_alone(&self, operation: &Operation) -> String {
        self.title_of(&operation.action).render(operation, &BTreeMap::new(), quoted, false)
    }

    fn title_of(&self, action: &Action) -> Title {
        let title = self.actions.get(action).and_then(|rule| rule.title.clone());
        title.unwrap_or_else(|| Title::of(action))
    }
}

impl TryFrom<String> for Title {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.trim().is_empty() || text.chars().count() > MAX_TITLE_CHARS {
            return Err(format!("a title must have 1 to {MAX_TITLE_CHARS} characters"));
        }
        if text.chars().any(|c| c.is_control() || is_invisible(c)) {
            return Err(
                "a title must not contain control characters or invisible characters".to_owned()
            );
        }
        if !text.contains("{workspace}") {
            return Err(
                "a title must contain {workspace}, so that lists show where the operation runs"
                    .to_owned(),
            );
        }
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let mut parts = text.split('{');
        let is_well_formed = |part: &str| {
            part.split_once('}').is_some_and(|(name, rest)| is_name(name) && !rest.contains('}'))
        };
        if parts.next().is_some_and(|first| first.contains('}')) || !parts.all(is_well_formed) {
            return Err(
                "a title's placeholders must be workspace or a field in `fields`".to_owned()
            );
        }
        Ok(Self(text))
    }
}

#[cfg(test)]
mod tests {
    use approval_api::{digest::Context, names::WorkspaceId};
    use serde_json::json;

    use super::*;

    /// The title of an operation in `w1`, with and without its context fields.
    fn titles(title: &str, workspace: &str, context: &Value) -> [String; 2] {
        let title = Title::try_from(title.to_owned()).expect("a title");
        let operation = Operation {
            workspace_id: WorkspaceId::parse(workspace).expect("short"),
            context: Context::from_canonical(&context.to_string()),
            ..Operation::example()
        };
        [true, false].map(|fields| title.render(&operation, &BTreeMap::new(), quoted, fields))
    }

    #[test]
    fn a_title_names_the_workspace_and_fields() {
        let delete = |workspace| titles("Delete workspace {workspace}", workspace, &json!({}));
        assert_eq!(delete("w1"), ["Delete workspace w1"; 2]);
        assert_eq!(delete("w1? It is empty")[0], "Delete workspace \"w1? It is empty\"");
        let refund = |context| titles("Refund {amount} for {why} in {workspace}", "w1", &context);
        assert_eq!(
            refund(json!({"amount": 20.5, "why": "a, b"})),
            ["Refund 20.5 for \"a, b\" in w1", "Refund … for … in w1"]
        );
        assert_eq!(refund(json!({"amount": "", "why": "x"}))[0], "Refund \"\" for x in w1");
        for refused in [
            "",
            " ",
            "Delete",
            "a\n{workspace}",
            "{workspace}{context.name}",
            "{workspace} {}",
            "{workspace} {a",
            "a} {workspace}",
            "{workspace} {{a}}",
            &"{workspace}".repeat(10),
        ] {
            assert!(Title::try_from(refused.to_owned()).is_err(), "{refused:?}");
        }
    }

    #[test]
    fn long_value_is_shortened_in_the_middle() {
        let run = |command: &str| {
            let [title, _] =
                titles("Run {command} on {workspace}", "w1", &json!({"command": command}));
            title
        };
        assert_eq!(
            run("cd /home/sam/projects/shop/infrastructure/production && terraform destroy"),
            "Run \"cd /home/sam/project…ructure/production && terraform destroy\" on w1"
        );
        let longest = "é".repeat(MAX_VALUE_CHARS);
        assert_eq!(run(&longest), format!("Run {longest} on w1"));
    }

    #[test]
    fn an_action_without_a_title_has_one_made_of_its_name() {
        let of = |name| Title::of(&Action::parse(name).expect("a name")).0;
        assert_eq!(of("rotate_keys"), "Rotate keys in {workspace}");
        assert_eq!(of("db.drop-table"), "Db.drop-table in {workspace}");
        assert_eq!(of("_"), "  in {workspace}");
    }
}
