//! Titles of operations: the words that approvers read first.

use std::{borrow::Cow, collections::BTreeMap};

use approval_api::{
    ellipsis::{Keep, ellipsize},
    escape::{is_blank, is_misleading, quoted},
    names::Action,
};
use approval_core::approval::Operation;
use approval_routes::{InvalidValue, REQUEST_FIELD};
use approval_shell::RuleSet;
use serde::Deserialize;
use serde_json::Value;
use uuid::{Uuid, Version, fmt::Hyphenated};

pub use self::request::RequestLine;
use self::shell::ShellField;
pub use self::shell::ShellWarning;
use super::{Policy, Rule, condition::shell_fields, context_fields};

mod request;
mod shell;
#[cfg(test)]
mod shell_tests;

/// The placeholder for the workspace in a title.
const WORKSPACE_PLACEHOLDER: &str = "workspace";

/// Longest title in a policy.
pub(super) const MAX_TITLE_CHARS: usize = 100;

/// Maximum length of a value in a title. The page shows the complete value.
const MAX_VALUE_CHARS: usize = 60;

/// How many digits of a UUID a title shows beside the workspace's name.
const SHORT_UUID_DIGITS: usize = 8;

/// Words that only lead to a title's next value.
const LINKING_WORDS: [&str; 9] = ["at", "for", "from", "in", "into", "of", "on", "the", "to"];

/// How much of an operation a title shows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    All,
    /// Like `All`, but only the field names of a query, and only the rules of a command.
    Message,
    /// Each context field is replaced with `…`. If one says what the operation does, because it is
    /// the request or begins the title, the action's name replaces it instead.
    Workspace,
}

/// How a title escapes and sets off the requester's text.
#[derive(Clone, Copy, Debug)]
pub struct Style {
    pub name: fn(&str) -> String,
    /// Formats a command as code, for a front end that can. With `None`, the command is quoted if
    /// necessary.
    pub command: Option<fn(&str) -> String>,
}

impl Style {
    pub const PLAIN: Self = Self { name: quoted, command: None };
}

/// An operation whose shell commands are analysed. See [`Policy::describe`].
#[derive(Debug)]
pub struct Description<'a> {
    operation: &'a Operation,
    title: Title,
    rule: Cow<'a, Rule>,
    commands: BTreeMap<String, ShellField>,
}

impl Description<'_> {
    /// [`Policy::title`], with the workspace's display name unless that is empty.
    pub fn title(&self, workspace_name: &str, style: Style) -> String {
        self.title.render(self.operation, workspace_name, Some(self), style, Detail::All)
    }

    /// [`Policy::message_title`], with the workspace's display name unless that is empty.
    pub fn message_title(&self, workspace_name: &str) -> String {
        self.title.render(self.operation, workspace_name, Some(self), Style::PLAIN, Detail::Message)
    }

    /// The rules that match the shell fields, each once for a field.
    pub fn shell_warnings(&self) -> impl Iterator<Item = &ShellWarning> {
        self.commands.values().flat_map(|field| &field.warnings)
    }

    /// The shell fields whose placeholder renders their whole value.
    pub fn whole_commands(&self) -> impl Iterator<Item = &String> {
        self.commands.iter().filter(|(_, field)| field.is_whole).map(|(name, _)| name)
    }

    /// How many displayed lines of the shell fields belong to a match.
    pub fn dangerous_lines(&self) -> usize {
        self.commands.values().map(|field| field.matched_pieces).sum()
    }
}

/// What an action does, such as `Delete workspace {workspace}`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Title(String);

impl Title {
    /// The default title of an action: `rotate_keys` becomes "Rotate keys in {workspace}".
    pub fn of(action: &Action) -> Self {
        Self(format!("{} in {{{WORKSPACE_PLACEHOLDER}}}", words(action)))
    }

    /// The default title, followed by this one's fields: `Refund in {workspace}, amount: {amount}`.
    pub(super) fn without_wording(&self, action: &Action) -> Self {
        let fields = self.placeholders().map(|name| format!(", {name}: {{{name}}}"));
        Self(Self::of(action).0 + &fields.collect::<String>())
    }

