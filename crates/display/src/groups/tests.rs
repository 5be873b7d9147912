use approval_api::{
    digest::Context,
    proto::{DisplayHints, ReaderView, Severity},
};

use super::*;
use crate::summary::MAX_SHORT_VALUE_BYTES;

fn unusual_contexts<'a>(contexts: impl IntoIterator<Item = &'a Context>) -> Vec<Rarity> {
    let approval = Approval::default();
    let rule = ActionPolicy::default();
    let summaries: Vec<Summary> =
        contexts.into_iter().map(|context| Summary::new(context, &rule)).collect();
    unusual(summaries.iter().map(|summary| (&approval, summary)))
}

fn in_workspace(id: &str, name: &str) -> Approval {
    let view = ReaderView { workspace_display_name: name.to_owned(), ..Default::default() };
    Approval { workspace_id: id.to_owned(), reader_view: Some(view), ..Default::default() }
}

fn positions(marks: Vec<Rarity>) -> Vec<usize> {
    (0..marks.len()).filter(|at| marks[*at].is_unusual()).collect()
}

#[test]
fn name_that_breaks_the_pattern_is_unusual() {
    let summary = Summary::default();

    for (names, expected) in [
        (&["preview-9", "preview-1001", "payments-prod", "preview-77"][..], &[2][..]),
        (&["preview-1", "preview-2-prod", "preview-3"], &[1]),
        (&["preview-login", "preview-cart", "prod", "preview-search"], &[2]),
        (&["w1", "w22", "prod1"], &[2]),
        (&["pr-4fa9c1", "pr-abcdef", "pr-001122"], &[]),
        (&["billing", "search", "mail"], &[]),
        (&["preview-1", "prod"], &[]),
    ] {
        let as_id = names.iter().map(|name| in_workspace(name, ""));
        let as_name = names.iter().map(|name| in_workspace("0193b6f2", name));
        let renamed = names.iter().map(|name| in_workspace(name, "Preview"));

        for all in [Vec::from_iter(as_id), as_name.collect(), renamed.collect()] {
            let marks = unusual(all.iter().map(|approval| (approval, &summary)));
            assert_eq!(positions(marks), expected, "{names:?}");
        }
    }
}

