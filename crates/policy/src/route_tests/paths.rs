//! Escapes and suffixes in paths.

use super::*;
use crate::Requirement;

#[test]
fn an_encoded_slash_is_read_both_ways() {
    let gated = |request: &str| {
        format!(
            "[[backends.api.routes]]\nrequest = \"{request}\"\naction = \"delete_workspace\"\nworkspace_id = \"w1\"\n"
        )
    };
    let policy = with(
        &[
            gated("DELETE /queues/{+vhost}/{name}"),
            gated("DELETE /topics/{name}"),
            gated("DELETE /files/{path...}"),
            allowing("DELETE /drafts/{name}"),
            allowing("DELETE /projects/{+name}"),
            allowing("DELETE /{rest...}"),
        ]
        .concat(),
    );

    for (line, expected) in [
        ("DELETE /queues/%2F/orders", "delete_workspace in w1"),
        ("DELETE /queues/a%2Fb/orders", "delete_workspace in w1"),
        ("DELETE /queues/%2F/a%2Fb", "400"),
        ("DELETE /topics/a%2Fb", "400"),
        ("DELETE /topics%2Fa", "400"),
        ("DELETE /topics/a%2F", "400"),
        ("DELETE /x%2Ftopics/a", "403"),
        ("DELETE /files/a%2Fb", "delete_workspace in w1"),
        ("DELETE /x/a%2Fb", "allow"),
        ("DELETE /topics/a%2F..", "403"),
        ("DELETE /drafts/a%2Fb", "400"),
        ("DELETE /projects/a%2Fb", "allow"),
    ] {
        assert_eq!(brief(&policy, (line, &[], "")), expected, "{line}");
    }
}

fn object_store() -> Policy {
    policy(
        &[
            gating("DELETE /{+workspace_id}", "deprovision_workspace"),
            gating("DELETE /{+workspace_id}/{key...}", "delete_workspace"),
            "context.key = \"{key}\"\n".to_owned(),
            allowing("PUT /{rest...}"),
        ]
        .concat(),
    )
}

#[test]
fn percent_and_hash_pass_unless_a_reading_changes_the_route_or_the_workspace() {
    let policy = object_store();

    for (line, expected) in [
        ("PUT /b/50%25%20off.png", "allow"),
        ("PUT /b/issue%237.txt", "allow"),
        ("PUT /b/a%2520b", "allow"),
        ("DELETE /b/50%25%20off.png", "delete_workspace in b"),
        ("DELETE /b/issue%237.txt", "delete_workspace in b"),
        ("DELETE /100%25/k", "delete_workspace in 100%"),
        // Truncated at `#`, these delete the bucket.
        ("DELETE /b/%237.txt", "400"),
        ("DELETE /b/%2525237.txt", "400"),
        ("DELETE /b%23/k", "400"),
        // Another workspace.
        ("DELETE /b%23x", "400"),
        ("DELETE /%2562/k", "400"),
        ("DELETE /b/%252e%252e/other/k", "403"),
        ("PUT /b/a%253Fb", "403"),
        ("PUT /b/a#b", "403"),
        ("PUT /b/100%", "403"),
    ] {
        assert_eq!(brief(&policy, (line, &[], "")), expected, "{line}");
    }
}

#[test]
fn plain_field_takes_no_percent_or_hash_and_no_wildcard_takes_its_place() {
    let policy = policy(
        &[
            gating("DELETE /workspaces/{workspace_id}", "delete_workspace"),
            allowing("DELETE /workspaces/{rest...}"),
            allowing("DELETE /tags/{name}"),
            allowing("DELETE /labels/{+name}"),
            allowing("GET /tags/{name}"),
            allowing("GET /{rest...}"),
            allowing("POST /{rest...}"),
        ]
        .concat(),
    );

    for (line, expected) in [
        ("DELETE /labels/C%23", "allow"),
        ("DELETE /tags/C%23", "403"),
        ("DELETE /workspaces/w1%25", "403"),
        ("DELETE /workspaces/w1%23", "403"),
        ("DELETE /workspaces/w1%23/files", "400"),
        ("DELETE /workspaces/w1/files%23", "allow"),
        // Its readings have different routes, but the policy allows both.
        ("GET /tags/C%23", "allow"),
        ("GET /workspaces/w1%23/x?_method=DELETE", "400"),
        ("POST /%2577orkspaces/w1", "400"),
    ] {
        assert_eq!(brief(&policy, (line, &[], "")), expected, "{line}");
    }

    let refused = format!("{:?}", full(&policy, ("DELETE /tags/C%23", &[], "")).0);
    assert!(refused.contains("write the field of DELETE /tags/{name} as {+name}"), "{refused}");
}

#[test]
fn mcp_path_in_another_reading_gets_no_exemption() {
    let policy = with(&[allowing("POST /mcp"), allowing("POST /{rest...}")].concat());
    assert_eq!(brief(&policy, ("POST /%256dcp", &[JSON], "{}")), "400");
    assert_eq!(brief(&policy, ("DELETE /%256dcp", &[], "")), "403");
}

#[test]
fn path_with_several_readings_is_unnamed_and_shares_their_denial() {
    let policy = object_store();
    let delete = |path: &str| gated(&policy, (&format!("DELETE {path}"), &[], ""));
    assert_eq!(delete("/b/50%25%20off").undeclared, [] as [&str; 0]);
    for path in ["/b/key%23x", "/b/%256bey"] {
        assert_eq!(delete(path).undeclared, ["the other interpretations of the path"]);
        assert_eq!(delete(path).denial_hash, delete("/b/key").denial_hash, "{path}");
        assert_ne!(delete(path).context, delete("/b/key").context, "{path}");
    }
}

