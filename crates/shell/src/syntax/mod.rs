//! Turns a script into a list of simple commands.
//!
//! `rable` parses the grammar, but sees only an outline in which words are replaced by letters.
//! Counting the outline's keywords and operators bounds its work exactly. Counting those of the
//! script would also count the code in a here-document, and so refuse everyday lines.

mod scan;
mod text;
mod word;

use std::ops::Range;

use rable::{ListOperator, Node, NodeKind};
use scan::{Kind, Token};
pub(crate) use text::Text;
pub(crate) use word::{Word, expanded_names, is_name_byte};

use crate::ParseError::{self, Syntax, TooComplex};

/// Substitutions, wrappers and scripts inside one another.
pub(crate) const MAX_DEPTH: usize = 16;
/// The maximum number of operators in one script, including redirections and line breaks. The
/// parser's tree can be as deep as this.
const MAX_OPERATORS: usize = 1000;
/// Keywords and parentheses in one script that may each open a level of the parser's recursion.
/// A level takes tens of kilobytes of stack in a debug build.
const MAX_BLOCKS: usize = 32;

const KEYWORDS: [&str; 22] = [
    "if", "elif", "for", "select", "while", "until", "case", "function", "coproc", "{", "[[", "!",
    "time", "then", "else", "fi", "do", "done", "esac", "in", "}", "]]",
];
const BLOCK_KEYWORDS: &[&str] = KEYWORDS.split_at(13).0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Redirect {
    Read,
    /// A here-document or a here-string. The word is its body.
    Document,
    Overwrite,
    Append,
    Other,
}

/// A simple command. Positions refer to the script.
#[derive(Debug, Default)]
pub(crate) struct Command<'a> {
    pub(crate) span: Range<usize>,
    pub(crate) assignments: Vec<&'a Word>,
    pub(crate) words: Vec<&'a Word>,
    /// The command's own redirections, and then those of the blocks around it.
    pub(crate) redirects: Vec<(Redirect, &'a Word)>,
    pub(crate) inherited_redirects: usize,
    /// The earlier stages of its pipeline.
    pub(crate) upstream: Range<usize>,
    /// Whatever runs between its end and here is sure to see the variables that it sets.
    pub(crate) scope_end: usize,
    /// The same for the files that it writes, which outlast a pipeline.
    pub(crate) certain_end: usize,
    /// The command is in a loop or a function, so it may also run after the commands that follow
    /// it.
    pub(crate) repeats: bool,
}

pub(crate) struct Script {
    tokens: Vec<Token>,
    nodes: Vec<Node>,
    len: usize,
}

/// What a node inherits from the nodes around it. See [`Command`].
#[derive(Clone, Default)]
struct Surroundings {
    redirects: Vec<usize>,
    upstream: Range<usize>,
    scope_end: usize,
    /// The end of the `&&` chain that continues only if the node succeeds.
    chain_end: usize,
    /// For the last stage of a pipeline, the `scope_end` of that pipeline.
    pipeline_scope_end: usize,
    repeats: bool,
}

impl Surroundings {
    /// What `child` inherits. Its scope and its chain reach at least to its own end.
    fn for_child(&self, child: &Node, scope_end: usize, chain_end: usize) -> Self {
        let end = child.span.end;
        let scope_end = scope_end.max(end);
        let chain_end = chain_end.max(end);
        Self { scope_end, chain_end, pipeline_scope_end: 0, ..self.clone() }
    }
}

impl Script {
    pub(crate) fn parse(source: &Text) -> Result<Self, ParseError> {
        let tokens = scan::scan(source)?;
        let nodes = rable::parse(&outline(source.as_str(), &tokens)?, false).map_err(|_| Syntax)?;
        Ok(Self { tokens, nodes, len: source.len() })
    }

    pub(crate) fn token_count(&self) -> usize {
        self.tokens.len()
    }

    pub(crate) fn defines_function(&self, source: &Text) -> bool {
        self.tokens.windows(2).any(|pair| {
            matches!((pair[0].text(source), pair[1].text(source)), ("(", ")") | ("function", _))
        })
    }

    /// Every word with its position, including those of `for`, `case` and `[[`.
    pub(crate) fn words(&self) -> impl Iterator<Item = (&Range<usize>, &Word)> {
        self.tokens.iter().filter_map(|token| match &token.kind {
            Kind::Word(word) | Kind::Redirect(_, word) | Kind::Arithmetic(word) => {
                Some((&token.span, word))
            }
            Kind::Operator => None,
        })
    }

