//! Cases with less strict terms.

use approval_api::{digest::Context, names::WorkspaceId};
use approval_core::approval::{Approval, Operation, Request};
use proptest::{prelude::*, sample::select};
use serde_json::{Map, Value, json};

use super::*;
use crate::Requirement;

const ACTION: &str = r#"
[actions.refund]
approvals_required = 3
approvers_from = ["corp:finance", "corp:security"]
fields = { amount = "number", currency = "string" }
"#;

/// Whether a condition holds for an amount and a currency.
type Meaning = fn(f64, &str) -> bool;

/// The workspace is not in the tree.
const UNKNOWN: &str = "'w1' in path || true";

/// Conditions, and what they mean.
const CONDITIONS: &[(&str, Meaning)] = &[
    ("context.amount <= 20", |amount, _| amount <= 20.0),
    ("context.amount < 0.5 || context.currency == 'EUR'", |amount, currency| {
        amount < 0.5 || currency == "EUR"
    }),
    ("context.currency in ['', 'USD'] && context.amount > 1", |amount, currency| {
        ["", "USD"].contains(&currency) && amount > 1.0
    }),
    ("!context.currency.startsWith('E')", |_, currency| !currency.starts_with('E')),
    ("context.amount * 2.0 == 40.0", |amount, _| amount * 2.0 == 40.0),
    (UNKNOWN, |_, _| true),
];

fn refund(context: Map<String, Value>) -> Operation {
    let principal = Principal::parse("tokens:backend").unwrap();
    let action = Action::parse("refund").unwrap();
    let workspace = WorkspaceId::parse("w1").unwrap();
    Operation::new(workspace, action, Context::new(context).unwrap(), principal, None)
}

proptest! {
    #[test]
    fn first_matching_case_sets_the_terms_and_mistyped_fields_are_rejected(
        cases in prop::collection::vec((select(CONDITIONS), 0..3u32), 0..4),
        amount in select(vec![json!(0), json!(0.1), json!(20), json!(20.5), json!(-3), json!("20"), json!(null), json!(true)]),
        currency in select(vec![json!("EUR"), json!("USD"), json!(""), json!(3), json!(null), json!(["EUR"])]),
        missing in prop::option::weighted(0.1, select(vec!["amount", "currency"])),
    ) {
        // 0 approvals stand for `allow`, which cannot come after the path.
        let from = cases.iter().position(|((when, _), _)| *when == UNKNOWN).unwrap_or(cases.len());
        let cases: Vec<_> = cases
            .into_iter()
            .enumerate()
            .map(|(index, ((when, holds), required))| (when, holds, if index < from { required } else { required.max(1) }))
            .collect();
        let written = cases.iter().map(|(when, _, required)| {
            let terms = match required {
                0 => "allow = true\nextra_fields = [\"amount\", \"currency\"]".to_owned(),
                required => format!("approvals_required = {required}\napprovers_from = []"),
            };
            format!("\n[[actions.refund.cases]]\nwhen = {when:?}\n{terms}\n")
        });
        let policy = parse(&format!("{ACTION}{}", written.collect::<String>())).unwrap();

        let mut context = Map::from_iter([("amount".to_owned(), amount.clone()), ("currency".to_owned(), currency.clone())]);
        if let Some(name) = missing {
            context.remove(name);
        }

        let required = policy.requirement(&refund(context), None, &Text::empty(), None);
        let (Some(amount), Some(currency), None) = (amount.as_f64(), currency.as_str(), missing) else {
            prop_assert!(matches!(required, Err(Error::Invalid(_))), "{required:?}");
            return Ok(());
        };

        let expected = cases.iter().find(|(_, holds, _)| holds(amount, currency));
        let expected = expected.filter(|(when, ..)| *when != UNKNOWN);
        match (required.unwrap(), expected.map(|(_, _, required)| *required)) {
            (Requirement::Exempt, Some(0)) => {}
            (Requirement::Gated(terms), Some(required)) => {
                prop_assert_eq!(terms.approvals_required, required);
                prop_assert!(terms.approvers_from.is_empty() && terms.condition.is_some());
            }
            (Requirement::Gated(terms), None) => {
                prop_assert_eq!((terms.approvals_required, terms.approvers_from.len()), (3, 2));
                prop_assert_eq!(terms.condition, None);
            }
            other => prop_assert!(false, "{other:?}"),
        }
    }
}

/// A case allows only contexts that its author has considered.
#[test]
fn allow_case_does_not_match_a_context_with_unread_fields() {
    let gating = |case: &str, context: Value| {
        let text = format!("{ACTION}\n[[actions.refund.cases]]\nallow = true\n{case}\n");
        let context = context.as_object().cloned().unwrap();
        parse(&text).unwrap().requirement(&refund(context), None, &Text::empty(), None).unwrap()
    };

    let small = "when = \"context.currency == 'EUR' && context.amount <= 20\"";
    let others = format!("{small}\nextra_fields = [\"order\"]");
    let sandbox = "when = \"workspace == 'w1'\"";
    let plain = json!({ "amount": 5, "currency": "EUR" });
    let with = |name: &str| {
        let mut context = plain.clone();
        context[name] = 5000.into();
        context
    };

    for (case, context, is_allowed) in [
        (small, plain.clone(), true),
        (small, with("amount_each"), false),
        (small, with("Amount"), false),
        (small, with("order"), false),
        (&others, with("order"), true),
        (&others, with("Order"), false),
        // A caller cannot impersonate a proxy, whose routes account for this field.
        (&others, with("request"), false),
        (sandbox, with("amount_each"), true),
    ] {
        let gating = gating(case, context.clone());
        assert_eq!(gating == Requirement::Exempt, is_allowed, "{case} {context}");
    }
}

