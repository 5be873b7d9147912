use approval_api::{digest::sha256_hex, json};
use serde_json::{Value, json, value::RawValue};

use super::{view::View, *};

pub(super) fn read(body: &Value) -> Result<Operation, String> {
    let body = body.to_string();
    Request::from_json(json::written(body.as_bytes()).unwrap())
        .map_err(|error| error.to_string())
        .and_then(Operation::of)
}

/// The type and the top-level fields, or the error.
pub(super) fn summary(operation: Result<Operation, String>) -> String {
    operation.map_or_else(
        |why| why,
        |Operation { operation_type, fields, .. }| {
            let names: Vec<String> = fields.into_iter().map(|field| field.name).collect();
            format!("{operation_type} {}", names.join(" "))
        },
    )
}

/// The view of the first field, in which nothing is masked.
pub(super) fn view(operation: &Operation) -> Result<View, String> {
    let all = |arguments: &RawValue| -> Result<_, String> { Ok(Some(json::compact(arguments))) };
    let hash = |bytes: &[u8]| sha256_hex(bytes);
    operation.view(&operation.fields[0], &Masks { top_level: &all, nested: &all, hash: &hash })
}

fn of(document: &str) -> String {
    summary(read(&json!({ "query": document })))
}

#[test]
fn every_field_that_may_run_is_found_by_its_own_name() {
    for (document, expected) in [
        ("{ a { b } c }", "query a c"),
        ("\u{feff}subscription S {\r\n a, # b\r\n }", "subscription a"),
        ("mutation { list: drop }", "mutation drop"),
        ("mutation { a: drop b: drop }", "mutation drop drop"),
        ("mutation { a @skip(if: true) ... @include(if: false) { b } }", "mutation a b"),
        (
            "mutation { ... on Query { ...F } } fragment F on M { a { ...G } } fragment G on A { b }",
            "mutation a",
        ),
        ("mutation { ...F ...F } fragment F on M { a }", "mutation a a"),
        (
            "query mutation { query(a: \"} mutation { b\", c: \"\"\" \" } \"\"\", d: \"\") }",
            "query query",
        ),
    ] {
        assert_eq!(of(document), expected, "{document}");
    }
}

#[test]
fn operation_name_selects_the_operation() {
    let named = |document: &str, name: Value| {
        summary(read(&json!({ "query": document, "operationName": name })))
    };

    let two = "query A { list } mutation B { drop }";
    assert_eq!(named(two, json!("A")), "query list");
    assert_eq!(named(two, json!("B")), "mutation drop");
    assert_eq!(named("query A { list }", json!("")), "query list");

    for (document, name, expected) in [
        (two, Value::Null, "name one in operationName"),
        (two, json!(""), "name one in operationName"),
        (two, json!("b"), "must name an operation"),
        (two, json!(["B"]), "must be a string"),
        ("{ list }", json!("A"), "must name an operation"),
        ("{ list } mutation B { drop }", json!("B"), "must be the only one"),
        ("query A { list } mutation A { drop }", json!("A"), "the same name"),
    ] {
        let found = named(document, name);
        assert!(found.contains(expected), "{document}: {found}");
    }
}

#[test]
fn ambiguous_document_is_refused() {
    for (document, expected) in [
        ("", "syntax error"),
        ("{ a }\n }", "syntax error at line 2, column 2"),
        ("{ a(b) }", "syntax error"),
        ("query ($a: A = $b) { a(a: $a) }", "syntax error"),
        ("{ a } { b }", "the same name, or none"),
        ("{ a } type A { b: B }", "defines types"),
        ("fragment F on Q { a }", "must have an operation"),
        ("{ ...F } fragment F on Q { a } fragment F on Q { b }", "defined twice"),
        ("{ a { ...F } }", "F is missing"),
        ("{ ...F } fragment F on Q { a ...F }", "cycle"),
        ("{ a(id: 1, id: 2) }", "id occurs twice"),
        ("{ a { b(c: [{ id: 1, id: 2 }]) } }", "id occurs twice"),
        ("query ($a: A, $a: A) { a }", "declared twice"),
        ("{ a # b\r c\n }", "control character"),
        ("{ a # b\u{2028} c\n }", "about the comment"),
        ("{ a(b: \"\"\" \\\"\"\" \"\"\") }", "about the string"),
        ("{ a(b: [\"c\"\"d\"]) }", "about the string"),
    ] {
        let found = of(document);
        assert!(found.contains(expected), "{document}: {found}");
    }

    assert!(!of("{ a(b: 1 \"hunter2\") }").contains("hunter2"));
}