    /// The commands, in the order of the script.
    pub(crate) fn commands(&self, source: &Text) -> Result<Vec<Command<'_>>, ParseError> {
        let mut commands = Vec::new();
        let mut redirects = 0;
        let top = Surroundings { scope_end: self.len, ..Surroundings::default() };
        let mut stack: Vec<_> = self.nodes.iter().map(|node| (node, top.clone())).collect();
        while let Some((node, around)) = stack.pop() {
            redirects += around.redirects.len();
            if redirects > 16 * MAX_OPERATORS {
                return Err(TooComplex);
            }
            if let NodeKind::Command { .. } = node.kind {
                commands.push(self.command(source, node.span.start..node.span.end, around));
            } else {
                stack.extend(self.children(node, around));
            }
        }
        commands.sort_by_key(|command| command.span.start);
        Ok(commands)
    }

    fn token_at(&self, position: usize) -> usize {
        self.tokens.partition_point(|token| token.span.start < position)
    }

    fn command(&self, source: &Text, span: Range<usize>, around: Surroundings) -> Command<'_> {
        let own = self.token_at(span.start)..self.token_at(span.end);
        let Surroundings { redirects, upstream, scope_end, pipeline_scope_end, repeats, .. } =
            around;
        let certain_end = scope_end.max(pipeline_scope_end).max(span.end);
        let inherited_redirects = redirects.len();
        let mut command = Command {
            span,
            inherited_redirects,
            upstream,
            scope_end,
            certain_end,
            repeats,
            ..Command::default()
        };

        for token in own.chain(redirects).filter_map(|index| self.tokens.get(index)) {
            match &token.kind {
                Kind::Word(word)
                    if command.words.is_empty()
                        && word::assigned_name(token.text(source)).is_some() =>
                {
                    command.assignments.push(word);
                }
                Kind::Word(word) => command.words.push(word),
                Kind::Redirect(redirect, word) => command.redirects.push((*redirect, word)),
                Kind::Arithmetic(_) | Kind::Operator => {}
            }
        }
        command
    }

    fn children<'n>(
        &self,
        node: &'n Node,
        mut around: Surroundings,
    ) -> Vec<(&'n Node, Surroundings)> {
        let (bodies, redirects): (Vec<&Node>, &[Node]) = match &node.kind {
            NodeKind::List { items } => {
                let chain_end = around.chain_end.max(node.span.end);
                let mut before = None;
                let children = items.iter().map(|item| {
                    let scope_end = match (before, item.operator) {
                        (Some(ListOperator::Or), _) | (_, Some(ListOperator::Background)) => 0,
                        (Some(ListOperator::And), _) => chain_end,
                        _ => around.scope_end,
                    };
                    let chained = [before, item.operator].contains(&Some(ListOperator::And));
                    before = item.operator;
                    let chain_end = if chained { chain_end } else { 0 };
                    (&item.command, around.for_child(&item.command, scope_end, chain_end))
                });
                return children.collect();
            }
            NodeKind::Pipeline { commands, .. } => {
                let stages = commands.iter().map(|stage| {
                    if stage.span.start > node.span.start {
                        around.upstream = node.span.start..stage.span.start;
                    }
                    let mut inner = around.for_child(stage, 0, 0);
                    if stage.span.end == node.span.end {
                        inner.pipeline_scope_end = around.scope_end;
                    }
                    (stage, inner)
                });
                return stages.collect();
            }
            NodeKind::If { condition, then_body, else_body, redirects } => {
                let bodies = [condition, then_body].into_iter().chain(else_body);
                (bodies.map(Box::as_ref).collect(), redirects)
            }
            NodeKind::While { condition, body, redirects }
            | NodeKind::Until { condition, body, redirects } => {
                around.repeats = true;
                (vec![condition, body], redirects)
            }
            NodeKind::For { body, redirects, .. }
            | NodeKind::ForArith { body, redirects, .. }
            | NodeKind::Select { body, redirects, .. } => {
                around.repeats = true;
                (vec![body], redirects)
            }
            NodeKind::Function { body, .. } => {
                around.repeats = true;
                (vec![body], &[])
            }
            NodeKind::Case { patterns, redirects, .. } => {
                (patterns.iter().filter_map(|pattern| pattern.body.as_ref()).collect(), redirects)
            }
            NodeKind::Subshell { body, redirects } | NodeKind::BraceGroup { body, redirects } => {
                (vec![body], redirects)
            }
            NodeKind::Negation { pipeline: body }
            | NodeKind::Time { pipeline: body, .. }
            | NodeKind::Coproc { command: body, .. } => (vec![body], &[]),
            // Tests and arithmetic run only their substitutions, which `words` has.
            _ => return Vec::new(),
        };

        around.redirects.extend(redirects.iter().map(|node| self.token_at(node.span.start)));
        bodies.into_iter().map(|body| (body, around.for_child(body, 0, 0))).collect()
    }
}

