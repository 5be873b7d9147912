//! Decoders allocate in proportion to their input, also if one part of it is used many times.

use proptest::prelude::*;

use super::*;

const GRAPHQL: &str = r#"
[backends.api.graphql]
path = "/graphql"
rules = [{ field = "mutation *", action = "secret_write", workspace_id = "api" }]
"#;

fn assert_proportional(input: &str, decode: impl FnOnce()) {
    let allocated = allocation_counter::measure(decode).bytes_total;
    // Freed memory counts too, and each later stage copies what was decoded.
    let limit = 150 * crate::parse::output_budget(input.len()) as u64;
    assert!(allocated < limit, "{allocated} bytes for an input of {}", input.len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn fuzz_repeated_graphql_variable(uses in 1..1_000_usize, length in 1..4_000_usize) {
        let policy = policy(GRAPHQL);
        let query = format!("mutation($v: String) {{ tag(all: [{}]) }}", "$v ".repeat(uses));
        let body = json!({"query": query, "variables": {"v": "x".repeat(length)}}).to_string();
        assert_proportional(&body, || drop(full(&policy, ("POST /graphql", &[JSON], &body))));
    }

    #[test]
    fn fuzz_repeated_multipart_name(uses in 1..5_000_usize, length in 1..100_000_usize) {
        let policy = policy(ROUTES);
        let head = format!("Content-Disposition: form-data{}", "; name=a".repeat(uses));
        let body = format!("--b\r\n{head}\r\n\r\n{}\r\n--b--", "x".repeat(length));
        let headers = [("content-type", "multipart/form-data; boundary=b")];
        assert_proportional(&body, || drop(full(&policy, ("POST /open/a", &headers, &body))));
    }
}
