//! The conditions of a policy's cases, in CEL (Common Expression Language).
//!
//! CEL silently evaluates some mistakes to `false`: a string never equals a number, so `!=` would
//! be true. Conditions are therefore type-checked when the policy loads. They may read only
//! permitted fields, and compare only values of the same type.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, mem,
    sync::{Arc, LazyLock},
    thread,
};

use approval_api::names::WorkspaceId;
use approval_core::approval::workspace::Placement;
use approval_shell::{RuleSet, field::ShellLine};
use cel::{
    Context, Env, ExecutionError, IdedExpr, Value,
    common::ast::{CallExpr, Expr, operators as op},
};
use serde::Deserialize;
use serde_json::{Map, Value as Json};

use type_check::Reads;

mod type_check;

static CEL: LazyLock<Arc<Env>> = LazyLock::new(|| Arc::new(Env::stdlib()));

/// The variable with the ids of the shell rules that match.
const RULES_VARIABLE: &str = "rules";

/// The name of [`reject_nan`] in an expression. No condition can spell it.
const REJECT_NAN: &str = "@reject_nan";

/// The parser refuses more than 96 levels. A debug build needs about 200 KiB of stack for each.
const PARSER_STACK_BYTES: usize = 64 * 1024 * 1024;

/// The type of a declared context field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FieldType {
    Number,
    String,
    /// A string with a command line in bash syntax.
    Shell,
    Boolean,
    /// Conditions cannot read a list or an object. Declaring one exempts it from the check for
    /// secrets.
    List,
    Object,
}

impl FieldType {
    /// Whether a value has this type.
    pub fn matches(self, value: Option<&Json>) -> bool {
        match self {
            Self::Number => value.is_some_and(Json::is_number),
            Self::String | Self::Shell => value.is_some_and(Json::is_string),
            Self::Boolean => value.is_some_and(Json::is_boolean),
            Self::List => value.is_some_and(Json::is_array),
            Self::Object => value.is_some_and(Json::is_object),
        }
    }

    /// The keyword after "a" or "an".
    pub(crate) fn with_article(self) -> String {
        let article = if self == Self::Object { "an" } else { "a" };
        format!("{article} {}", self.as_str())
    }

    /// The keyword in the policy file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Number => "number",
            Self::String => "string",
            Self::Shell => approval_shell::field::FIELD_TYPE,
            Self::Boolean => "boolean",
            Self::List => "list",
            Self::Object => "object",
        }
    }
}

/// The context fields that an action's conditions read.
pub type FieldTypes = BTreeMap<String, FieldType>;

pub(super) fn shell_fields(fields: &FieldTypes) -> impl Iterator<Item = &String> {
    fields.iter().filter(|(_, kind)| **kind == FieldType::Shell).map(|(name, _)| name)
}

/// The ids of the rules that match. `None` if a field cannot be parsed.
fn matching_rules<'a>(
    fields: &FieldTypes,
    context: &'a Map<String, Json>,
    rules: &'a RuleSet,
) -> Option<Vec<&'a str>> {
    let mut ids = Vec::new();
    for field in shell_fields(fields) {
        let line = ShellLine::parse_with(context, field, rules)?;
        ids.extend(line.rules().iter().map(|one| &*one.rule.id));
    }
    Some(ids)
}

/// Parses an expression on a thread whose stack is large enough to reach the parser's limit.
fn parse_cel(text: &str) -> Result<IdedExpr, String> {
    let parse = || {
        CEL.parser().parse(text).map_err(|why| {
            if why.errors.iter().any(|error| error.msg.contains("Recursion limit")) {
                return "is nested too deeply: the limit is 96 levels".to_owned();
            }
            // The parser's own message can quote the input.
            let column = why.errors.first().map_or(0, |error| error.pos.1);
            format!("is not valid CEL: see character {column}")
        })
    };

    thread::scope(|scope| {
        let parser =
            thread::Builder::new().stack_size(PARSER_STACK_BYTES).spawn_scoped(scope, parse);
        let parser = parser.map_err(|error| format!("cannot be parsed: {error}"))?;
        parser.join().unwrap_or_else(|_| Err("is not valid CEL".to_owned()))
    })
}