/// The script in ASCII and with the same positions, without quotes, expansions and comments.
fn outline(source: &str, tokens: &[Token]) -> Result<String, ParseError> {
    let mut outline = String::with_capacity(source.len());
    let mut operators = 0;
    let mut blocks = 0;
    for Token { span, kind } in tokens {
        let written = &source[span.clone()];
        outline.extend(std::iter::repeat_n(' ', span.start - outline.len()));
        let (start, end) = match kind {
            Kind::Operator => (written, ""),
            Kind::Redirect(..) => (">", ""),
            Kind::Arithmetic(_) if written.len() < "((;;))".len() => ("((", "))"),
            Kind::Arithmetic(_) => ("((;;", "))"),
            Kind::Word(_) if KEYWORDS.contains(&written) || is_test_operator(written) => {
                (written, "")
            }
            Kind::Word(_) => ("", ""),
        };

        operators += usize::from(matches!(kind, Kind::Operator | Kind::Redirect(..)));
        blocks += usize::from(start.starts_with('(') || BLOCK_KEYWORDS.contains(&start));
        outline.push_str(start);
        outline.extend(std::iter::repeat_n('x', written.len() - start.len() - end.len()));
        outline.push_str(end);
    }

    if operators > MAX_OPERATORS || blocks > MAX_BLOCKS { Err(TooComplex) } else { Ok(outline) }
}

fn is_test_operator(word: &str) -> bool {
    let is_short_option = word
        .strip_prefix('-')
        .is_some_and(|name| name.len() <= 2 && name.bytes().all(is_name_byte));
    matches!(word, "=" | "==" | "!=" | "=~") || is_short_option
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// The words of every command, also in substitutions. `None` is known only at run time.
    fn commands(source: &Text) -> Vec<Vec<Option<String>>> {
        let script = Script::parse(source).unwrap_or_else(|e| panic!("{e}: {}", source.as_str()));
        let literal = |word: &&Word| word.text.is_literal().then(|| word.as_str().to_owned());
        let own = script.commands(source).unwrap();
        let own = own.iter().map(|command| command.words.iter().map(literal).collect::<Vec<_>>());
        let nested = script.words().flat_map(|(_, word)| &word.substitutions).flat_map(commands);
        own.filter(|words| !words.is_empty()).chain(nested).collect()
    }

    #[test]
    fn commands_are_those_that_bash_runs() {
        for line in include_str!("checked-against-bash.jsonl").lines() {
            let case: Value = serde_json::from_str(line).unwrap();
            let line = case["command"].as_str().unwrap();
            let mut found = commands(&Text::line(line));

            for expected in case["expected"].as_array().unwrap() {
                let expected = expected["argv"].as_array().unwrap();
                // The corpus also has no value for a word with a glob, a tilde, braces or `$'`.
                let is_same = |(found, expected): (&Option<String>, &Value)| match expected {
                    Value::Null => found.as_ref().is_none_or(|word| {
                        word.contains(['*', '?', '[', '~', '{']) || line.contains("$'")
                    }),
                    Value::String(array) if array.contains("=(") && found.is_none() => true,
                    _ => found.as_deref() == expected.as_str(),
                };
                let position = found.iter().position(|words| {
                    words.len() == expected.len() && words.iter().zip(expected).all(is_same)
                });
                found.remove(position.unwrap_or_else(|| panic!("{expected:?} in {line}")));
            }

            assert!(found.is_empty(), "{found:?} in {line}");
        }
    }
}