    /// The title with its placeholders, as in the policy.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The context fields that it names. `{request}` does not count, because it shows only a part.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        self.placeholders().filter(|name| *name != REQUEST_FIELD)
    }

    /// Whether it shows anything of the context.
    pub fn has_values(&self) -> bool {
        self.placeholders().next().is_some()
    }

    /// The words before its first value, unless the action's own name begins with them: "Remove
    /// project" for `Remove project {workspace}`.
    fn label(&self, action: &Action) -> Option<String> {
        let lead = self.0.split(['{', ':', ',', '(']).next().unwrap_or_default();
        let mut lead: Vec<&str> = lead.split_whitespace().collect();
        while lead.pop_if(|word| LINKING_WORDS.contains(&*word)).is_some() {}

        let label = lead.join(" ");
        let own = words(action).to_lowercase();
        if own.starts_with(&label.to_lowercase()) { None } else { Some(label) }
    }

    /// The title's placeholders, except `{workspace}`.
    fn placeholders(&self) -> impl Iterator<Item = &str> {
        let names = self.0.split('{').skip(1).filter_map(|part| part.split_once('}'));
        names.map(|(name, _)| name).filter(|name| *name != WORKSPACE_PLACEHOLDER)
    }

    /// Renders the title of one operation.
    fn render(
        &self,
        operation: &Operation,
        workspace_name: &str,
        described: Option<&Description<'_>>,
        style: Style,
        detail: Detail,
    ) -> String {
        let name = style.name;
        // Most titles need no context, which can be large.
        let context = if detail != Detail::Workspace && self.has_values() {
            context_fields(operation)
        } else {
            serde_json::Map::new()
        };

        let mut parts = self.0.split('{');
        let mut title = parts.next().unwrap_or_default().to_owned();
        for (field, words) in parts.filter_map(|part| part.split_once('}')) {
            let amount =
                described.and_then(|all| all.rule.money.get(field)?.format(field, &context));
            let command = described.and_then(|all| all.commands.get(field));
            let command = command.and_then(|command| match detail {
                Detail::All => command.render(style),
                Detail::Message => Some(command.effects()),
                Detail::Workspace => None,
            });

            let request = if field == REQUEST_FIELD { context.get(field) } else { None };
            let request = request.and_then(|request| RequestLine::deserialize(request).ok());
            let named =
                context.iter().filter(|(key, _)| self.placeholders().all(|it| it != key.as_str()));
            let request = request.map(|request| request.render(named, name, detail));

            let formatted = request.or(amount).or(command);
            title += &match (field, formatted, context.get(field)) {
                (WORKSPACE_PLACEHOLDER, ..) => {
                    workspace_label(operation.workspace_id.as_str(), workspace_name, name)
                }
                (_, Some(formatted), _) => formatted,
                _ if detail == Detail::Workspace
                    && (field == REQUEST_FIELD || title.is_empty()) =>
                {
                    self::words(&operation.action)
                }
                (.., None) | (REQUEST_FIELD, _, Some(Value::Object(_))) => "…".to_owned(),
                (.., Some(Value::String(text))) if text.is_empty() => "\"\"".to_owned(),
                (.., Some(Value::String(text))) => abbreviate(text, MAX_VALUE_CHARS, name),
                (.., Some(value)) => abbreviate(&value.to_string(), MAX_VALUE_CHARS, name),
            };
            title += words;
        }
        title
    }
}

/// `w1 (Payments)`. The id comes first, because anyone who can rename a workspace chooses the name.
pub fn workspace_label(id: &str, display_name: &str, name: fn(&str) -> String) -> String {
    if display_name.is_empty() || display_name.eq_ignore_ascii_case(id) {
        return name(id);
    }
    let id = short_uuid(id).map_or_else(|| name(id), |short| name(&short));
    format!("{id} ({})", abbreviate(display_name, MAX_VALUE_CHARS, name))
}

/// `#` and the last digits of a UUID, because those of version 7 begin alike. `None` for any other
/// id, and for UUIDs that may end alike: versions 1 and 6 end with the address of their machine
/// (RFC 9562, section 5).
pub fn short_uuid(id: &str) -> Option<String> {
    if id.len() != Hyphenated::LENGTH {
        return None;
    }

    let version = Uuid::try_parse(id).ok()?.get_version();
    let has_random_end =
        matches!(version?, Version::Md5 | Version::Random | Version::Sha1 | Version::SortRand);
    has_random_end.then(|| format!("#{}", &id[id.len() - SHORT_UUID_DIGITS..]))
}

/// Whether the text after a `{` is a name, a `}`, and then no further `}`.
fn completes_placeholder(text: &str) -> bool {
    let Some((name, rest)) = text.split_once('}') else { return false };
    !name.is_empty()
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !rest.contains('}')
}