/// A checked condition.
#[derive(Clone)]
pub struct Condition {
    text: Arc<str>,
    expression: Arc<IdedExpr>,
    /// `expression` after [`guard_arithmetic`].
    guarded: Arc<IdedExpr>,
    /// The context fields that it reads.
    pub reads: BTreeSet<String>,
    /// Whether it reads `path` or `tags`.
    pub reads_placement: bool,
    /// Set if it reads the shell rules that match.
    rules: Option<Arc<RuleSet>>,
}

/// The inputs of a condition.
pub struct ConditionInputs<'a> {
    pub workspace: &'a WorkspaceId,
    /// `None` or empty if the workspace is not in the tree.
    pub placement: Option<&'a Placement>,
    pub context: &'a Map<String, Json>,
}

impl Condition {
    /// Parses and checks a condition. The error describes the problem.
    pub(crate) fn parse(text: &str, fields: &FieldTypes) -> Result<Self, String> {
        let condition = Self::parse_refusal(text, fields, &Arc::default())?;
        let why = "reads rules, which only a refusal can: a command that matches no rule can still \
             be dangerous";
        if condition.rules.is_some() { Err(why.to_owned()) } else { Ok(condition) }
    }

    /// Like `parse`, but the condition may read the shell rules that match.
    pub(super) fn parse_refusal(
        text: &str,
        fields: &FieldTypes,
        rules: &Arc<RuleSet>,
    ) -> Result<Self, String> {
        let expression = parse_cel(text)?;
        let Reads { context, placement, shell_rules } =
            type_check::check(&expression, fields, rules)?;

        let rules = shell_rules.then(|| rules.clone());
        let mut guarded = expression.clone();
        guard_arithmetic(&mut guarded);

        Ok(Self {
            text: text.into(),
            expression: Arc::new(expression),
            guarded: Arc::new(guarded),
            reads: context,
            reads_placement: placement,
            rules,
        })
    }

    /// The parsed CEL expression.
    pub(super) fn expression(&self) -> &IdedExpr {
        &self.expression
    }

    /// The condition as it was written.
    pub fn text(&self) -> &Arc<str> {
        &self.text
    }

    /// Whether the condition is true. `None` if it cannot be evaluated, for example because the
    /// workspace is not in the tree.
    pub fn holds(&self, inputs: &ConditionInputs<'_>, fields: &FieldTypes) -> Option<bool> {
        if self.reads_placement
            && inputs.placement.is_none_or(|placement| placement.path.is_empty())
        {
            return None;
        }

        let read = fields.keys().filter_map(|name| {
            let value = match inputs.context.get(name)? {
                // All numbers are doubles, as in google.protobuf.Struct.
                Json::Number(number) => Value::Float(number.as_f64()?),
                Json::String(field) => cel_string(field),
                Json::Bool(field) => Value::Bool(*field),
                Json::Null | Json::Array(_) | Json::Object(_) => return None,
            };
            Some((name.clone(), value))
        });

        let mut context = Context::with_env(CEL.clone());
        let values: std::collections::HashMap<String, Value> = read.collect();
        context.add_variable_from_value("context", values);
        context.add_variable_from_value("workspace", cel_string(inputs.workspace.as_str()));
        if let Some(Placement { path, tags }) = inputs.placement {
            let path: Vec<Value> = path.iter().map(|id| cel_string(id.as_str())).collect();
            let tags: Vec<Value> = tags.iter().map(|tag| cel_string(tag.as_str())).collect();
            context.add_variable_from_value("path", path);
            context.add_variable_from_value("tags", tags);
        }
        if let Some(rules) = &self.rules {
            let rules = matching_rules(fields, inputs.context, rules)?.into_iter().map(cel_string);
            context.add_variable_from_value(RULES_VARIABLE, rules.collect::<Vec<Value>>());
        }
        context.add_function(REJECT_NAN, reject_nan).ok()?;

        match context.resolve(&self.guarded) {
            Ok(Value::Bool(holds)) => Some(holds),
            Ok(_) | Err(_) => None,
        }
    }
}

