//! No broader route or tool matches a variant of a gated one.

use super::*;

fn holding(request: &str) -> String {
    gating(request, "secret_write") + "workspace_id = \"api\"\n"
}

#[test]
fn held_wildcard_takes_only_what_cannot_reach_a_named_route() {
    let destroy = gating("POST /vaults/{workspace_id}/destroy", "delete_workspace");
    let policy = policy(&(destroy + &holding("POST /{rest...}") + &holding("DELETE /{rest...}")));
    for (line, expected) in [
        ("POST /vaults/w1/destroy", "delete_workspace in w1"),
        ("POST /vaults/w1/destroy.json", "403"),
        ("POST /vaults/w1%2Fdestroy", "400"),
        ("POST /vaults/w1/rename", "secret_write in api"),
        ("DELETE /api/queues/%2F/orders", "secret_write in api"),
    ] {
        assert_eq!(brief(&policy, (line, &[], "")), expected, "{line}");
    }
}

#[test]
fn overlapping_route_takes_no_path_variant_of_an_earlier_one() {
    let purge = gating("POST /{workspace_id}/logs/purge", "delete_workspace");
    for other in ["POST /prod/{rest...}", "POST /prod/logs/{name}"].map(holding) {
        let purge_first = policy(&format!("{purge}{other}"));
        let purge_last = policy(&format!("{other}{purge}"));
        for (policy, line, expected) in [
            (&purge_first, "POST /prod/logs/purge", "delete_workspace in prod"),
            (&purge_first, "POST /prod/logs/purge.json", "403"),
            (&purge_first, "POST /prod/logs/rotate", "secret_write in api"),
            (&purge_last, "POST /prod/logs/purge", "secret_write in api"),
        ] {
            assert_eq!(brief(policy, (line, &[], "")), expected, "{line} with {other}");
        }
    }
}

#[test]
fn pattern_does_not_take_another_name_of_a_gated_tool() {
    for (gated, name, expected) in [
        ("drop_db", "drop-db", "403"),
        ("drop_db", "dropDb", "403"),
        ("drop_db", "sql.drop_db", "403"),
        ("sql.drop_db", "sql.drop-db", "403"),
        ("sql-drop_db", "sql_drop_db", "403"),
        ("sql-drop_*", "sql_drop-db", "403"),
        ("drop_*", "dropdown", "allow"),
        ("drop_db", "list", "allow"),
    ] {
        let policy = policy(&ROUTES.replace("list*", "*").replace("delete_database", gated));
        let call =
            json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": name}});
        assert_eq!(brief(&policy, ("POST /mcp", &[JSON], &call.to_string())), expected, "{name}");
    }
}

#[test]
fn stops_and_denials_of_a_number_cover_its_path_variants() {
    let delete = |id| gated(&policy(ROUTES), (&format!("DELETE /workspaces/{id}"), &[], ""));
    let seven = delete("7");
    for other in ["07", "+7", "7.0", "007.json"].map(delete) {
        assert!(other.other_workspaces.contains(&seven.workspace_id), "{other:?}");
        assert!(other.other_denial_hashes.contains(&seven.denial_hash), "{other:?}");
    }
    assert_eq!(delete("70").other_workspaces, []);
}

#[test]
fn read_with_a_body_needs_a_named_route() {
    let policy = policy(&(ROUTES.to_owned() + &allowing("GET /_search")));
    assert_eq!(brief(&policy, ("GET /orders", &[JSON], "{}")), "403");
    assert_eq!(brief(&policy, ("GET /_search", &[JSON], "{}")), "allow");
}

#[test]
fn header_that_selects_the_operation_cannot_be_ignored() {
    for name in ["X-Amz-Target", "x-amz-*"] {
        let errors = file::tests::parse_routes(&format!("ignore = [\"header:{name}\"]\n{ROUTES}"))
            .unwrap_err();
        assert!(format!("{errors:?}").contains("selects the operation"), "{errors:?}");
    }
}

#[test]
fn timestamp_of_a_retry_does_not_make_another_request() {
    let policy = policy(ROUTES);
    // pymilvus sends the first header, and boto3 the second.
    for name in ["client-request-unixmsec", "x-amz-date"] {
        let at = |time| context(&policy, ("DELETE /workspaces/w1", &[(name, time)], ""));
        assert_eq!(at("1798416000000"), at("1798416000250"), "{name}");
    }
}
