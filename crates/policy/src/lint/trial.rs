//! Operations to try: combinations of values around the constants of conditions.

use std::collections::{BTreeMap, BTreeSet};

use approval_api::{
    digest::canonical,
    escape::quoted,
    names::{Tag, WorkspaceId},
};
use approval_core::approval::workspace::Placement;
use cel::{
    IdedExpr,
    common::ast::{CallExpr, Expr, LiteralValue, operators as op},
};
use serde_json::{Map, Value, json};

use crate::{
    Case, Rule,
    condition::{ConditionInputs, FieldType, FieldTypes},
};

/// Maximum number of operations to try for an action.
const MAX_TRIALS: u64 = 2_000;

/// 2^64 divided by the golden ratio. Spreads the samples evenly when there are too many
/// combinations to try.
const SAMPLING_STRIDE: u64 = 0x9E37_79B9_7F4A_7C15;

/// The most extreme numbers are this many times the largest constant.
const EXTREME_VALUE_FACTOR: f64 = 100.0;

/// A value that a condition can read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Variable {
    Field(String),
    Workspace,
    /// The workspace's ancestors.
    Above,
    Tags,
}

/// The constants with which conditions compare a variable.
#[derive(Clone, Debug, Default)]
pub(super) struct Constants {
    numbers: Vec<f64>,
    pub(super) texts: BTreeSet<String>,
}

/// The variables that conditions read.
pub(super) type Variables = BTreeMap<Variable, Constants>;

/// A sample operation: one value for each variable.
#[derive(Clone, Debug)]
pub(super) struct Trial(BTreeMap<Variable, Value>);

/// Finds the variables of a condition.
pub(super) fn variables(condition: &IdedExpr, found: &mut Variables) {
    match &condition.expr {
        Expr::Call(CallExpr { func_name, args, .. })
            if [op::LOGICAL_AND, op::LOGICAL_OR, op::LOGICAL_NOT].contains(&func_name.as_str()) =>
        {
            args.iter().for_each(|part| variables(part, found));
        }
        Expr::Comprehension(macro_) => {
            let is_over_tags =
                matches!(&macro_.iter_range.expr, Expr::Ident(name) if name == "tags");
            let mut inner = Variables::from([(Variable::Above, Constants::default())]);
            if let Expr::Call(CallExpr { args, .. }) = &macro_.loop_step.expr {
                // The first operand is the accumulator.
                args.iter().skip(1).for_each(|part| variables(part, &mut inner));
            }

            for (name, constants) in inner {
                // `parts` takes the macro's variable for an ancestor.
                let name =
                    if is_over_tags && name == Variable::Above { Variable::Tags } else { name };
                let known = found.entry(name).or_default();
                known.numbers.extend(constants.numbers);
                known.texts.extend(constants.texts);
            }
        }
        _ => {
            let mut names = Vec::new();
            let mut constants = Constants::default();
            parts(condition, &mut names, &mut constants);
            for name in names {
                let known = found.entry(name).or_default();
                known.numbers.extend(&constants.numbers);
                known.texts.extend(constants.texts.iter().cloned());
            }
        }
    }
}

/// The variables and constants of a comparison.
fn parts(expression: &IdedExpr, names: &mut Vec<Variable>, constants: &mut Constants) {
    match &expression.expr {
        Expr::Literal(LiteralValue::Int(number)) => constants.numbers.push(*number.inner() as f64),
        Expr::Literal(LiteralValue::Double(number)) => constants.numbers.push(*number.inner()),
        Expr::Literal(LiteralValue::String(text)) => {
            constants.texts.insert(text.inner().to_owned());
        }
        Expr::Select(select) => names.push(Variable::Field(select.field.clone())),
        Expr::Ident(name) if name == "workspace" => names.push(Variable::Workspace),
        Expr::Ident(name) if name == "tags" => names.push(Variable::Tags),
        // `path`, or the variable of a macro over it.
        Expr::Ident(_) => names.push(Variable::Above),
        Expr::List(list) => list.elements.iter().for_each(|part| parts(part, names, constants)),
        Expr::Call(CallExpr { func_name, target, args }) => {
            let from = constants.numbers.len();
            let operands = target.iter().map(|target| &**target).chain(args);
            operands.for_each(|part| parts(part, names, constants));
            if func_name == op::NEGATE {
                constants.numbers[from..].iter_mut().for_each(|number| *number = -*number);
            }
        }
        Expr::Comprehension(_)
        | Expr::Literal(_)
        | Expr::Map(_)
        | Expr::Struct(_)
        | Expr::Unspecified => {}
    }
}

/// Strings that an author may not have thought of.
pub(super) fn near_misses(variable: &Variable, constants: &Constants) -> Vec<String> {
    let near = constants.texts.iter().flat_map(|text| {
        let after = match text.chars().last() {
            None => Some("anything"),
            Some('/') if *variable != Variable::Workspace => Some("../etc"),
            // Workspaces often have such names: `sandbox-1`.
            Some(last) if *variable == Variable::Workspace && !last.is_alphanumeric() => None,
            Some(_) => Some("-eu"),
        };
        after.map(|after| format!("{text}{after}")).into_iter().chain([format!("evil-{text}")])
    });
    near.filter(|text| !constants.texts.contains(text)).collect()
}

/// Strings that get past a condition that only excludes its constants: each constant in another
/// case, and an unrelated string.
pub(super) fn unlisted(constants: &Constants) -> Vec<String> {
    let variants = constants
        .texts
        .iter()
        .flat_map(|text| [text.to_uppercase(), text.to_lowercase(), "anything".to_owned()]);
    variants.filter(|text| !constants.texts.contains(text)).collect()
}

