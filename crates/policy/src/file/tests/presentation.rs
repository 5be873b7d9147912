//! `diff`, `highlight` and `money`.

use approval_api::digest::Context;

use super::*;

const REFUND: &str = r#"
[defaults]
highlight = ["DROP "]

[actions.refund]
title = "Refund {amount} in {workspace}"
fields = { amount = "number", currency = "string", fee = "number" }
money.amount = { currency = "currency", decimals = { eur = 2, JPY = 0 } }
diff = ["plan.before", "plan.after"]

[[actions.refund.cases]]
when = "context.amount > 0"
allow = true
budget = { name = "refunds", sum = "amount", max_sum = 5000, window = "24h" }

[[actions.refund.cases]]
when = "context.fee > 0"
allow = true
budget = { name = "fees", sum = "fee", max_sum = 5000, window = "24h" }
"#;

#[test]
fn titles_and_budgets_show_declared_money() {
    let policy = policy(REFUND);
    for (currency, shown) in
        [("EUR", "14.99 EUR"), ("jpy", "1499 JPY"), ("USD", "1499 minor units of USD")]
    {
        let context = format!(r#"{{"amount":1499,"currency":"{currency}","fee":1}}"#);
        let operation = Operation { context: Context::from_canonical(&context), ..of("refund") };
        assert!(policy.title(&operation).starts_with(&format!("Refund {shown} in ")));
        assert!(policy.title_alone(&operation).starts_with("Refund … in "));
        assert_eq!(policy.amounts(&operation), [("amount", shown.to_owned())]);
        let unit = |budget| policy.budget_unit(&operation, budget);
        assert_eq!(unit("refunds").unwrap().format("1499"), shown);
        assert_eq!(unit("fees"), None);
    }
}

#[test]
fn highlight_is_inherited_unless_the_action_sets_it() {
    assert_eq!(rule(REFUND, "refund").highlight, ["DROP "]);
    assert!(
        rule(&REFUND.replace("diff =", "highlight = []\ndiff ="), "refund").highlight.is_empty()
    );
}

#[test]
fn each_presentation_error_is_reported() {
    let decimals = ", decimals = { eur = 2, JPY = 0 }";

    for (right, wrong, message) in [
        (decimals, "", "set either decimals"),
        (decimals, ", decimals = { EUR = 2 }, major_units = true", "set either decimals"),
        ("JPY = 0", "EUR = 0", "each currency code once"),
        ("JPY = 0", "'€' = 0", "each currency code once"),
        ("JPY = 0", "JPY = 19", "at most 18 decimals"),
        ("money.amount", "money.total", "must be a number or string field in `fields`"),
        ("currency = \"currency\"", "currency = \"fee\"", "must name another string field"),
        ("{amount}", "{amount} {currency}", "remove the currency from the title"),
        ("\"plan.before\", ", "", "two separate fields"),
        ("plan.before", "plan", "two separate fields"),
        ("plan.before", "plan.after", "two separate fields"),
        ("plan.before", "a b", "two separate fields"),
        ("DROP ", " ", "visible characters"),
        ("DROP ", "a\\nb", "visible characters"),
        ("highlight = [\"DROP \"]", "diff = ['a', 'b']", "not to [defaults]"),
    ] {
        let errors = parse(&REFUND.replace(right, wrong)).expect_err(wrong);
        assert!(errors.iter().any(|error| error.message.contains(message)), "{wrong}: {errors:?}");
    }
}