#[test]
fn case_with_zero_approvals_gets_one_error_that_suggests_allow() {
    let case = "[[actions.refund.cases]]\nwhen = 'true'\napprovals_required = 0";

    let errors = parse(&format!("{ACTION}\n{case}\n")).unwrap_err();

    assert_eq!(errors.len(), 1, "{errors:?}");
    let message = &errors[0].message;
    assert!(message.contains("must be at least 1"), "{message}");
    assert!(message.contains("allow = true"), "{message}");
}

#[test]
fn stricter_or_contradictory_cases_are_rejected() {
    let small = "when = \"context.amount <= 20\"\n";

    for (case, why) in [
        (small.to_owned(), "either allow = true"),
        (format!("{small}allow = true\napprovals_required = 1"), "either allow = true"),
        (format!("{small}approvals_required = 4"), "must not be stricter"),
        (format!("{small}severity = \"high\""), "must not be stricter"),
        (format!("{small}approvers_from = [\"corp:legal\"]"), "must not be stricter"),
        (format!("{small}approvals_required = 1"), "more entries than approvals_required"),
        ("when = \"!('prod' in path)\"\nallow = true".to_owned(), "must not read path"),
        (
            "when = \"!('prod' in path)\"\napprovers_from = []\n\n[[actions.refund.cases]]\nwhen = \"true\"\nallow = true"
                .to_owned(),
            "must not read path",
        ),
        ("when = \"context.amount == 'x'\"\nallow = true".to_owned(), "the condition uses"),
        (format!("{small}approvers_from = []\nextra_fields = [\"a\"]"), "extra_fields requires allow = true"),
        ("when = \"true\"\nallow = true\nextra_fields = [\"a\"]".to_owned(), "extra_fields requires allow = true"),
    ] {
        let errors =
            parse(&format!("{ACTION}\n[[actions.refund.cases]]\n{case}\n")).expect_err(&case);
        assert!(errors.iter().any(|error| error.message.contains(why)), "{case}: {errors:?}");
    }

    for (text, why) in [
        ("[actions.a]\napprovers_from = [\"corp:a\", \"corp:b\"]", "more entries"),
        ("[defaults]\nfields = { a = \"string\" }", "belong to one action"),
        ("[actions.a]\ntitle = \"{b} in {workspace}\"", "{b}, which is not in `fields`"),
        ("link_hosts = [\"https://git.example.com\"]", "host names"),
    ] {
        let errors = parse(&format!("{text}\n")).expect_err(text);
        assert!(errors.iter().any(|error| error.message.contains(why)), "{text}: {errors:?}");
    }
}

#[test]
fn a_case_lowers_the_severity() {
    let text = ACTION.replace("fields", "severity = \"high\"\nfields");
    let case = "[[actions.refund.cases]]\nwhen = \"context.amount <= 20\"\nseverity = \"normal\"\n";
    let policy = parse(&format!("{text}\n{case}")).unwrap();
    for (amount, severity) in [(20, Severity::Normal), (21, Severity::High)] {
        let context = json!({ "amount": amount, "currency": "EUR" });
        let operation = refund(context.as_object().unwrap().clone());
        let required = policy.requirement(&operation, None, &Text::empty(), None).unwrap();
        let Requirement::Gated(terms) = required else { panic!("{required:?}") };
        assert_eq!((terms.approvals_required, terms.approvers_from.len()), (3, 2));
        let example = Request::clone(&Approval::example().request);
        let request = Request { operation, condition: terms.condition, ..example };
        assert_eq!(policy.severity(&request), severity, "{amount}");
    }
}

#[test]
fn required_fields_can_be_paths() {
    let policy = parse("[actions.plan]\nrequired_context = [\"plan.summary\"]\n").unwrap();
    let lacks = |context: Value| {
        let context = Context::new(context.as_object().unwrap().clone()).unwrap();
        policy
            .requirement(&Operation { context, ..of("plan") }, None, &Text::empty(), None)
            .is_err()
    };
    assert!(!lacks(json!({"plan": {"summary": "1 to destroy"}})));
    assert!(!lacks(json!({"plan.summary": "1 to destroy"})));
    for context in [json!({}), json!({"plan": "summary"}), json!({"plan": {"summary": ""}})] {
        assert!(lacks(context.clone()), "{context}");
    }
}

#[test]
fn tags_and_self_approval_only_relax_a_case() {
    for (action, why) in [
        (r#"cases = [{ when = "'a' in tags", allow = true }]"#, "must not read path or tags"),
        (
            r#"cases = [{ when = "'a' in tags", self_approval = true }, { when = "true", allow = true }]"#,
            "or follow a case that does",
        ),
        (
            r#"refuse = [{ when = "'a' in tags", reason = "no" }]
            cases = [{ when = "true", allow = true }]"#,
            "must not follow a refusal",
        ),
        ("cases = [{ when = 'true', allow = true, self_approval = true }]", "either allow"),
        ("self_approval = true\ncases = [{ when = 'true', self_approval = false }]", "stricter"),
    ] {
        let errors = parse(&format!("[actions.drop]\n{action}\n")).expect_err(why);
        assert!(errors[0].message.contains(why), "{action}: {errors:?}");
    }
}

#[test]
fn case_cannot_need_more_members_of_a_group_than_its_action() {
    for (of_action, of_case, is_valid) in [("a", "b", true), ("b", "b", true), ("b", "a", false)] {
        let policy = format!(
            "[actions.migrate]\napprovals_required = 3\napprovers_from = ['c:a', 'c:b', 'c:{of_action}']
            [[actions.migrate.cases]]\nwhen = 'true'\napprovers_from = ['c:a', 'c:{of_case}']\n"
        );
        assert_eq!(crate::file::parse(&policy).is_ok(), is_valid, "{policy}");
    }
}