/// Shortens a long value in the middle. Two thirds go to its end, because commands and paths often
/// start alike.
fn abbreviate(text: &str, max_chars: usize, name: fn(&str) -> String) -> String {
    let start_chars = max_chars / 3;
    name(&ellipsize(text, max_chars, Keep::Ends(start_chars, max_chars - start_chars - 1)))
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
        self.describe(operation).title("", Style::PLAIN)
    }

    /// Analyses the operation's shell commands, once for all of its titles and warnings.
    pub fn describe<'a>(&'a self, operation: &'a Operation) -> Description<'a> {
        let rule = self.display_rule(operation);
        let commands = shell_fields(&rule.fields)
            .map(|field| {
                let command = ShellField::new(&context_fields(operation), field, &rule.shell_rules);
                (field.to_owned(), command)
            })
            .collect();
        Description { operation, title: self.title_of(operation), rule, commands }
    }

    /// Forgets the analyses of shell commands that nobody has needed since the last call.
    pub fn forget_unused_analyses(&self) {
        // A request's page marks its commands by the built-in rules.
        for rules in [&*self.defaults.shell_rules, RuleSet::built_in()] {
            rules.forget_unused_analyses();
        }
    }

    /// Like `title`, but without the values in the query of `{request}` and the text of a shell
    /// command. A message leaves the service, and both can hold a secret under any name.
    pub fn message_title(&self, operation: &Operation) -> String {
        self.describe(operation).message_title("")
    }

    /// The title without context values, for readers who may not see the operation's parameters.
    pub fn title_alone(&self, operation: &Operation) -> String {
        self.title_of(operation).render(operation, "", None, Style::PLAIN, Detail::Workspace)
    }

    /// What the title calls the action, so that a group's heading can agree with its rows. `None`
    /// if the action's [`words`] do.
    pub fn action_label(&self, operation: &Operation) -> Option<String> {
        self.title_of(operation).label(&operation.action)
    }

    fn title_of(&self, operation: &Operation) -> Title {
        let action = &operation.action;
        let title =
            self.actions.get(action).and_then(|_| self.display_rule(operation).title.clone());
        title.unwrap_or_else(|| Title::of(action))
    }
}

/// Keyboards add these to emoji such as ⚠, and to text in many scripts. They only choose a glyph, a
/// place for a line break or the side of a punctuation mark, and terminals and chats would get them
/// as escapes.
fn is_typographic_hint(c: char) -> bool {
    let selects_glyph =
        matches!(c, '\u{180b}'..='\u{180f}' | '\u{fe00}'..='\u{fe0f}' | '\u{e0020}'..='\u{e01ef}');
    let guides_line_break = matches!(c, '\u{ad}' | '\u{200b}' | '\u{2060}');
    let marks_direction = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}');
    selects_glyph || guides_line_break || marks_direction
}

impl TryFrom<String> for Title {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        let text = text.replace(is_typographic_hint, "");

        if is_blank(&text) || text.chars().count() > MAX_TITLE_CHARS {
            return Err(format!("a title must have 1 to {MAX_TITLE_CHARS} characters").into());
        }
        if text.contains(is_misleading) {
            return Err(
                "a title must not contain control characters or invisible characters".into()
            );
        }
        if !text.contains("{workspace}") {
            return Err(
                "a title must contain {workspace}, so that lists show where the operation runs"
                    .into(),
            );
        }

