//! Compiles `rules.toml` and `lists.toml` into static tables, so the hook need not parse them.

#[allow(unreachable_pub, reason = "the library exports `Rule`")]
#[path = "src/rules/format.rs"]
mod format;

use std::{collections::BTreeSet, env, fmt::Write, fs, path::Path};

use format::{Glob, List, Pattern, Reader, Rule, Term, array, one_line};
use toml::Table;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=rules.toml");
    println!("cargo::rerun-if-changed=lists.toml");
    let lists: Table = fs::read_to_string("lists.toml")?.parse()?;
    let file: Table = fs::read_to_string("rules.toml")?.parse()?;
    let mut reader = Reader::default();
    reader.add_sets(&file)?;
    let mut compiler = Compiler::default();
    let mut out = String::new();

    for section in ["programs", "verbs", "paths"] {
        for (name, value) in lists[section].as_table().ok_or("expected a table")? {
            let name = name.to_uppercase();
            let (item, code) = if value.is_array() {
                ("Pattern", compiler.patterns(&reader.patterns(Some(value))?))
            } else {
                ("Glob", compiler.globs(&reader.alternatives(&one_line(value)?)?))
            };
            writeln!(out, "pub(crate) static {name}: List<{item}> = {code};")?;
        }
    }
    writeln!(out, "pub(crate) static RULES: &[Rule] = &[")?;
    for table in array(file.get("rule"))? {
        writeln!(out, "{},", compiler.rule(&reader.rule(table)?))?;
    }
    writeln!(out, "];")?;
    let production = reader.alternatives("$production")?;
    writeln!(out, "pub(crate) static PRODUCTION: &[&str] = &{production:?};")?;
    writeln!(out, "pub(crate) static SETS: &[(&str, &str)] = &{:?};", Vec::from_iter(reader.sets))?;
    for (index, globs) in compiler.lists.iter().enumerate() {
        let items = join(globs, |glob| format!("Borrowed({glob:?})"));
        writeln!(out, "static GLOBS_{index}: [Glob; {}] = [{items}];", globs.len())?;
    }
    compiler.programs.remove("*");
    let (globs, names): (Vec<_>, Vec<_>) = compiler.programs.iter().partition(|p| p.contains('*'));
    writeln!(out, "static PROGRAM_NAMES: &[&str] = &{names:?};")?;
    writeln!(out, "static PROGRAM_GLOBS: &[&str] = &{globs:?};")?;
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("tables.rs"), out)?)
}

/// Writes values as Rust expressions.
#[derive(Default)]
struct Compiler {
    /// Every program that a pattern names.
    programs: BTreeSet<Glob>,
    /// Equal lists share a table, because the loader relocates each entry at every start.
    lists: Vec<Vec<Glob>>,
}

impl Compiler {
    fn rule(&mut self, rule: &Rule) -> String {
        let fields = [
            ("id", format!("Borrowed({:?})", rule.id)),
            ("message", format!("Borrowed({:?})", rule.message)),
            ("commands", self.patterns(&rule.commands)),
            ("deletes", self.patterns(&rule.deletes)),
            ("verbs", self.patterns(&rule.verbs)),
            ("queries", self.phrases(&rule.queries)),
            ("code", self.phrases(&rule.code)),
            ("inputs", self.globs(&rule.inputs)),
            ("except", self.patterns(&rule.except)),
        ];
        format!("Rule {{ {} }}", join(&fields, |(name, code)| format!("{name}: {code}")))
    }

    fn patterns(&mut self, patterns: &[Pattern]) -> String {
        list(patterns, |Pattern { programs, terms }| {
            self.programs.extend(programs.iter().cloned());
            let programs = self.globs(programs);
            format!("Pattern {{ programs: {programs}, terms: {} }}", self.terms(terms))
        })
    }

    fn phrases(&mut self, phrases: &[List<Term>]) -> String {
        list(phrases, |terms| self.terms(terms))
    }

    fn terms(&mut self, terms: &[Term]) -> String {
        list(terms, |Term { kind, alternatives }| {
            format!("Term {{ kind: Kind::{kind:?}, alternatives: {} }}", self.globs(alternatives))
        })
    }

    fn globs(&mut self, globs: &[Glob]) -> String {
        let index = self.lists.iter().position(|known| known == globs).unwrap_or_else(|| {
            self.lists.push(globs.to_vec());
            self.lists.len() - 1
        });
        format!("Borrowed(&GLOBS_{index})")
    }
}

fn list<T>(items: &[T], compile: impl FnMut(&T) -> String) -> String {
    format!("Borrowed(&[{}])", join(items, compile))
}

fn join<T>(items: &[T], compile: impl FnMut(&T) -> String) -> String {
    items.iter().map(compile).collect::<Vec<_>>().join(",\n")
}
