//! What a product with its own users needs of the Rust client.

use std::time::Duration;

use approval_client::{
    Error, Gate, Operation, Parent, Token, User, Verdict, WorkspaceSpec, proto, secret_digest,
    subscribe::Message,
};
use serde_json::{Value, json};
use test_support::{documents::read, fixture::Fixture, harness::TestServer};

async fn backend(server: &TestServer, deadline: Duration) -> Gate {
    let token = Token::from_fn(async || Ok::<_, String>("backend-token-for-tests".to_owned()));
    let builder = Gate::builder(format!("http://{}", server.address));
    builder.token(token).deadline(deadline).connect().await.unwrap()
}

#[tokio::test]
async fn readme_approves_a_secret_in_a_tenant() -> Result<(), Box<dyn std::error::Error>> {
    let readme = read("clients/rust/README.md");
    let this_file = include_str!("own_users.rs").replace(' ', "");
    for index in [3, 5] {
        let snippet = readme.split("```").nth(index).unwrap().strip_prefix("rust").unwrap();
        assert!(this_file.contains(&snippet.replace(' ', "")), "{snippet}");
    }
    let Fixture { server, .. } = Fixture::new().await;
    let gate = backend(&server, Duration::from_secs(30)).await;
    let admin_token = "admin-token-for-tests";
    let user_token = "acme-only-token-for-tests";
    let key = &[7; 32];

    // Keep the tree up to date, so that the approvers of a team also decide for its workspaces.
    let admin = gate.with_token(Token::fixed(admin_token)?);
    admin.put_workspace(WorkspaceSpec::new("team", Parent::Root).namespace("acme")).await?;
    let payments = WorkspaceSpec::new("w1", Parent::Id("team")).display_name("Payments");
    admin.put_workspace(payments.namespace("acme")).await?;

    let digest = secret_digest(key, "acme", "w1", "DB_PASSWORD", b"the new password")?;
    let write = Operation::new("w1", "secret_write", User::named("user_17"))
        .namespace("acme")
        .context(json!({"name": "DB_PASSWORD", "value_digest": digest}));
    gate.prepare_approval(&write).await?;

    // Show a signed-in user what is pending, and what happens from then on.
    let user = gate.with_token(Token::fixed(user_token)?);
    let mut subscription = user.subscribe(proto::WatchApprovalsRequest {
        namespace: "acme".into(),
        start: proto::WatchStart::Pending.into(),
        ..Default::default()
    });
    if let (Message::PendingApproval(shown), _) = subscription.next().await? {
        // When they approve, pass the approval that they saw.
        user.decide(&shown, Verdict::Approve { reason: None }).await?;
    }

    let permit = gate.require(write).await?;
    let json: Value = serde_json::from_str(&to_json(permit.approval().unwrap())?)?;
    assert_eq!(json["workspaceId"], "w1");
    assert_eq!(json["state"], "APPROVAL_STATE_CONSUMED");
    assert_eq!(json["context"]["name"], "DB_PASSWORD");
    Ok(())
}

fn to_json(approval: &proto::Approval) -> Result<String, Box<dyn std::error::Error>> {
    // In a server, decode the descriptors once.
    let pool = prost_reflect::DescriptorPool::decode(proto::DESCRIPTORS)?;
    let descriptor = pool.get_message_by_name("approvals.v1.Approval").ok_or("no descriptor")?;
    let mut message = prost_reflect::DynamicMessage::new(descriptor);
    message.transcode_from(approval)?;
    Ok(serde_json::to_string(&message)?)
}

#[tokio::test]
async fn failed_token_function_does_not_fall_back_to_the_gates_token() {
    let Fixture { server, .. } = Fixture::new().await;
    let gate = backend(&server, Duration::from_millis(200)).await;
    let user = gate.with_token(Token::from_fn(async || Err("down")));
    let error = user.prepare_approval(&Operation::new("w1", "secret_write", User::nobody())).await;
    assert!(matches!(error, Err(Error::Unavailable(status)) if status.message().ends_with("down")));
}

#[test]
fn secret_digests_match_the_vectors() {
    let cases = read("clients/conformance/secret_digest.json");
    for case in serde_json::from_str::<Vec<Value>>(&cases).unwrap() {
        let fields = ["key", "namespace", "workspace_id", "secret_name", "value"];
        let [key, namespace, workspace, name, value] =
            fields.map(|name| case[name].as_str().unwrap());
        let digest = secret_digest(key.as_bytes(), namespace, workspace, name, value.as_bytes());
        assert_eq!(digest.ok().as_deref(), case["digest"].as_str(), "{case}");
    }
}
