//! Namespaces are separate, and a call's metadata and message must name the same namespace.

use approval_client::proto::{
    Decision, ListApprovalsRequest, NAMESPACE_KEY, WatchApprovalsRequest, WatchStart,
};
use approval_service::proto::DESCRIPTORS;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, Value};
use test_support::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{assert_error, binding},
    requests::{delete_workspace, in_namespace},
    server::policy_text,
    watch::{after, events, from},
};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;
use tonic_types::StatusExt;

use crate::support::envoy_check;

fn watch_acme(request: WatchApprovalsRequest) -> WatchApprovalsRequest {
    WatchApprovalsRequest { namespace: "acme".to_owned(), ..request }
}

#[tokio::test]
async fn request_cannot_be_joined_read_or_decided_from_another_namespace() {
    let Fixture { backend, alice, .. } = Fixture::new().await;

    let default_id = backend.require_pending(delete_workspace("w1")).await.id;
    let acme_id = backend.require_pending(in_namespace("acme", delete_workspace("w1"))).await.id;

    assert_ne!(acme_id, default_id);
    assert_error(alice.get(&acme_id).await, Code::NotFound, "APPROVAL_NOT_FOUND");
    let verdict = alice.decide(&acme_id, Decision::Approve).await;
    assert_error(verdict, Code::NotFound, "APPROVAL_NOT_FOUND");
}

#[tokio::test]
async fn page_token_and_cursor_are_refused_in_another_namespace() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;
    backend.require_pending(delete_workspace("w2")).await;
    backend.require_pending(in_namespace("acme", delete_workspace("w1"))).await;
    let first_page = ListApprovalsRequest { page_size: 1, ..Default::default() };
    let page = alice.list(first_page.clone()).await.unwrap();
    assert_ne!(page.next_page_token, "");

    let namespace = "acme".to_owned();
    let page_token = page.next_page_token;
    let list = alice.list(ListApprovalsRequest { namespace, page_token, ..first_page }).await;
    let watch = alice.watch(watch_acme(after(&page.watch_cursor))).await;

    assert_eq!(list.unwrap_err().code(), Code::InvalidArgument);
    assert_error(watch, Code::InvalidArgument, "CURSOR_INVALID");
}

#[tokio::test]
async fn each_namespace_numbers_its_own_events() {
    let Fixture { backend, alice, .. } = Fixture::new().await;
    backend.require_pending(delete_workspace("w1")).await;

    let acme_id = backend.require_pending(in_namespace("acme", delete_workspace("w1"))).await.id;

    let first_event = events(&alice, watch_acme(from(WatchStart::Oldest)), 1).await.remove(0);
    assert_eq!(first_event.revision, 1);
    assert_eq!(first_event.approval().unwrap().id, acme_id);
}

#[tokio::test]
async fn every_method_refuses_metadata_that_names_another_namespace() {
    let Fixture { server, .. } = Fixture::with_policy(&policy_with_all_roles_for_stranger()).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
    let channel = endpoint.connect().await.unwrap();
    // Each case has the message's namespace, the metadata's values, and the expected violation.
    let acme_but_globex = r#"is "acme", but the metadata x-approval-namespace says "globex""#;
    let acme_but_invalid = r#"is "acme", but the metadata x-approval-namespace says no namespace"#;
    let default_but_acme = r#"is "default", but the metadata x-approval-namespace says "acme""#;
    let cases: [(&str, &[&str], Option<&str>); 7] = [
        ("acme", &["globex"], Some(acme_but_globex)),
        ("acme", &["acme", "globex"], Some(acme_but_globex)),
        ("acme", &["acme,globex"], Some(acme_but_invalid)),
        ("", &["acme"], Some(default_but_acme)),
        ("acme", &["acme"], None),
        ("acme", &[], None),
        ("", &["default"], None),
    ];

    let mut methods_without_namespace = Vec::new();
    for method in all_methods() {
        if message_in("acme", method.input()).is_none() {
            methods_without_namespace.push(method.name().to_owned());
            continue;
        }

        for (namespace, metadata, expected) in cases {
            let message = message_in(namespace, method.input()).unwrap();
            let violation = namespace_violation(send(&channel, &method, message, metadata).await);
            assert_eq!(violation.as_deref(), expected, "{} {metadata:?}", method.name());
        }
    }

    assert_eq!(methods_without_namespace, ["GetPolicy", "CheckHttpRequest", "CheckToolCall"]);
}