fn cel_string(text: &str) -> Value {
    Value::String(Arc::new(text.to_owned()))
}

/// Passes the result of each calculation through [`reject_nan`].
///
/// Since cel 0.16, NaN compares as false, as in IEEE 754. A requester who causes `0.0 / 0.0` would
/// then escape a refusal on `a / b > 0.5`, and match a case on its negation.
fn guard_arithmetic(expression: &mut IdedExpr) {
    match &mut expression.expr {
        Expr::Call(call) => {
            call.args.iter_mut().for_each(guard_arithmetic);
            if matches!(
                call.func_name.as_str(),
                op::ADD | op::SUBSTRACT | op::MULTIPLY | op::DIVIDE
            ) {
                let args = vec![mem::take(expression)];
                expression.expr =
                    Expr::Call(CallExpr { func_name: REJECT_NAN.to_owned(), target: None, args });
            }
        }
        Expr::List(list) => list.elements.iter_mut().for_each(guard_arithmetic),
        Expr::Comprehension(comprehension) => guard_arithmetic(&mut comprehension.loop_step),
        // The type checker allows no calculation inside these.
        Expr::Ident(_)
        | Expr::Literal(_)
        | Expr::Select(_)
        | Expr::Map(_)
        | Expr::Struct(_)
        | Expr::Unspecified => {}
    }
}

fn reject_nan(value: Value) -> Result<Value, ExecutionError> {
    match value {
        Value::Float(number) if number.is_nan() => {
            Err(ExecutionError::function_error(REJECT_NAN, "the result is not a number"))
        }
        value => Ok(value),
    }
}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

impl PartialEq for Condition {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Condition {}

#[cfg(test)]
mod tests {
    use approval_api::names::Tag;
    use serde_json::json;

    use super::*;

    fn fields() -> FieldTypes {
        let kinds = [
            ("amount", FieldType::Number),
            ("currency", FieldType::String),
            ("test", FieldType::Boolean),
        ];
        kinds.map(|(name, kind)| (name.to_owned(), kind)).into()
    }

    fn holds(condition: &str, context: Json, path: Option<&[&str]>) -> Option<bool> {
        let condition = Condition::parse(condition, &fields()).expect(condition);
        let id = |id: &&str| WorkspaceId::parse(*id).unwrap();
        let tags = [Tag::parse("eu").unwrap()].into();
        let placement = path.map(|path| Placement { path: path.iter().map(id).collect(), tags });
        let context = context.as_object().cloned().unwrap();
        let inputs = ConditionInputs {
            workspace: &id(&"w1"),
            placement: placement.as_ref(),
            context: &context,
        };
        condition.holds(&inputs, &fields())
    }

    #[test]
    fn conditions_evaluate_to_true_false_or_unknown() {
        let refund = |amount: Json| json!({ "amount": amount, "currency": "EUR", "test": false });
        let small = "context.currency == 'EUR' && context.amount > 0 && context.amount <= 20";

        for (amount, expected) in [
            (json!(20), Some(true)),
            (json!(0.01), Some(true)),
            (json!(20.01), Some(false)),
            (json!(0), Some(false)),
            (json!(-5), Some(false)),
            (json!("20"), None),
            (json!(null), None),
        ] {
            assert_eq!(holds(small, refund(amount.clone()), None), expected, "{amount}");
        }

        for (condition, expected) in [
            ("context.amount in [10, 20.0]", true),
            ("context.amount * 2.0 < 41.0", true),
            ("context.currency in ['USD', 'EUR']", true),
            ("!context.test", true),
            ("workspace.startsWith('w')", true),
            ("context.amount / 0.0 == 1.0", false),
        ] {
            let result = holds(condition, refund(json!(20)), None);
            assert_eq!(result, Some(expected), "{condition}");
        }
    }

