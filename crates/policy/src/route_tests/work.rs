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
    let limit = 150 * approval_routes::decode::output_budget(input.len()) as u64;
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
    fn fuzz_nested_graphql_fragments(depth in 1..40_usize, uses in 1..8_usize) {
        let policy = policy(GRAPHQL);
        let spreads = |level: usize| format!("...F{level} ").repeat(uses);
        let fragment = |level| format!("fragment F{level} on M {{ {} }}", spreads(level + 1));
        let fragments: String = (0..depth).map(fragment).collect();
        let query = format!("mutation {{ ...F0 }} {fragments} fragment F{depth} on M {{ tag }}");
        let body = json!({"query": query}).to_string();
        assert_proportional(&body, || drop(full(&policy, ("POST /graphql", &[JSON], &body))));
    }

    #[test]
    fn fuzz_repeated_form_fields(part in "(a|password|%41|[=&;.]){1,6}", uses in 1..3_000_usize) {
        let policy = policy(ROUTES);
        let body = part.repeat(uses);
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        for line in ["POST /open/a", "DELETE /workspaces/w1"] {
            assert_proportional(&body, || drop(full(&policy, (line, &headers, &body))));
        }
    }

    #[test]
    fn fuzz_many_json_values_below_long_names(
        depth in 1..12_usize,
        length in 1..2_000_usize,
        items in 1..1_000_usize,
    ) {
        let policy = policy(ROUTES);
        let leaves = json!(vec![json!({"password": "x"}); items]);
        let nested = (0..depth).fold(leaves, |inner, _| json!({"n".repeat(length): inner}));
        let arguments = json!({"project": "w1", "name": "shop", "options": nested});
        let params = json!({"name": "delete_database", "arguments": arguments});
        let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
        for (line, body) in [("DELETE /workspaces/w1", nested), ("POST /mcp", call)] {
            let body = body.to_string();
            assert_proportional(&body, || drop(full(&policy, (line, &[JSON], &body))));
        }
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