/// For a proxy's check, the route names the namespace.
#[tokio::test]
async fn proxy_whose_metadata_names_another_namespace_is_refused() {
    let route = r#"
        [[backends.api.routes]]
        request = "DELETE /{workspace_id}"
        action = "delete_workspace"
        namespace = "acme"
"#;
    let Fixture { mut backend, .. } = Fixture::with_policy(&(policy_text() + route)).await;

    for (metadata, is_refused) in [("acme", false), ("globex", true)] {
        let mut check = Request::new(envoy_check("DELETE", "/w1"));
        check.metadata_mut().insert(NAMESPACE_KEY, metadata.parse().unwrap());

        let result = backend.authorization.check(check).await;

        assert_eq!(namespace_violation(result).is_some(), is_refused, "{metadata}");
    }
}

fn policy_with_all_roles_for_stranger() -> String {
    let everywhere = r#"
        namespaces = ["*"]
        workspaces = ["*"]
"#;
    let roles = ["requester", "viewer", "admin"].map(|role| binding(role, "stranger", everywhere));
    let approver = binding("approver", "stranger", &everywhere.add_key("actions", inline("['*']")));
    format!("{}{}{approver}", policy_text(), roles.concat())
}

/// The methods of our own services, read from the proto's descriptors.
fn all_methods() -> Vec<MethodDescriptor> {
    let pool = DescriptorPool::decode(DESCRIPTORS).unwrap();
    pool.services()
        .filter(|service| service.package_name().starts_with("approvals."))
        .flat_map(|service| service.methods().collect::<Vec<_>>())
        .collect()
}

/// A message that has only its namespace set, possibly in a nested message. `None` if the type has
/// no such field.
fn message_in(namespace: &str, descriptor: MessageDescriptor) -> Option<DynamicMessage> {
    let mut message = DynamicMessage::new(descriptor.clone());
    if descriptor.get_field_by_name("namespace").is_some() {
        message.set_field_by_name("namespace", Value::String(namespace.to_owned()));
        return Some(message);
    }

    let (field, nested) = descriptor.fields().find_map(|field| {
        let nested = message_in(namespace, field.kind().as_message()?.clone())?;
        Some((field, nested))
    })?;
    message.set_field(&field, Value::Message(nested));
    Some(message)
}

/// Calls a method as the stranger, with these namespaces in the metadata.
async fn send(
    channel: &Channel,
    method: &MethodDescriptor,
    message: DynamicMessage,
    namespaces: &[&str],
) -> Result<(), Status> {
    let mut request = Request::new(message);
    let metadata = request.metadata_mut();
    metadata.insert("authorization", "Bearer stranger-token-for-tests".parse().unwrap());
    for namespace in namespaces {
        metadata.append(NAMESPACE_KEY, namespace.parse().unwrap());
    }

    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let codec = ProstCodec::<DynamicMessage, ()>::default();
    let mut client = Grpc::new(channel.clone());
    client.ready().await.unwrap();
    client.server_streaming(request, path.parse().unwrap(), codec).await.map(drop)
}

/// If a call was refused because of its metadata's namespace, returns the violation's description.
fn namespace_violation<T>(result: Result<T, Status>) -> Option<String> {
    let error = result.err()?;
    let violations = error.get_details_bad_request()?.field_violations;
    let violation = violations.into_iter().find(|it| it.description.contains(NAMESPACE_KEY))?;

    assert_eq!(error.code(), Code::InvalidArgument);
    assert_eq!(violation.field, "namespace");
    Some(violation.description)
}
