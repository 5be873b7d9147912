//! Compiles `rules.toml` into static tables, so that the hook parses nothing when it starts.

use std::{collections::BTreeSet, env, fmt::Write, fs, path::Path};

use toml::{Table, Value};

const RULE_KEYS: [&str; 8] =
    ["id", "sentence", "commands", "deletes", "queries", "code", "holds", "passes"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=rules.toml");
    let file: Table = fs::read_to_string("rules.toml")?.parse()?;
    let mut compiler = Compiler { sets: table(&file["sets"]), programs: BTreeSet::new() };
    let mut out = String::new();

    for (name, patterns) in table(&file["programs"]) {
        let name = name.to_uppercase();
        let patterns = compiler.patterns(Some(patterns));
        // It is enough that these programs are known.
        if name != "TEXT" {
            writeln!(out, "pub(crate) static {name}: &[Pattern] = {patterns};")?;
        }
    }
    for (name, globs) in table(&file["disposable"]) {
        let name = name.to_uppercase();
        let globs = compiler.alternatives(&one_line(globs));
        writeln!(out, "pub(crate) static {name}: &[&str] = &{globs:?};")?;
    }
    writeln!(out, "pub(crate) static RULES: &[Rule] = &[")?;
    for rule in list(file.get("rule")).iter().map(table) {
        for key in rule.keys() {
            assert!(RULE_KEYS.contains(&key.as_str()), "unknown key `{key}` in a rule");
        }
        writeln!(
            out,
            "Rule {{ id: {:?}, sentence: {:?}, commands: {}, deletes: {}, queries: {}, code: {} }},",
            one_line(&rule["id"]),
            one_line(&rule["sentence"]),
            compiler.patterns(rule.get("commands")),
            compiler.patterns(rule.get("deletes")),
            compiler.phrases(rule.get("queries")),
            compiler.phrases(rule.get("code")),
        )?;
    }
    writeln!(out, "];")?;
    compiler.programs.remove("*");
    let (globs, names): (Vec<_>, Vec<_>) = compiler.programs.iter().partition(|p| p.contains('*'));
    writeln!(out, "static PROGRAM_NAMES: &[&str] = &{names:?};")?;
    writeln!(out, "static PROGRAM_GLOBS: &[&str] = &{globs:?};")?;
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("tables.rs"), out)?)
}

struct Compiler<'a> {
    sets: &'a Table,
    /// Every program that a pattern names.
    programs: BTreeSet<String>,
}

impl Compiler<'_> {
    fn alternatives(&self, term: &str) -> Vec<String> {
        let expand = |one: &str| match one.strip_prefix('$') {
            Some(set) => {
                let set = self.sets.get(set).unwrap_or_else(|| panic!("unknown set `{one}`"));
                self.alternatives(&one_line(set))
            }
            None => vec![one.to_owned()],
        };
        term.split('|').flat_map(expand).collect()
    }

    fn term(&self, term: &str) -> String {
        let variant = |name: &str, term: &str| format!("{name}(&{:?})", self.alternatives(term));
        if let Some(rest) = term.strip_prefix("!@") {
            variant("Term::NoEnvironment", rest)
        } else if let Some(rest) = term.strip_prefix('@') {
            variant("Term::Mention", rest)
        } else if let Some(rest) = term.strip_prefix('!') {
            variant("Term::Absent", rest)
        } else if term == "..." {
            "Term::AnyOperands".to_owned()
        } else if self.alternatives(term)[0].starts_with('-') {
            variant("Term::Option", term)
        } else {
            assert_eq!(term, term.to_lowercase(), "operands are compared in lower case");
            variant("Term::Operand", term)
        }
    }

    fn terms<'t>(&self, terms: impl Iterator<Item = &'t str>) -> String {
        format!("&[{}]", terms.map(|term| self.term(term)).collect::<Vec<_>>().join(", "))
    }

    fn patterns(&mut self, patterns: Option<&Value>) -> String {
        let compile = |pattern: &Value| {
            let pattern = one_line(pattern);
            let mut words = pattern.split(' ');
            let programs = self.alternatives(words.next().unwrap_or_default());
            self.programs.extend(programs.clone());
            format!("Pattern {{ programs: &{programs:?}, terms: {} }}", self.terms(words))
        };
        format!("&[{}]", list(patterns).iter().map(compile).collect::<Vec<_>>().join(",\n"))
    }

    fn phrases(&self, phrases: Option<&Value>) -> String {
        let compile = |phrase: &Value| self.terms(one_line(phrase).split(' '));
        format!("&[{}]", list(phrases).iter().map(compile).collect::<Vec<_>>().join(",\n"))
    }
}

fn table(value: &Value) -> &Table {
    value.as_table().expect("a table")
}

fn list(value: Option<&Value>) -> &[Value] {
    value.map_or(&[], |value| value.as_array().expect("an array"))
}

/// A long list of alternatives continues on the next line.
fn one_line(value: &Value) -> String {
    value.as_str().expect("a string").lines().map(str::trim).collect()
}
