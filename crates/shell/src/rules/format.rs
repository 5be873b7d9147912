//! Reads the format of `rules.toml`. `build.rs` includes this file for the built-in rules, which
//! borrow static tables. A team's rules are read at run time, and own their text.

use std::{borrow::Cow, collections::BTreeMap};

use toml::{Table, Value};

const RULE_KEYS: [&str; 11] = [
    "id", "message", "commands", "deletes", "verbs", "queries", "code", "inputs", "except",
    "holds", "passes",
];

/// Limits a term after its sets are expanded, and so stops a set that contains itself.
const MAX_ALTERNATIVES: usize = 1_000;

pub(crate) type List<T> = Cow<'static, [T]>;
pub(crate) type Glob = Cow<'static, str>;

/// A kind of dangerous command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Stable, in kebab case. Users name it in `--skip` and in policies.
    pub id: Cow<'static, str>,
    /// The explanation for the approver, such as "Discards uncommitted changes".
    pub message: Cow<'static, str>,
    pub(crate) commands: List<Pattern>,
    /// Commands that pass if all their targets are disposable.
    pub(crate) deletes: List<Pattern>,
    /// Commands that match if they have a destructive verb.
    pub(crate) verbs: List<Pattern>,
    /// Phrases in a database client's queries.
    pub(crate) queries: List<List<Term>>,
    /// Phrases in an interpreter's code.
    pub(crate) code: List<List<Term>>,
    /// The names of files and programs that feed a database client.
    pub(crate) inputs: List<Glob>,
    /// Commands that the hook passes although they match.
    pub(crate) except: List<Pattern>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pattern {
    pub(crate) programs: List<Glob>,
    pub(crate) terms: List<Term>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Term {
    pub(crate) kind: Kind,
    pub(crate) alternatives: List<Glob>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Operand,
    AnyOperands,
    Option,
    Absent,
    Mention,
    NoEnvironment,
    PathWord,
}

/// Expands sets while it reads. Each error describes the problem.
#[derive(Default)]
pub(crate) struct Reader {
    pub(crate) sets: BTreeMap<String, String>,
}

impl Reader {
    pub(crate) fn add_sets(&mut self, file: &Table) -> Result<(), String> {
        let Some(sets) = file.get("sets") else { return Ok(()) };
        for (name, set) in sets.as_table().ok_or("`sets` must be a table")? {
            self.sets.insert(name.clone(), one_line(set)?);
        }
        Ok(())
    }

    pub(crate) fn rule(&self, table: &Value) -> Result<Rule, String> {
        let table = table.as_table().ok_or("a rule must be a table")?;
        if let Some(key) = table.keys().find(|key| !RULE_KEYS.contains(&key.as_str())) {
            return Err(format!("unknown key `{key}`; the keys are {}", RULE_KEYS.join(", ")));
        }
        let inputs = table.get("inputs").map(|inputs| self.alternatives(&one_line(inputs)?));
        Ok(Rule {
            id: one_line(table.get("id").ok_or("`id` is missing")?)?.into(),
            message: table.get("message").map(one_line).transpose()?.unwrap_or_default().into(),
            commands: self.patterns(table.get("commands"))?,
            deletes: self.patterns(table.get("deletes"))?,
            verbs: self.patterns(table.get("verbs"))?,
            queries: each(table.get("queries"), |text| self.phrase(text))?,
            code: each(table.get("code"), |text| self.phrase(text))?,
            inputs: inputs.transpose()?.unwrap_or_default(),
            except: each(table.get("except"), |text| self.exception(text))?,
        })
    }

    pub(crate) fn patterns(&self, patterns: Option<&Value>) -> Result<List<Pattern>, String> {
        each(patterns, |text| self.pattern(text))
    }

    fn pattern(&self, text: &str) -> Result<Pattern, String> {
        let (program, terms) = text.split_once(' ').unwrap_or((text, ""));
        let Term { kind, alternatives: programs } = self.term(program)?;
        if kind != Kind::Operand || programs.iter().any(|name| name.contains('/')) {
            return Err(format!("`{text}` must start with a program's name, without a directory"));
        }
        let words: Vec<&str> = terms.split_whitespace().collect();
        let terms = self.terms(terms)?;
        check_option_values(&words, &terms)
            .map_err(|advice| format!("`{text}` is ambiguous: {advice}"))?;
        Ok(Pattern { programs, terms })
    }

    fn exception(&self, text: &str) -> Result<Pattern, String> {
        let pattern = self.pattern(text)?;
        let is_loose = pattern
            .terms
            .iter()
            .any(|term| matches!(term.kind, Kind::Mention | Kind::NoEnvironment | Kind::PathWord));
        if is_loose {
            return Err(format!("the exception `{text}` can only have operands and options"));
        }
        Ok(pattern)
    }

    fn phrase(&self, text: &str) -> Result<List<Term>, String> {
        let terms = self.terms(text)?;
        let are_words = terms.iter().all(|term| matches!(term.kind, Kind::Operand | Kind::Absent));
        if terms.is_empty() || !are_words {
            return Err(format!("the phrase `{text}` must consist of words"));
        }
        Ok(terms)
    }

    fn terms(&self, text: &str) -> Result<List<Term>, String> {
        text.split_whitespace().map(|term| self.term(term)).collect()
    }

    fn term(&self, text: &str) -> Result<Term, String> {
        const PREFIXES: [(&str, Kind); 4] = [
            ("!@", Kind::NoEnvironment),
            ("@", Kind::Mention),
            ("!", Kind::Absent),
            ("%", Kind::PathWord),
        ];
        if text == "..." {
            return Ok(Term { kind: Kind::AnyOperands, alternatives: List::default() });
        }
        for (prefix, kind) in PREFIXES {
            if let Some(rest) = text.strip_prefix(prefix) {
                return Ok(Term { kind, alternatives: self.alternatives(rest)? });
            }
        }

        let alternatives = self.alternatives(text)?;
        let kind = match alternatives.iter().filter(|one| one.starts_with('-')).count() {
            0 => Kind::Operand,
            options if options == alternatives.len() => Kind::Option,
            _ => return Err(format!("`{text}` mixes options and operands; write `--a=b|--a=c`")),
        };
        Ok(Term { kind, alternatives })
    }

    pub(crate) fn alternatives(&self, term: &str) -> Result<List<Glob>, String> {
        let mut found = Vec::new();
        let mut pending: Vec<&str> = term.rsplit('|').collect();
        for _ in 0..MAX_ALTERNATIVES {
            let Some(next) = pending.pop() else { return Ok(found.into()) };
            if let Some(name) = next.strip_prefix('$') {
                let set = self.sets.get(name).ok_or_else(|| format!("unknown set `{next}`"))?;
                pending.extend(set.rsplit('|'));
            } else if matches!(next, "" | "-") || next.starts_with("-=") || next.contains(' ') {
                return Err(format!("each alternative in `{term}` must be a word or an option"));
            } else {
                found.push(normalize(next).into());
            }
        }
        Err(format!("`{term}` has too many alternatives, or a set that contains itself"))
    }
}

/// Only a program knows which of its options take a value, so a pattern must say it with `=`.
fn check_option_values(words: &[&str], terms: &[Term]) -> Result<(), String> {
    for (words, terms) in words.windows(2).zip(terms.windows(2)) {
        if terms[1].kind == Kind::Operand && terms[0].alternatives.iter().any(|one| is_bare(one)) {
            let option = words[0];
            let word = words[1];
            let negation = if terms[0].kind == Kind::Absent { "!" } else { "" };
            let names = terms[0].alternatives.iter().filter(|one| is_bare(one));
            let values = &terms[1].alternatives;
            let pairs =
                names.flat_map(|name| values.iter().map(move |one| format!("{name}={one}")));
            return Err(format!(
                "write `{negation}{}` if `{word}` is the option's value, or `{word} {option}` if \
                 it is an operand",
                pairs.collect::<Vec<_>>().join("|")
            ));
        }
    }

    for word in words {
        if let Some((others, last)) = word.rsplit_once('|')
            && let Some((names, value)) = word.split_once('=')
            && others.split('|').all(is_bare)
        {
            return Err(format!(
                "write `{}={value}` if each option has that value, or `{last}|{others}` if only \
                 one does",
                names.replace('|', &format!("={value}|"))
            ));
        }
    }
    Ok(())
}

/// Whether it is an option without a value.
fn is_bare(word: &str) -> bool {
    word.starts_with('-') && !word.contains('=')
}

/// Only the names of options are case-sensitive.
fn normalize(word: &str) -> String {
    let name_length = if word.starts_with('-') { word.find('=').unwrap_or(word.len()) } else { 0 };
    let (name, rest) = word.split_at(name_length);
    format!("{name}{}", rest.to_ascii_lowercase())
}

fn each<T: Clone>(
    strings: Option<&Value>,
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<List<T>, String> {
    array(strings)?.iter().map(|text| read(&one_line(text)?)).collect()
}

pub(crate) fn array(value: Option<&Value>) -> Result<&[Value], String> {
    match value {
        None => Ok(&[]),
        Some(Value::Array(items)) => Ok(items),
        Some(other) => Err(format!("expected an array, found {}", other.type_str())),
    }
}

pub(crate) fn string(value: &Value) -> Result<&str, String> {
    value.as_str().ok_or_else(|| format!("expected a string, found {}", value.type_str()))
}

/// A long list of alternatives continues on the next line.
pub(crate) fn one_line(value: &Value) -> Result<String, String> {
    Ok(string(value)?.lines().map(str::trim).collect())
}