        let mut parts = text.split('{');
        if parts.next().is_some_and(|first| first.contains('}'))
            || !parts.all(completes_placeholder)
        {
            return Err(
                "a title's placeholders must be workspace, request or a field in `fields`".into()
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
        let title = Title::try_from(title.to_owned()).unwrap();
        let operation = Operation {
            workspace_id: WorkspaceId::parse(workspace).unwrap(),
            context: Context::from_canonical(&context.to_string()),
            ..Operation::example()
        };
        [Detail::All, Detail::Workspace]
            .map(|detail| title.render(&operation, "", None, Style::PLAIN, detail))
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
    fn title_takes_what_people_type_but_nothing_that_reorders_it() {
        for (typed, kept) in [
            ("🧑\u{200d}💻 ⚠\u{fe0f}", "🧑\u{200d}💻 ⚠"),
            ("پاک\u{200c}سازی\u{200f}", "پاک\u{200c}سازی"),
            ("Déployer\u{a0}:", "Déployer\u{a0}:"),
            ("葛\u{e0100} ลบ\u{200b}ข้อมูล Lösch\u{ad}auftrag", "葛 ลบข้อมูล Löschauftrag"),
        ] {
            let title = Title::try_from(format!("{typed} {{workspace}}")).unwrap();
            assert_eq!(title.as_str(), format!("{kept} {{workspace}}"));
        }
        for typed in ["\u{202e}", "\u{2066}", "\u{1b}", "\n"] {
            assert!(Title::try_from(format!("a{typed} {{workspace}}")).is_err(), "{typed:?}");
        }
    }

    #[test]
    fn uuid_is_shortened_only_beside_a_name_and_if_its_end_is_random() {
        let random = "0193b6f2-7c1e-7d40-9a55-3e0f5c21d8a4";
        assert_eq!(workspace_label(random, "Payments", quoted), "#5c21d8a4 (Payments)");
        assert_eq!(workspace_label(random, "", quoted), random);
        let of_version_1 = "c232ab00-9414-11ec-b3c8-9f6bdeced846";
        for whole in [of_version_1, &format!("{{{random}}}"), &format!("{random}-eu")] {
            assert_eq!(workspace_label(whole, "Payments", quoted), format!("{whole} (Payments)"));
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
    fn request_shows_its_path_whatever_the_query() {
        let title = Title::try_from("{request} on {workspace}".to_owned()).unwrap();

        let render = |path: &str, query: &str| {
            let request = json!({"method": "DELETE", "path": path, "query": query, "body": "x"});
            let context = Context::from_canonical(&json!({"request": request}).to_string());
            let workspace_id = WorkspaceId::parse("w1").unwrap();
            let operation = Operation { workspace_id, context, ..Operation::example() };
            [Detail::All, Detail::Message, Detail::Workspace]
                .map(|detail| title.render(&operation, "", None, Style::PLAIN, detail))
        };

        assert_eq!(render("/a/b", "")[..2], ["DELETE /a/b on w1"; 2]);
        assert_eq!(
            render("/a", &format!("token=hidden {}&force=yes&abareandlongsecret", "0f".repeat(16))),
            [
                "DELETE /a?token=…&force=yes&abareandlongsecret=\"\" on w1",
                "DELETE /a?force=…&token=…&… on w1",
                &format!("{} on w1", words(&Operation::example().action))
            ]
        );
        for imitation in ["id=7%26dry_run%3D1", "dry_run%3D1%26id=7", "a=%23&b=%2526"] {
            assert_eq!(render("/a", imitation)[0], format!("DELETE /a?{imitation} on w1"));
        }

        let path = "/deep".repeat(30);
        let [padded, ..] = render(&path, &"x=1&".repeat(500));
        assert!(
            padded.starts_with(&format!("DELETE {path}?x=1")) && padded.len() < 240,
            "{padded}"
        );

        assert_eq!(render("/a on dev.\n", "")[0], "DELETE \"/a on dev.↵\" on w1");
        assert_eq!(title.fields().count(), 0, "a list must still show the body");
    }

    #[test]
    fn named_arguments_come_first_but_stay_out_of_messages() {
        let title = Title::try_from("{request} on {workspace}".to_owned()).unwrap();
        let body = r#"{"a_id":1,"b_id":2,"c_id":3,"to":"x"}"#;
        let grpc = "application/grpc";

        for (request, expected) in [
            (
                json!({"tool": "write", "arguments": r#"{"id":1}"#}),
                ["write(file: x, id: 1)", "write(…)"],
            ),
            (json!({"field": "mutation drop"}), ["mutation drop(file: x)", "mutation drop"]),
            (
                json!({"method": "POST", "path": "/A/B", "content-type": grpc, "body": body}),
                ["POST /A/B(to: x, a_id: 1, b_id: 2, …)", "POST /A/B(…)"],
            ),
            (
                json!({"method": "PUT", "path": "/a", "query": "id=1&file=x"}),
                ["PUT /a?file=x&id=1", "PUT /a?file=…&id=…"],
            ),
            (json!({"method": "PUT", "path": "/a", "body": body}), ["PUT /a"; 2]),
        ] {
            let context = json!({"file": "x", "request": request}).to_string();
            let context = Context::from_canonical(&context);
            let operation = Operation { context, ..Operation::example() };

            for (detail, expected) in [Detail::All, Detail::Message].into_iter().zip(expected) {
                let shown = title.render(&operation, "", None, Style::PLAIN, detail);
                assert_eq!(shown.split(" on ").next(), Some(expected));
            }
        }
    }

    #[test]
    fn an_action_without_a_title_has_one_made_of_its_name() {
        let of = |name| Title::of(&Action::parse(name).unwrap()).0;
        assert_eq!(of("rotate_keys"), "Rotate keys in {workspace}");
        assert_eq!(of("db.drop-table"), "Db.drop-table in {workspace}");
        assert_eq!(of("_"), "  in {workspace}");
    }
}