/// The values to try, the lowest number first.
fn values(variable: &Variable, constants: &Constants, fields: &FieldTypes) -> Vec<Value> {
    let texts = constants.texts.iter().cloned().map(Value::from);
    match variable {
        Variable::Above | Variable::Tags => {
            let all: Vec<Value> = texts.collect();
            let one = all.iter().map(|text| json!([text]));
            one.chain([json!([]), json!(all)]).collect()
        }
        Variable::Field(name) if fields.get(name) == Some(&FieldType::Boolean) => {
            vec![true.into(), false.into()]
        }
        Variable::Field(name) if fields.get(name) == Some(&FieldType::Number) => {
            let mut numbers = [&constants.numbers[..], &[0.0, 1.0]].concat();
            numbers.sort_by(f64::total_cmp);
            let far = EXTREME_VALUE_FACTOR
                * numbers.iter().fold(0.0_f64, |most, number| most.max(number.abs()));
            let between = numbers.windows(2).map(|pair| f64::midpoint(pair[0], pair[1]));
            let mut numbers = [between.collect(), numbers.clone(), vec![-far, far]].concat();
            numbers.sort_by(f64::total_cmp);
            numbers.dedup();
            numbers.into_iter().map(Value::from).collect()
        }
        Variable::Workspace | Variable::Field(_) => {
            let near = near_misses(variable, constants).into_iter().map(Value::from);
            texts.chain(near).chain(["any".into(), "other".into()]).collect()
        }
    }
}

/// Operations for an action whose conditions read these variables.
pub(super) fn trials(rule: &Rule, mut read: Variables) -> Vec<Trial> {
    let declared = rule.fields.keys().cloned().map(Variable::Field);
    for variable in declared.chain([Variable::Workspace, Variable::Above]) {
        read.entry(variable).or_default();
    }

    let values: Vec<(&Variable, Vec<Value>)> = read
        .iter()
        .map(|(variable, constants)| (variable, values(variable, constants, &rule.fields)))
        .collect();
    let count =
        values.iter().fold(1_u64, |count, (_, some)| count.saturating_mul(some.len() as u64));

    let mut trials = Vec::new();
    for index in 0..count.min(MAX_TRIALS) {
        let mut rest =
            if count <= MAX_TRIALS { index } else { index.wrapping_mul(SAMPLING_STRIDE) % count };
        let pick = values.iter().map(|(variable, some)| {
            let choice = rest % some.len() as u64;
            rest /= some.len() as u64;
            ((*variable).clone(), some[choice as usize].clone())
        });
        trials.push(Trial(pick.collect()));
    }
    trials
}

impl Trial {
    /// The same operation with another value.
    pub(super) fn with(&self, variable: &Variable, value: impl Into<Value>) -> Self {
        let mut values = self.0.clone();
        values.insert(variable.clone(), value.into());
        Self(values)
    }

    /// Whether another variable has this value.
    pub(super) fn has_elsewhere(&self, variable: &Variable, text: &str) -> bool {
        self.0.iter().any(|(other, value)| other != variable && value == text)
    }

    pub(super) fn value(&self, variable: &Variable) -> &Value {
        self.0.get(variable).unwrap_or(&Value::Null)
    }

    /// The ancestors or the tags of the operation's workspace.
    pub(super) fn list(&self, variable: &Variable) -> Vec<&str> {
        self.value(variable).as_array().into_iter().flatten().filter_map(Value::as_str).collect()
    }

    /// Whether the condition of a case is true.
    pub(super) fn matches(&self, rule: &Rule, case: &Case) -> bool {
        let workspace = self.value(&Variable::Workspace).as_str().unwrap_or_default();
        let path =
            [workspace].into_iter().chain(self.list(&Variable::Above)).map(WorkspaceId::parse);
        let Ok(path) = path.collect::<Result<Vec<_>, _>>() else { return false };
        let tags = self.list(&Variable::Tags).into_iter().flat_map(Tag::parse).collect();
        let placement = Placement { path, tags };
        let inputs = ConditionInputs {
            workspace: &placement.path[0],
            placement: Some(&placement),
            context: &self.context(),
        };
        case.when.holds(&inputs, &rule.fields) == Some(true)
    }

    fn context(&self) -> Map<String, Value> {
        let fields = self.0.iter().filter_map(|(variable, value)| match variable {
            Variable::Field(name) => Some((name.clone(), value.clone())),
            Variable::Workspace | Variable::Above | Variable::Tags => None,
        });
        fields.collect()
    }

    /// Describes the variables that a condition reads, for a warning.
    pub(super) fn describe(&self, read: &Variables) -> String {
        let context = self.context();
        let context = (!context.is_empty()).then(|| canonical(&Value::Object(context)));
        let context = context.and_then(Result::ok);
        let workspace = self.value(&Variable::Workspace).as_str().unwrap_or_default();
        let workspace = read
            .contains_key(&Variable::Workspace)
            .then(|| format!("in the workspace {}", quoted(workspace)));
        let above: Vec<String> = self.list(&Variable::Above).into_iter().map(quoted).collect();
        let above = (read.contains_key(&Variable::Above) && !above.is_empty())
            .then(|| format!("below {}", above.join(" and ")));
        let tags: Vec<String> = self.list(&Variable::Tags).into_iter().map(quoted).collect();
        let tags = (read.contains_key(&Variable::Tags) && !tags.is_empty())
            .then(|| format!("tagged {}", tags.join(" and ")));
        let parts: Vec<String> = [context, workspace, above, tags].into_iter().flatten().collect();
        if parts.is_empty() { "any operation".to_owned() } else { parts.join(" ") }
    }
}