    #[test]
    fn calculation_without_a_result_makes_the_condition_unknown() {
        for (condition, expected) in [
            ("context.amount / context.amount > 0.5", None),
            ("!(context.amount / context.amount > 0.5)", None),
            ("context.amount / context.amount != 1", None),
            ("!(1 in [context.amount / context.amount])", None),
            ("1.0 / context.amount * 0.0 <= 1", None),
            ("path.exists(one, context.amount / context.amount > 1)", None),
            ("context.amount > 0 && context.amount / context.amount > 0.5", Some(false)),
            ("1.0 / context.amount > 1 + 1", Some(true)),
        ] {
            assert_eq!(
                holds(condition, json!({ "amount": 0 }), Some(&["w1"])),
                expected,
                "{condition}"
            );
        }
    }

    #[test]
    fn condition_on_path_or_tags_is_unknown_for_an_unregistered_workspace() {
        for (condition, path, expected) in [
            ("!('prod' in path)", Some(&["w1", "team"][..]), Some(true)),
            ("!('prod' in path)", Some(&["w1", "prod"]), Some(false)),
            ("!('prod' in path)", None, None),
            ("'eu' in tags && tags.all(one, one != 'us')", Some(&["w1"]), Some(true)),
            ("'w1' in tags", Some(&["w1"]), Some(false)),
            ("!('us' in tags)", Some(&[]), None),
            ("true || 'prod' in path", None, None),
            ("path.exists(one, one.startsWith('te'))", Some(&["w1", "team"]), Some(true)),
            ("path.all(one, one != 'prod')", Some(&["w1", "prod"]), Some(false)),
        ] {
            assert_eq!(holds(condition, json!({}), path), expected, "{condition}");
        }
    }

    #[test]
    fn ill_typed_or_unsupported_conditions_are_rejected() {
        for (condition, why) in [
            ("context.amount = 3", "is not valid CEL"),
            ("context.amount", "must be a boolean"),
            ("context.currency != 20", "uses \"!=\" with unsupported"),
            ("!context.currency", "uses \"!\" with unsupported"),
            ("context.currency in [20]", "uses \"in\" with unsupported"),
            ("context.amount == '20'", "unsupported"),
            ("context.amount + 1 > 2", "write 1.0"),
            ("context.note == 'x'", "declare it"),
            ("context.amount.value == 1", "can only read"),
            ("context['amount'] > 1", "can only read"),
            ("context == {}", "can only read"),
            ("on_behalf_of == 'sam'", "can only read"),
            ("has(context.amount)", "always true"),
            ("context.amount != null", "unsupported literal"),
            ("int(context.amount) <= 20", "not available"),
            ("size(context.currency) == 3", "not available"),
            ("context.currency.matches('^E')", "\"matches\", which is not available"),
            ("context.currency.upperAscii() == 'EUR'", "not available"),
            ("context.amount % 2 == 0", "not available"),
            ("context.currency.startsWith(1)", "unsupported argument types"),
            ("path.exists(a, path.exists(b, a == b))", "nested macro"),
            ("path.exists(context, context == 'x')", "reserved name"),
            ("'Prod' in tags", "a tag must be"),
            ("path.exists_one(a, a == 'x')", "unsupported"),
            ("path.map(a, a) == path", "unsupported"),
            ("[1, 2].exists(a, a == 1)", "unsupported"),
        ] {
            let refused = Condition::parse(condition, &fields()).expect_err(condition);
            assert!(refused.contains(why), "{condition}: {refused}");
        }
    }

    #[test]
    fn deep_nesting_is_refused_instead_of_overflowing_the_stack() {
        let nested =
            |levels| format!("{}context.amount > 1.0{}", "(".repeat(levels), ")".repeat(levels));
        Condition::parse(&nested(90), &fields()).unwrap();

        let long_sum = format!("context.amount{} > 1.0", " + 1.0".repeat(200));
        for condition in [nested(100), nested(10_000), long_sum] {
            let refused = Condition::parse(&condition, &fields()).unwrap_err();
            assert!(refused.contains("nested too deeply"), "{refused}");
        }
    }
}
