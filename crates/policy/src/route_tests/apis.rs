//! Ordinary calls of well-known APIs, with the policy that an operator would write for each.

use super::*;

/// The gated requests, the requests that are allowed in addition to all reads, and the calls.
struct Api {
    gated: &'static [&'static str],
    allowed: &'static [&'static str],
    calls: &'static [Call],
}

/// The request, its type, its body, and whether it is held.
type Call = (&'static str, &'static str, &'static str, bool);

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

const GITHUB: Api = Api {
    gated: &[
        "DELETE /repos/{owner}/{repo}",
        "PUT /repos/{owner}/{repo}/pulls/{number}/merge",
        "PUT /repos/{owner}/{repo}/actions/secrets/{name}",
    ],
    allowed: &[
        "POST /repos/{rest...}",
        "PATCH /repos/{rest...}",
        "PUT /repos/{rest...}",
        "POST /graphql",
    ],
    calls: &[
        ("GET /search/repositories?q=language:rust+stars:>100&sort=stars", "", "", false),
        ("POST /repos/o/r/issues", JSON, r#"{"title":"x","body":"y"}"#, false),
        ("PATCH /repos/o/r/issues/7", JSON, r#"{"state":"closed"}"#, false),
        ("PUT /repos/o/r/pulls/7/merge", JSON, r#"{"merge_method":"squash"}"#, true),
        ("DELETE /repos/o/r", "", "", true),
        ("POST /repos/o/r/pulls/7/reviews", JSON, r#"{"event":"APPROVE"}"#, false),
        ("PUT /repos/o/r/contents/docs/a.md", JSON, r#"{"content":"eA==","sha":"1"}"#, false),
        ("POST /graphql", JSON, r#"{"query":"query { viewer { login } }"}"#, false),
    ],
};

const KUBERNETES: Api = Api {
    gated: &[
        "DELETE /api/v1/namespaces/{namespace}",
        "DELETE /apis/apps/v1/namespaces/{namespace}/deployments/{name}",
        "POST /api/v1/namespaces/{namespace}/secrets",
        "PATCH /apis/apps/v1/namespaces/{namespace}/deployments/{name}",
    ],
    allowed: &[
        "POST /api/{rest...}",
        "POST /apis/{rest...}",
        "PUT /apis/{rest...}",
        "PATCH /api/{rest...}",
        "PATCH /apis/{rest...}",
        "DELETE /api/{rest...}",
    ],
    calls: &[
        ("GET /api/v1/namespaces/prod/pods?labelSelector=app%3Dweb&limit=500", "", "", false),
        ("DELETE /api/v1/namespaces/prod", JSON, r#"{"propagationPolicy":"Background"}"#, true),
        ("DELETE /api/v1/namespaces/prod/pods/web-1", JSON, r#"{"gracePeriodSeconds":0}"#, false),
        (
            "POST /api/v1/namespaces/prod/configmaps?fieldManager=kubectl-create",
            JSON,
            r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"a"}}"#,
            false,
        ),
        (
            "POST /api/v1/namespaces/prod/secrets?fieldManager=kubectl-create",
            "application/vnd.kubernetes.protobuf",
            "k8s\0",
            true,
        ),
        (
            "PATCH /apis/apps/v1/namespaces/prod/deployments/web?fieldManager=kubectl&force=true",
            "application/apply-patch+yaml",
            r#"{"apiVersion":"apps/v1"}"#,
            true,
        ),
        (
            "PATCH /apis/apps/v1/namespaces/prod/deployments/web",
            "application/strategic-merge-patch+json",
            r#"{"spec":{"replicas":0}}"#,
            true,
        ),
        (
            "PATCH /apis/apps/v1/namespaces/prod/deployments/web/scale",
            "application/merge-patch+json",
            r#"{"spec":{"replicas":3}}"#,
            false,
        ),
        (
            "POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
            JSON,
            r#"{"spec":{"resourceAttributes":{"verb":"delete"}}}"#,
            false,
        ),
    ],
};

const STRIPE: Api = Api {
    gated: &["POST /v1/refunds", "POST /v1/payment_intents", "DELETE /v1/customers/{id}"],
    allowed: &["POST /v1/{rest...}"],
    calls: &[
        (
            "POST /v1/refunds",
            FORM,
            "charge=ch_1&amount=100&metadata[order_id]=7&reason=duplicate",
            true,
        ),
        (
            "POST /v1/payment_intents",
            FORM,
            "amount=2000&currency=usd&payment_method_types[0]=card&payment_method_types[1]=link",
            true,
        ),
        (
            "POST /v1/payment_intents",
            FORM,
            "amount=2000&currency=usd&automatic_payment_methods[enabled]=true",
            true,
        ),
        ("DELETE /v1/customers/cus_1", "", "", true),
        ("POST /v1/customers", FORM, "email=a%40b.example&metadata[x]=1", false),
        ("POST /v1/customers/cus_1/sources", FORM, "source=tok_visa", false),
    ],
};

#[test]
fn ordinary_calls_are_held_or_allowed_as_the_operator_means() {
    for Api { gated, allowed, calls } in [GITHUB, KUBERNETES, STRIPE] {
        let gated = gated.iter().map(|request| {
            format!("[[backends.api.routes]]\nrequest = \"{request}\"\naction = \"secret_write\"\nworkspace_id = \"w1\"\n")
        });
        let allowed = allowed.iter().chain(&["GET /{rest...}"]).map(|request| allowing(request));
        let policy = policy(&gated.chain(allowed).collect::<String>());
        for (line, content_type, body, is_held) in calls {
            let headers = [("content-type", *content_type)];
            let headers = if body.is_empty() { &[][..] } else { &headers };
            let expected = if *is_held { "secret_write in w1" } else { "allow" };
            assert_eq!(brief(&policy, (line, headers, body)), expected, "{line} {body}");
        }
    }
}