#[test]
fn no_allowed_field_matches_a_gated_suffix() {
    let policy = policy(
        &[
            allowing("POST /v1/keys/{name}"),
            allowing("POST /v1/keys/{name}:encrypt"),
            allowing("POST /v1/keys/{rest...}"),
            gating("POST /v1/keys/{workspace_id}:destroy", "delete_workspace"),
            gating("POST /v2/{workspace_id...}:purge", "secret_write"),
            allowing("PUT /v1/keys/{user-id}:destroy"),
            allowing("POST /{rest...}"),
        ]
        .concat(),
    );

    for (line, expected) in [
        ("POST /v1/keys/k:destroy", "delete_workspace in k"),
        ("POST /v1/keys/k%3aDESTROY/", "delete_workspace in k"),
        ("POST /v2/rings/r/keys/k:purge", "secret_write in rings/r/keys/k"),
        ("POST /v1/keys/k", "allow"),
        ("POST /v1/keys/k:encrypt", "allow"),
        ("POST /v1/keys/k:destroyed", "allow"),
        ("POST /v2/rings/r", "allow"),
        ("PUT /v1/keys/k:destroy", "allow"),
        ("POST /v1/keys/k:destroy.json", "403"),
        ("POST /v1/keys/k:destroy%20", "403"),
        ("POST /v1/keys/k:de%C5%BFtroy", "403"),
        ("POST /v1/keys/k%EF%BC%9Adestroy", "403"),
        ("POST /v1/keys/k:destroy:encrypt", "403"),
        ("POST /v1/keys/k:destroy;x", "403"),
        ("POST /v1/keys/k:destroy%23", "403"),
        ("POST /v1/keys/:destroy", "403"),
        ("POST /keys/k:destroy", "403"),
        ("POST /v1/keys/k%253Adestroy", "400"),
        ("POST /v1/keys%2Fk:destroy", "400"),
        ("POST /x?s=/v1/keys/k:destroy", "400"),
    ] {
        assert_eq!(brief(&policy, (line, &[], "")), expected, "{line}");
    }
}

const BRANCHES: &str = r#"
[actions.destroy]
approvals_required = 2
[actions.delete_branch]
approvals_required = 2
fields = { name = "string" }
[[actions.delete_branch.cases]]
when = "context.name.startsWith('tmp')"
allow = true
[[actions.delete_branch.cases]]
when = "context.name != 'main'"
approvals_required = 1
[actions.deploy]
series_key = ["name"]

[[backends.api.routes]]
request = "POST /branches/{name}:destroy"
action = "destroy"
workspace_id = "w1"
[[backends.api.routes]]
request = "POST /branches/{+name}"
action = "delete_branch"
workspace_id = "w1"
context = { name = "{name}" }
[[backends.api.routes]]
request = "PUT /services/{+name}/{+version}"
action = "deploy"
workspace_id = "w1"
context = { name = "{name}", version = "{version}" }
"#;

#[test]
fn no_case_applies_to_a_path_that_a_backend_may_read_differently() {
    let policy = policy(BRANCHES);

    assert_eq!(brief(&policy, ("POST /branches/tmp:destroy.txt", &[], "")), "403");

    for (name, quorum) in [("tmp", 0), ("topic", 1), ("main", 2), ("topic%237", 2), ("tmp%237", 2)]
    {
        let request = gated(&policy, (&format!("POST /branches/{name}"), &[], ""));
        let operation = request.operation(Principal::parse("tokens:proxy").unwrap(), None);
        let required = match policy
            .requirement(&operation, Some(&request.proxied()), &request.reason, None)
            .unwrap()
        {
            Requirement::Gated(terms) if terms.refusal.is_some() => panic!("{terms:?}"),
            Requirement::Gated(terms) => terms.approvals_required,
            Requirement::Exempt | Requirement::Unlisted => 0,
        };
        assert_eq!(required, quorum, "{name}");
    }
}

#[test]
fn path_is_refused_if_a_reading_changes_its_series() {
    let policy = policy(BRANCHES);
    assert_eq!(brief(&policy, ("PUT /services/api/build%237", &[], "")), "deploy in w1");
    assert_eq!(brief(&policy, ("PUT /services/api%237/1", &[], "")), "400");
}

#[test]
fn fallback_is_ambiguous_on_the_path_of_another_gated_route() {
    let policy = with(&(gating("PUT /{rest...}", "secret_write") + "workspace_id = 'api'"));
    assert!(gated(&policy, ("PUT /workspaces/w1", &[], "")).is_ambiguous);
    assert!(!gated(&policy, ("PUT /other/w1", &[], "")).is_ambiguous);
}

#[test]
fn gated_literal_is_found_at_the_end_of_a_segment() {
    let policy = with(&allowing("PUT /{rest...}"));
    assert_eq!(brief(&policy, ("PUT /index~workspaces/w1", &[], "")), "403");
}

#[test]
fn encoded_slash_is_accepted_if_the_longer_route_has_the_same_operation() {
    let shorter = gating("PUT /files/{name}", "secret_write") + "workspace_id = 'a'\n";
    for (action, keys, expected) in [
        ("secret_write", "workspace_id = 'a'", "secret_write in a"),
        ("secret_write", "workspace_id = 'b'", "400"),
        ("secret_write", "workspace_id = 'a'\nnamespace = 'other'", "400"),
        ("delete_workspace", "workspace_id = 'a'", "400"),
    ] {
        let longer = gating("PUT /files/{name...}", action);
        let policy = with(&format!("{shorter}{longer}{keys}"));
        assert_eq!(brief(&policy, ("PUT /files/x%2Fy", &[], "")), expected, "{action} {keys}");
    }
}
