use super::*;
use crate::file;

const MEMBERS: &str = "[actions.act]\napprovals_required = 3\n\
                       fields = { amount = \"number\", env = \"string\", file = \"string\", test = \"boolean\" }\n";

/// The warnings about cases. A case is a condition, and the approvals that it needs.
fn lint_cases(cases: &[(&str, u32)]) -> Vec<(usize, String)> {
    let written = cases.iter().map(|(when, required)| match required {
        0 => {
            let others = "extra_fields = [\"amount\", \"env\", \"file\", \"test\"]";
            let others = if when.contains("context") { others } else { "" };
            format!("[[actions.act.cases]]\nwhen = \"{when}\"\nallow = true\n{others}\n")
        }
        _ => format!("[[actions.act.cases]]\nwhen = \"{when}\"\napprovals_required = {required}\n"),
    });
    let text = format!("{MEMBERS}{}", written.collect::<String>());
    let policy = file::parse(&text).unwrap_or_else(|errors| panic!("{text}{errors:?}"));
    policy.actions().values().flat_map(warnings).collect()
}

/// Sixteen cases as people write them, and an operation that they did not think of.
#[test]
fn misleading_case_gets_a_warning() {
    for (cases, words) in [
        (
            &[("context.amount <= 50", 0)][..],
            r#"lower limit, so the case also matches {"amount":-5000,"#,
        ),
        (&[("context.amount < 1000.5", 1)], r#"{"amount":-100050,"#),
        (&[("!(context.amount > 50)", 0)], r#"{"amount":-5000,"#),
        (&[("context.env == 'dev' && context.amount <= 50", 1)], r#""amount":-5000,"env":"dev""#),
        (
            &[("context.env != 'prod' || context.env != 'production'", 0)],
            "is always true, for example for",
        ),
        (&[("context.amount >= 0 || context.amount <= 20", 1)], "is always true"),
        (
            &[("context.amount > 0", 1), ("context.amount > 10000", 2)],
            r#"this case is unreachable: case 1 matches first, for example for {"amount":1000000,"#,
        ),
        (&[("context.env in ['a', 'b']", 1), ("context.env == 'b'", 2)], "case 1 matches first"),
        (
            &[("context.file.startsWith('/tmp/')", 0)],
            r#"allows {"amount":-100,"env":"any","file":"/tmp/../etc""#,
        ),
        (&[("context.env.endsWith('example.com')", 0)], r#""env":"evil-example.com""#),
        (&[("context.env.contains('test')", 0)], r#""env":"test-eu""#),
        (&[("context.env != 'production'", 0)], r#""env":"production-eu""#),
        (&[("!(context.env in ['prod', 'live'])", 0)], r#""env":"live-eu""#),
        (&[("workspace != 'prod'", 0)], "in the workspace prod-eu"),
        (&[("!('prod' in path)", 1)], "workspace prod is deleted"),
        (&[("path.all(one, !one.startsWith('prod'))", 1)], "workspace prod is deleted"),
    ] {
        let found = lint_cases(cases);
        assert_eq!(found.len(), 1, "{cases:?}: {found:?}");
        assert_eq!(found[0].0, cases.len() - 1, "{found:?}");
        assert!(found[0].1.contains(words), "{cases:?}: {found:?}");
    }
}

#[test]
fn correct_case_gets_no_warning() {
    let small = "context.env == 'EUR' && context.amount > 0 && context.amount <= 20";

    for cases in [
        &[(small, 0), ("context.amount > 0 && context.amount <= 1000 && 'test' in path", 1)][..],
        // The second is for operations with additional fields.
        &[(small, 0), (small, 1)],
        &[("context.amount < 0", 1)],
        &[("context.amount > -100 && context.amount < 100", 0)],
        &[("context.amount in [10, 20]", 0)],
        &[("context.amount > 10000", 2), ("context.amount > 0", 1)],
        &[("context.env in ['dev', 'test'] || context.amount == 0", 0)],
        &[("context.env == context.file", 0)],
        &[("context.env == workspace && context.test", 0)],
        &[
            ("context.env == 'a'", 1),
            ("context.env.startsWith('a')", 2),
            ("context.env.contains('a')", 2),
        ],
        &[("context.env.startsWith('test-')", 1)],
        &[("workspace == 'sandbox'", 0)],
        &[("workspace.startsWith('sandbox-')", 0)],
        &[("'test' in path", 1), ("path.exists(one, one.startsWith('dev-'))", 2)],
        &[("context.test", 0), ("!context.test && context.env == 'dev'", 0)],
        &[("context.amount * 2.0 > 1.0 && context.amount * 2.0 < 40.0", 0)],
    ] {
        assert_eq!(lint_cases(cases), [], "{cases:?}");
    }
}

#[test]
fn a_case_that_can_allow_nothing_is_found() {
    let text = format!("{MEMBERS}[[actions.act.cases]]\nwhen = \"context.test\"\nallow = true\n");
    let policy = file::parse(&text).unwrap();
    let found: Vec<_> = policy.actions().values().flat_map(warnings).collect();
    assert!(
        found[0].1.contains("add: extra_fields = [\"amount\", \"env\", \"file\"]"),
        "{found:?}"
    );
}

#[test]
fn only_a_case_that_excludes_a_tag_gets_a_warning() {
    for when in ["!('prod' in tags)", "tags.all(tag, tag != 'prod')"] {
        let found = lint_cases(&[(when, 1)]);
        assert!(found.len() == 1 && found[0].1.contains("the tag prod is forgotten"), "{found:?}");
    }
    assert_eq!(lint_cases(&[("'single-user' in tags", 1), ("'sandbox' in tags", 2)]), []);
}
