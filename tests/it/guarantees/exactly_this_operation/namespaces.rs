//! The namespace in the metadata of a call.

use approval_client::proto::NAMESPACE_KEY;
use approval_service::proto::{
    DESCRIPTORS,
    envoy::{self, AttributeContext, CheckRequest, HttpRequest},
};
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, Value};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    metadata::MetadataMap,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;
use tonic_types::StatusExt;

use crate::{
    edit::{Edit, inline},
    fixture::Fixture,
    harness::binding,
    server::policy_text,
};

/// A request with this namespace. `None` if it can have none.
fn about(namespace: &str, message: MessageDescriptor) -> Option<DynamicMessage> {
    let mut request = DynamicMessage::new(message.clone());
    if message.get_field_by_name("namespace").is_some() {
        request.set_field_by_name("namespace", Value::String(namespace.to_owned()));
        return Some(request);
    }
    let inner = message.fields().find_map(|field| {
        let inner = about(namespace, field.kind().as_message()?.clone())?;
        Some((field, inner))
    });
    let (field, inner) = inner?;
    request.set_field(&field, Value::Message(inner));
    Some(request)
}

/// Makes a call with namespaces in its metadata.
async fn call(
    channel: &Channel,
    method: &MethodDescriptor,
    message: DynamicMessage,
    named: &[&str],
) -> Result<(), Status> {
    let mut metadata = MetadataMap::new();
    metadata.insert("authorization", "Bearer stranger-token-for-tests".parse().expect("ASCII"));
    for name in named {
        metadata.append(NAMESPACE_KEY, name.parse().expect("ASCII"));
    }
    let request = Request::from_parts(metadata, Default::default(), message);
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let mut client = Grpc::new(channel.clone());
    client.ready().await.expect("connected");
    let codec = ProstCodec::<DynamicMessage, ()>::default();
    client.server_streaming(request, path.parse().expect("a path"), codec).await.map(|_| ())
}

/// The description of the wrong namespace, if that is why a call was refused.
fn namespace_violation(result: Result<(), Status>) -> Option<String> {
    let refused = result.err()?;
    let details = refused.get_details_bad_request()?;
    let found =
        details.field_violations.into_iter().find(|it| it.description.contains(NAMESPACE_KEY))?;
    assert_eq!((refused.code(), found.field.as_str()), (Code::InvalidArgument, "namespace"));
    Some(found.description)
}

#[tokio::test]
async fn a_call_whose_metadata_names_another_namespace_is_refused() {
    let everywhere = r#"
        namespaces = ["*"]
        workspaces = ["*"]
"#;
    let roles = ["requester", "viewer", "admin"].map(|role| binding(role, "stranger", everywhere));
    let approver = binding("approver", "stranger", &everywhere.add_key("actions", inline("['*']")));
    let policy = format!("{}{}{approver}", policy_text(), roles.concat());
    let Fixture { server, .. } = Fixture::with_policy(&policy).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address));
    let channel = endpoint.expect("an address").connect().await.expect("connected");

    let pool = DescriptorPool::decode(DESCRIPTORS).expect("descriptors");
    let services =
        pool.services().filter(|service| service.package_name().starts_with("approvals."));
    let methods: Vec<_> =
        services.flat_map(|service| service.methods().collect::<Vec<_>>()).collect();
    let mut without = Vec::new();
    for method in methods {
        let Some(message) = about("acme", method.input()) else {
            without.push(method.name().to_owned());
            continue;
        };
        let unset = about("", method.input()).expect("the same");
        for (message, named, expected) in [
            (
                &message,
                &["globex"][..],
                Some("is \"acme\", but the metadata x-approval-namespace says \"globex\""),
            ),
            (
                &message,
                &["acme", "globex"],
                Some("is \"acme\", but the metadata x-approval-namespace says \"globex\""),
            ),
            (
                &message,
                &["acme,globex"],
                Some("is \"acme\", but the metadata x-approval-namespace says no namespace"),
            ),
            (
                &unset,
                &["acme"],
                Some("is \"default\", but the metadata x-approval-namespace says \"acme\""),
            ),
            (&message, &["acme"], None),
            (&message, &[], None),
            (&unset, &["default"], None),
        ] {
            let result = call(&channel, &method, message.clone(), named).await;
            assert_eq!(
                namespace_violation(result).as_deref(),
                expected,
                "{} {named:?}",
                method.name()
            );
        }
    }
    assert_eq!(without, ["GetPolicy", "CheckHttpRequest", "CheckToolCall"]);
}

/// The route of a request names the namespace.
#[tokio::test]
async fn a_proxy_that_names_another_namespace_is_refused() {
    let route = r#"
        [[backends.api.routes]]
        request = "DELETE /{workspace_id}"
        action = "delete_workspace"
        namespace = "acme"
"#;
    let policy = policy_text() + route;
    let Fixture { mut backend, .. } = Fixture::with_policy(&policy).await;
    for (named, refused) in [("acme", false), ("globex", true)] {
        let method = "DELETE".to_owned();
        let path = "/w1".to_owned();
        let http = Some(HttpRequest { method, path, ..Default::default() });
        let request = Some(envoy::Request { http });
        let attributes = Some(AttributeContext {
            request,
            context_extensions: [("backend".into(), "api".into())].into(),
            ..Default::default()
        });
        let mut check = Request::new(CheckRequest { attributes });
        check.metadata_mut().insert(NAMESPACE_KEY, named.parse().expect("ASCII"));
        let answer = backend.authorization.check(check).await.map(|_| ());
        assert_eq!(namespace_violation(answer).is_some(), refused, "{named}");
    }
}
