//! Type-checks a condition, and collects the inputs that it reads.

use std::{collections::BTreeSet, fmt};

use approval_api::names::Tag;
use approval_shell::RuleSet;
use cel::{
    IdedExpr,
    common::ast::{CallExpr, ComprehensionExpr, Expr, LiteralValue, SelectExpr, operators as op},
};

use super::{FieldType, FieldTypes, RULES_VARIABLE, shell_fields};

/// The string functions that conditions may use.
const STRING_FUNCTIONS: [&str; 3] = ["contains", "startsWith", "endsWith"];

/// The operators that conditions may use, each with some types.
const OPERATORS: [&str; 15] = [
    op::LOGICAL_AND,
    op::LOGICAL_OR,
    op::LOGICAL_NOT,
    op::EQUALS,
    op::NOT_EQUALS,
    op::LESS,
    op::LESS_EQUALS,
    op::GREATER,
    op::GREATER_EQUALS,
    op::ADD,
    op::SUBSTRACT,
    op::MULTIPLY,
    op::DIVIDE,
    op::NEGATE,
    op::IN,
];

/// The inputs that a condition reads.
#[derive(Default)]
pub(super) struct Reads {
    /// The names of context fields.
    pub context: BTreeSet<String>,
    /// Whether it reads `path` or `tags`.
    pub placement: bool,
    /// Whether it reads the shell rules that match.
    pub shell_rules: bool,
}

/// Checks that a condition is a well-typed boolean. The error describes the first problem.
pub(super) fn check(
    condition: &IdedExpr,
    fields: &FieldTypes,
    rules: &RuleSet,
) -> Result<Reads, String> {
    let mut checker = TypeChecker { fields, rules, item: None, reads: Reads::default() };
    match checker.kind(condition)? {
        ExprType::Boolean => Ok(checker.reads),
        other => Err(format!("must be a boolean, but is a {other}")),
    }
}

/// The type of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExprType {
    /// A floating-point number, like every number in a context.
    Number,
    /// An integer literal. It can be compared with a [`ExprType::Number`], but CEL does not allow
    /// arithmetic that mixes the two.
    Integer,
    String,
    Boolean,
    Numbers,
    Strings,
}

impl ExprType {
    fn is_number(self) -> bool {
        matches!(self, Self::Number | Self::Integer)
    }

    fn is_comparable_with(self, other: Self) -> bool {
        self == other || self.is_number() && other.is_number()
    }
}

impl fmt::Display for ExprType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Number | Self::Integer => "number",
            Self::String => "string",
            Self::Boolean => "boolean",
            Self::Numbers | Self::Strings => "list",
        })
    }
}

/// Infers the type of each subexpression of a condition.
struct TypeChecker<'a> {
    fields: &'a FieldTypes,
    rules: &'a RuleSet,
    /// The variable of the enclosing macro.
    item: Option<&'a str>,
    reads: Reads,
}

impl<'a> TypeChecker<'a> {
    fn kind(&mut self, expression: &'a IdedExpr) -> Result<ExprType, String> {
        match &expression.expr {
            Expr::Literal(literal) => match literal {
                LiteralValue::Boolean(_) => Ok(ExprType::Boolean),
                LiteralValue::Double(_) => Ok(ExprType::Number),
                LiteralValue::Int(_) => Ok(ExprType::Integer),
                LiteralValue::String(_) => Ok(ExprType::String),
                LiteralValue::Bytes(_) | LiteralValue::UInt(_) | LiteralValue::Null => {
                    Err("has an unsupported literal: use numbers, strings, true or false".into())
                }
            },
            Expr::Ident(name) if self.item == Some(name) => Ok(ExprType::String),
            Expr::Ident(name) => match name.as_str() {
                "workspace" => Ok(ExprType::String),
                "path" | "tags" => {
                    self.reads.placement = true;
                    Ok(ExprType::Strings)
                }
                RULES_VARIABLE if shell_fields(self.fields).next().is_none() => {
                    Err("reads rules, which needs a field of the type \"shell\"".to_owned())
                }
                RULES_VARIABLE => {
                    self.reads.context.extend(shell_fields(self.fields).cloned());
                    self.reads.shell_rules = true;
                    Ok(ExprType::Strings)
                }
                _ => Err(format!(
                    "reads {name}; it can only read workspace, path, tags and context.FIELD"
                )),
            },
            Expr::Select(select) => self.field(select),
            Expr::List(list) if list.optional_indices.is_empty() => {
                let kinds = list.elements.iter().map(|element| self.kind(element));
                let kinds = kinds.collect::<Result<Vec<ExprType>, String>>()?;
                if kinds.iter().all(|kind| *kind == ExprType::String) {
                    Ok(ExprType::Strings)
                } else if kinds.iter().all(|kind| kind.is_number()) {
                    Ok(ExprType::Numbers)
                } else {
                    Err("has a list that is not all strings or all numbers".to_owned())
                }
            }
            Expr::Call(call) => self.call(call),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
            Expr::List(_) | Expr::Map(_) | Expr::Struct(_) | Expr::Unspecified => {
                Err("has an object, which no field can equal".to_owned())
            }
        }
    }

