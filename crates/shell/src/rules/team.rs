//! A team's own rules, and its exceptions to the built-in ones.

use std::fmt;

use toml::{Table, Value};

use super::{
    RULES, Rule, SETS, any_glob,
    cache::AnalysisCache,
    format::{Reader, array, string},
};

/// The keys with which a team can narrow a built-in rule.
const NARROWING_KEYS: [&str; 4] = ["id", "except", "holds", "passes"];

const MAX_MESSAGE_CHARS: usize = 100;

/// The built-in rules, and those of a team's file. The default has only the built-in ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleSet {
    /// An entry with the id of a built-in rule has only exceptions.
    pub(crate) own: Vec<Rule>,
    pub(crate) examples: Vec<Example>,
    pub(super) cache: AnalysisCache,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Example {
    pub(crate) rule: String,
    pub(crate) line: String,
    pub(crate) is_held: bool,
}

/// A problem in a file of rules, and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidRules(pub(crate) String);

impl fmt::Display for InvalidRules {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for InvalidRules {}

impl RuleSet {
    pub fn built_in() -> &'static Self {
        static BUILT_IN: RuleSet =
            RuleSet { own: Vec::new(), examples: Vec::new(), cache: AnalysisCache::new() };
        &BUILT_IN
    }

    /// Adds the `[sets]` and `[[rule]]` tables of a file to the built-in rules.
    ///
    /// # Errors
    ///
    /// The first problem in the file. A file without rules is invalid, as it may be truncated.
    pub fn parse(text: &str) -> Result<Self, InvalidRules> {
        let file: Table = text.parse().map_err(|error: toml::de::Error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            InvalidRules(format!("line {line}: {}", error.message()))
        })?;
        Self::read(&file).map_err(InvalidRules)
    }

    fn read(file: &Table) -> Result<Self, String> {
        if let Some(key) = file.keys().find(|key| !matches!(key.as_str(), "sets" | "rule")) {
            return Err(format!("unknown key `{key}`; use [sets] and [[rule]]"));
        }
        let sets = SETS.iter().map(|&(name, set)| (name.to_owned(), set.to_owned()));
        let mut reader = Reader { sets: sets.collect() };
        reader.add_sets(file)?;
        let mut rules = Self::default();
        for (table, number) in array(file.get("rule"))?.iter().zip(1..) {
            rules.add(&reader, table).map_err(|why| format!("rule {number}: {why}"))?;
        }
        if rules.own.is_empty() {
            return Err("it has no [[rule]]".to_owned());
        }
        Ok(rules)
    }

    fn add(&mut self, reader: &Reader, table: &Value) -> Result<(), String> {
        let rule = reader.rule(table)?;
        let id = &rule.id;
        if self.own.iter().any(|other| other.id == *id) {
            return Err(format!("the id `{id}` is used twice"));
        }
        let mut keys = table.as_table().into_iter().flat_map(Table::keys);
        if Self::built_in().get(id).is_none() {
            check_new_rule(&rule)?;
        } else if let Some(key) = keys.find(|key| !NARROWING_KEYS.contains(&key.as_str())) {
            return Err(format!("`{id}` is built in, so it cannot have `{key}`; use another id"));
        }
        for (key, is_held) in [("holds", true), ("passes", false)] {
            for line in array(table.get(key))? {
                let line = string(line)?.to_owned();
                self.examples.push(Example { rule: id.to_string(), line, is_held });
            }
        }
        self.own.push(rule);
        Ok(())
    }

    pub fn get(&self, id: &str) -> Option<&Rule> {
        self.iter().find(|rule| rule.id == id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rule> {
        RULES.iter().chain(&self.own)
    }

    /// Whether one of the team's rules is about this program.
    pub(crate) fn adds_program(&self, program: &str) -> bool {
        let lists = self.own.iter().flat_map(|rule| [&rule.commands, &rule.deletes, &rule.verbs]);
        let mut patterns = lists.flat_map(|patterns| patterns.iter());
        patterns.any(|pattern| !pattern.is_generic() && any_glob(&pattern.programs, program))
    }
}

fn check_new_rule(rule: &Rule) -> Result<(), String> {
    let Rule { id, message, commands, deletes, verbs, queries, code, inputs, .. } = rule;
    let is_kebab_case = id.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'));
    if id.is_empty() || !is_kebab_case {
        return Err("`id` must consist of lower-case letters, digits and dashes".to_owned());
    }
    let has_patterns = [commands, deletes, verbs].iter().any(|patterns| !patterns.is_empty());
    if !has_patterns && queries.is_empty() && code.is_empty() && inputs.is_empty() {
        return Err(format!("`{id}` is not a built-in rule, so it needs `commands`"));
    }
    let has_valid_length = (1..=MAX_MESSAGE_CHARS).contains(&message.chars().count());
    if !has_valid_length || message.contains(char::is_control) {
        return Err(format!("`message` must have 1 to {MAX_MESSAGE_CHARS} printable characters"));
    }
    Ok(())
}