#[test]
fn parameters_that_differ_from_the_majority_are_unusual() {
    let forced = [
        r#"{"force":false,"id":1}"#,
        r#"{"force":true,"id":2}"#,
        r#"{"force":false,"id":3}"#,
        r#"{"force":false,"id":4,"prod":1}"#,
        r#"{"id":5}"#,
    ];
    let nested = [r#"{"a":{"db":"tmp_1"}}"#, r#"{"a":{"db":"orders"}}"#, r#"{"a":{"db":"tmp_2"}}"#];

    for (contexts, expected) in [
        (&[r#"{"id":1}"#, r#"{"id":2}"#, r#"{"id":3}"#][..], &[][..]),
        (&forced, &[1, 3, 4]),
        (&nested, &[1]),
        (&[r#"{"amount":12.5}"#, r#"{"amount":20}"#, r#"{"amount":9000}"#], &[2]),
    ] {
        let parsed: Vec<_> = contexts.iter().map(|one| Context::from_canonical(one)).collect();
        let marks = unusual_contexts(&parsed);
        assert_eq!(positions(marks), expected, "{contexts:?}");
    }
}

#[test]
fn rarest_difference_sorts_first() {
    let mut refunds = vec![(20, "card"); 17];
    refunds.extend([(20, "paypal"); 10]);
    refunds.extend([(20, "wire"), (500, "card"), (90_000, "card")]);
    let contexts: Vec<Context> = refunds
        .iter()
        .map(|(amount, method)| format!(r#"{{"amount":{amount},"method":"{method}"}}"#))
        .map(|json| Context::from_canonical(&json))
        .collect();

    let mut ranked: Vec<_> = refunds.into_iter().zip(unusual_contexts(&contexts)).collect();
    ranked.sort_by_key(|(_, rarity)| *rarity);
    ranked.dedup();

    let order: Vec<_> = ranked.into_iter().map(|(refund, _)| refund).collect();
    assert_eq!(
        order,
        [(90_000, "card"), (500, "card"), (20, "wire"), (20, "paypal"), (20, "card")]
    );
}

#[test]
fn long_value_does_not_share_the_pattern_of_short_ones() {
    let ids = ["1".to_owned(), "2".repeat(MAX_SHORT_VALUE_BYTES), "3".to_owned()];
    let contexts = ids.map(|id| Context::from_canonical(&format!(r#"{{"db":"tmp_{id}"}}"#)));
    assert_eq!(positions(unusual_contexts(&contexts)), [1]);
}

#[test]
fn long_value_with_another_first_word_is_unusual() {
    let padding = " a".repeat(MAX_SHORT_VALUE_BYTES);
    let json = ["SELECT 1", "DROP", "SELECT 2"].map(|sql| format!(r#"{{"a":"{sql}{padding}"}}"#));
    let contexts = json.map(|json| Context::from_canonical(&json));
    assert_eq!(positions(unusual_contexts(&contexts)), [1]);
}

#[test]
fn large_amount_is_unusual_in_any_notation() {
    for amounts in [
        ["10.00", "11.00", "90000.00", "12.00"],
        ["10.00", "11.00", "0090000.00", "12.00"],
        ["10", "11", "9e4", "12"],
        ["10,00 EUR", "11,00 EUR", "90000,00 EUR", "12,00 EUR"],
        ["$10", "$11", "$90000", "$12"],
        ["USD10", "USD11", "USD90000", "USD12"],
        ["0.001", "0.002", "9.000", "0.003"],
    ] {
        let json = amounts.map(|amount| format!(r#"{{"amount":"{amount}"}}"#));
        let contexts = json.map(|json| Context::from_canonical(&json));
        let marks = unusual_contexts(&contexts);
        assert_eq!(positions(marks), [2], "{amounts:?}");
    }
}

#[test]
fn large_amount_in_a_list_is_unusual() {
    let amounts = ["10.00", "11.00", "90000.00", "12.00"];
    let json = amounts.map(|amount| format!(r#"{{"amounts":["1.50","{amount}"]}}"#));
    let contexts = json.map(|json| Context::from_canonical(&json));
    assert_eq!(positions(unusual_contexts(&contexts)), [2]);
}

#[test]
fn items_of_a_list_are_not_read_as_one_number() {
    for json in [r#"{"a":[10,11]}"#, r#"{"a":[[10,11]]}"#, r#"{"a":[{"b":[10,11]}]}"#] {
        let summary = Summary::new(&Context::from_canonical(json), &ActionPolicy::default());
        assert_eq!(magnitude(&summary.fields()["a"]), Some(11.0), "{json}");
    }
}

#[test]
fn values_that_differ_only_in_structure_are_not_common() {
    for pair in [
        [r#"{"v":[{"a":{"b":1},"dry_run":true}]}"#, r#"{"v":[{"a":{"b":1,"dry_run":true}}]}"#],
        [r#"{"v":[{"a":1,"b":2}]}"#, r#"{"v":[{"a":1},{"b":2}]}"#],
        [r#"{"v":[{"a":{"b":1,"c":2}}]}"#, r#"{"v":[{"a":"b: 1\nc: 2"}]}"#],
    ] {
        let [usual, odd] = pair.map(Context::from_canonical);
        let rule = ActionPolicy::default();
        assert_ne!(Summary::new(&usual, &rule), Summary::new(&odd, &rule), "{pair:?}");
        let marks = unusual_contexts([&usual, &odd, &usual]);
        assert_eq!(positions(marks), [1], "{pair:?}");
    }
}

#[test]
fn three_requests_of_a_requester_form_a_group_unless_they_are_severe() {
    let request = |(id, requester): (usize, &str)| Approval {
        id: id.to_string(),
        state: ApprovalState::Pending.into(),
        on_behalf_of: requester.to_owned(),
        display_hints: (id == 3)
            .then(|| DisplayHints { severity: Severity::High.into(), ..Default::default() }),
        ..Default::default()
    };
    let requests = ["a", "b", "a", "a", "b", "a"].into_iter().enumerate().map(request);
    let groups = group(requests.collect(), |request| request);
    let ids = groups.iter().map(|group| group.iter().map(|one| &*one.id).collect::<String>());
    assert_eq!(ids.collect::<Vec<_>>(), ["025", "1", "3", "4"]);
}