    fn field(&mut self, select: &SelectExpr) -> Result<ExprType, String> {
        let SelectExpr { operand, field, test } = select;
        if !matches!(&operand.expr, Expr::Ident(name) if name == "context") {
            return Err(format!(
                "reads .{field}; it can only read workspace, path, tags and context.FIELD"
            ));
        }
        if *test {
            return Err(
                "uses has(), which is always true, because every field in `fields` is required"
                    .into(),
            );
        }
        self.reads.context.insert(field.clone());
        match self.fields.get(field) {
            Some(FieldType::Number) => Ok(ExprType::Number),
            Some(FieldType::String | FieldType::Shell) => Ok(ExprType::String),
            Some(FieldType::Boolean) => Ok(ExprType::Boolean),
            Some(FieldType::List | FieldType::Object) => {
                Err(format!("reads context.{field}, but cannot read a list or an object"))
            }
            None => Err(format!("reads context.{field}: declare it and its type in `fields`")),
        }
    }

    fn call(&mut self, call: &'a CallExpr) -> Result<ExprType, String> {
        let CallExpr { func_name, target, args } = call;
        let operands = target.iter().map(|target| &**target).chain(args);
        let operands =
            operands.map(|one| self.kind(one)).collect::<Result<Vec<ExprType>, String>>()?;

        match (func_name.as_str(), &operands[..]) {
            (op::LOGICAL_AND | op::LOGICAL_OR, [ExprType::Boolean, ExprType::Boolean])
            | (op::LOGICAL_NOT, [ExprType::Boolean]) => Ok(ExprType::Boolean),
            (op::EQUALS | op::NOT_EQUALS, [one, other]) if one.is_comparable_with(*other) => {
                Ok(ExprType::Boolean)
            }
            (op::LESS | op::LESS_EQUALS | op::GREATER | op::GREATER_EQUALS, [one, other])
                if one.is_number() && other.is_number() =>
            {
                Ok(ExprType::Boolean)
            }
            (op::ADD | op::SUBSTRACT | op::MULTIPLY | op::DIVIDE, [one, other])
                if one.is_number() && other.is_number() =>
            {
                if one == other {
                    Ok(*one)
                } else {
                    Err("does arithmetic with an integer: write 1.0, not 1".to_owned())
                }
            }
            (op::NEGATE, [one]) if one.is_number() => Ok(*one),
            (op::IN, [ExprType::String, ExprType::Strings]) => {
                check_member(args, self.rules).map(|()| ExprType::Boolean)
            }
            (op::IN, [one, ExprType::Numbers]) if one.is_number() => Ok(ExprType::Boolean),
            (test, [ExprType::String, ExprType::String])
                if target.is_some() && STRING_FUNCTIONS.contains(&test) =>
            {
                Ok(ExprType::Boolean)
            }
            (function, operands) => {
                // CEL names its operators like `_!=_` and `@in`.
                let name = function.trim_matches(['_', '@']);
                if !OPERATORS.contains(&function) && !STRING_FUNCTIONS.contains(&function) {
                    return Err(format!(
                        "uses {name:?}, which is not available; the functions are {}",
                        STRING_FUNCTIONS.join(", ")
                    ));
                }
                let kinds = operands.iter().map(ExprType::to_string).collect::<Vec<_>>().join(", ");
                Err(format!("uses {name:?} with unsupported argument types: {kinds}"))
            }
        }
    }

    /// `path.exists(one, ...)` or `path.all(one, ...)`. Nested macros would let a requester inflate
    /// the evaluation time.
    fn comprehension(&mut self, macro_: &'a ComprehensionExpr) -> Result<ExprType, String> {
        let ComprehensionExpr { iter_range, iter_var, accu_init, loop_step, .. } = macro_;
        if self.item.is_some() {
            return Err("has a nested macro".to_owned());
        }
        let is_test = matches!(&accu_init.expr, Expr::Literal(LiteralValue::Boolean(_)));
        let Expr::Call(CallExpr { args, .. }) = &loop_step.expr else {
            return Err("has an unsupported macro: use exists or all".to_owned());
        };
        if !is_test || self.kind(iter_range)? != ExprType::Strings {
            return Err("has an unsupported macro: use exists or all on path or tags".to_owned());
        }
        if ["workspace", "path", "tags", "context", RULES_VARIABLE].contains(&iter_var.as_str()) {
            return Err(format!("uses the reserved name {iter_var} as a macro variable"));
        }
        self.item = Some(iter_var);
        // The first operand is the accumulator.
        let kinds = args.iter().skip(1).map(|one| self.kind(one)).collect::<Result<Vec<_>, _>>();
        self.item = None;
        match kinds?[..] {
            [ExprType::Boolean] => Ok(ExprType::Boolean),
            _ => Err("has a macro whose predicate is not a boolean".to_owned()),
        }
    }
}

/// A misspelt id in `"ID" in rules`, or an impossible tag, would never refuse anything.
fn check_member(operands: &[IdedExpr], rules: &RuleSet) -> Result<(), String> {
    let [one, list] = operands else { return Ok(()) };
    match (&one.expr, &list.expr) {
        (Expr::Literal(LiteralValue::String(id)), Expr::Ident(list)) if list == RULES_VARIABLE => {
            let id: &str = id.inner();
            rules.get(id).map(drop).ok_or(format!("names {id:?}, which is no shell rule"))
        }
        (Expr::Literal(LiteralValue::String(tag)), Expr::Ident(list)) if list == "tags" => {
            let tag: &str = tag.inner();
            Tag::parse(tag).map(drop).map_err(|why| format!("names {tag:?}, but a tag {why}"))
        }
        _ => Ok(()),
    }
}