#[test]
fn limits_apply_before_parsing() {
    let nested = |levels: usize| "{a".repeat(levels) + &"}".repeat(levels);
    assert_eq!(of(&nested(64)), "query a");
    for (document, expected) in [
        (nested(65), "64 levels"),
        (format!("{{{}}}", "a ".repeat(20_000)), "20000 tokens"),
        (format!("{{a}}{}", " ".repeat(256 << 10)), "262144 bytes"),
        (format!("{{{}}}", "a".repeat(257)), "256 bytes"),
    ] {
        assert!(of(&document).contains(expected), "{expected}");
    }
}

#[test]
fn expansion_of_fragments_and_variables_is_bounded() {
    let chain = |length: usize| {
        let link = |at: usize| format!("fragment F{at} on Q {{ ...F{0} ...F{0} }}", at + 1);
        let links: String = (0..length).map(link).collect();
        of(&format!("{{ ...F0 }} {links} fragment F{length} on Q {{ a }}"))
    };
    assert_eq!(chain(8), "query a a");
    assert!(chain(70).contains("64 levels"));
    let document = format!("query ($a: A) {{ a(a: [{}]) }}", "$a ".repeat(50));
    let operation = read(&json!({ "query": document, "variables": { "a": "a".repeat(100_000) } }));
    assert!(view(&operation.unwrap()).is_err_and(|why| why.contains("too large")));
}

#[test]
fn only_known_parameters_are_accepted() {
    let with = |name: &str, value: Value| {
        let mut body = json!({ "query": "{a}" });
        body[name] = value;
        summary(read(&body))
    };
    let persisted = |text: &str| json!({ "version": 1, "sha256Hash": sha256_hex(text) });

    for (name, value, expected) in [
        ("variables", Value::Null, "query a"),
        ("extensions", json!({}), "query a"),
        ("extensions", json!({ "persistedQuery": persisted("{a}") }), "query a"),
        ("extensions", json!({ "clientLibrary": { "name": "a", "version": "1" } }), "query a"),
        ("extensions", json!({ "persistedQuery": persisted("{b}") }), "does not match"),
        ("extensions", json!({ "other": 1 }), "unknown extensions"),
        ("variables", json!("{}"), "must be an object"),
        ("query", Value::Null, "query is missing"),
        ("Query", json!("{b}"), "unknown parameter"),
        ("documentId", Value::Null, "unknown parameter"),
    ] {
        let found = with(name, value);
        assert!(found.contains(expected), "{name}: {found}");
    }

    assert!(summary(read(&json!([{ "query": "{a}" }]))).contains("batch"));

    for (query, expected) in [
        ("query=query+A%7Ba%7D&operationName=A&variables=%7B%7D&extensions=", "query a"),
        ("query={a}&%71uery={b}", "repeats a parameter"),
        ("query={a};query={b}", "disagree about ;"),
        ("query={a}&variables=1,\"b\":2", "must be JSON"),
        ("query={a}%ff", "UTF-8"),
        ("query={a}&id=1", "unknown parameter"),
    ] {
        let found = summary(
            Request::from_query(query, |_| false)
                .map_err(|error| error.to_string())
                .and_then(Operation::of),
        );
        assert!(found.contains(expected), "{query}: {found}");
    }
}

#[test]
fn variables_and_their_defaults_are_filled_in() {
    let document = r#"mutation ($sent: A = 1, $default: [A!] = [B], $null: A, $absent: A) {
        a(sent: $sent, default: $default, null: $null, absent: $absent, list: [$absent, -1.50e3],
          object: { absent: $absent, big: 12345678901234567890123, text: "\u0041\n" },
          block: """
            x
          """)
    }"#;
    let body = json!({ "query": document, "variables": { "sent": { "b": true }, "null": null } });

    let found = view(&read(&body).unwrap()).unwrap();

    let expected = concat!(
        r#"{"block":"x","default":["B"],"list":[null,-1.50e3],"null":null,"#,
        r#""object":{"big":12345678901234567890123,"text":"A\n"},"sent":{"b":true}}"#
    );
    assert_eq!(found.arguments.get(), expected);
    let unused = format!("= <a default that does not apply: {}>", sha256_hex("1"));
    assert_eq!(found.rest, json!({ "document": document.replace("= 1", &unused) }).to_string());
    assert!(found.other_inputs.is_empty());

    let undeclared = read(&json!({ "query": "{ a(b: $b) }", "variables": { "b": 1 } }));
    assert!(view(&undeclared.unwrap()).is_err_and(|why| why.contains("$b")));
}

#[test]
fn null_cannot_replace_a_default() {
    let with_default = |default: &str| {
        let document = format!("mutation ($a: A = {default}) {{ drop(id: $a) }}");
        view(&read(&json!({ "query": document, "variables": { "a": null } })).unwrap())
    };
    assert!(with_default("7").is_err_and(|why| why.contains("sends null for $a")));
    assert!(with_default("null").is_ok());
}
