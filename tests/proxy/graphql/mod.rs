//! Apollo Server and Apollo Client through the built-in proxy, with the policy of the guide.

use std::{fs, process::Stdio};

use approval_client::proto::OperationResult;
use serde_json::{Value, json};
use test_support::{
    database::Database,
    documents::{read, root},
    harness::Caller,
    port::unused_address,
    program::{Person, bare, run},
    reverse_proxy::ReverseProxy,
    server::{Process, policy_text, write_deployment},
    snapshot::assert_snapshot,
    tool::{listening, tool},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

const DELETE: &str = "mutation Delete($id: ID!) { volumeDelete(volumeId: $id) }";

fn node(script: &str, argument: &str) -> Command {
    let mut node = Command::new("node");
    node.arg(root().join("tests/proxy/graphql").join(script));
    node.arg(tool("node-tests")).arg(argument).kill_on_drop(true);
    node
}

struct Client {
    child: Child,
    answers: Lines<BufReader<ChildStdout>>,
    alice: Caller,
}

impl Client {
    async fn send(&mut self, method: &str, document: &str, variables: Value) -> Value {
        let line = json!({ "method": method, "document": document, "variables": variables });
        let input = self.child.stdin.as_mut().unwrap();
        input.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        let answer = self.answers.next_line().await.unwrap().unwrap();
        serde_json::from_str(&answer).unwrap()
    }

    async fn error(&mut self, document: &str, variables: Value) -> String {
        let answer = self.send("POST", document, variables).await;
        answer["error"].as_str().unwrap_or_else(|| panic!("{answer}")).to_owned()
    }

    /// The id and the title of the request that the client's error names.
    async fn held(&mut self, document: &str, variables: Value) -> (String, String) {
        let error = self.error(document, variables).await;
        assert!(error.contains("needs an approval"), "{error}");
        let listed = self.alice.listed().await;
        let named = listed.into_iter().find(|approval| error.contains(&approval.id));
        named.map(|approval| (approval.id, approval.title)).unwrap()
    }
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn deletion_is_held_with_its_id_and_runs_once() {
    let backend = unused_address();
    let _backend = listening(&mut node("server.mjs", &backend.port().to_string()), backend).await;
    let guide = read("docs/guides/grpc-and-graphql.md");
    let (_, section) = guide.split_once("\n## GraphQL").unwrap();
    let policy = section.split("```").find_map(|block| block.strip_prefix("toml")).unwrap();
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    let config = format!(
        r#"
        [proxy]
        on_behalf_of = "nobody"
        redaction_key_file = {key:?}
"#
    );
    write_deployment(dir.path(), &database.url, &config);
    fs::write(&key, "k".repeat(32)).unwrap();
    fs::write(dir.path().join("policy.toml"), policy_text() + policy).unwrap();
    let server = Process::of(dir).await;
    let to = format!("http://{backend}");
    let arguments = ["--backend", "cloud", "--to", to.as_str(), "--user", "agent"];
    let proxy = ReverseProxy::with(server.address, &arguments).await;
    let mut command = node("client.mjs", &format!("http://{}/graphql", proxy.address));
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let answers = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut client = Client { child, answers, alice: server.caller("alice").await };
    let alice = Person::of("alice", server.address);

    let volume = |id: &str| json!({ "id": id });
    let (id, title) = client.held(DELETE, volume("vol_1")).await;
    assert_eq!(title, "Delete the volume vol_1 in cloud");
    let page = alice.runs(&["show", id.as_str()]).await.out;
    assert!(page.contains("volumeDelete(volumeId: $id)"), "{page}");
    client.alice.approve(&id).await;
    let (other, _) = client.held(DELETE, volume("vol_2")).await;
    assert_eq!(client.send("POST", DELETE, volume("vol_1")).await["data"]["volumeDelete"], true);
    assert_eq!(client.alice.until_reported(&id).await, OperationResult::Succeeded);
    assert_ne!(client.held(DELETE, volume("vol_1")).await.0, id);

    client.alice.deny(&other).await;
    let renamed = "mutation { tidy: volumeDelete(volumeId: \"vol_2\") }";
    let error = client.error(renamed, json!({})).await;
    assert!(error.contains("denied"), "{error}");
    let error = client.error("mutation { projectDelete(id: 1) }", json!({})).await;
    assert!(error.contains("Projects are never deleted"), "{error}");

    // The resolver fails after it has done the work, and the status is 200.
    let (id, _) = client.held(DELETE, volume("vol_broken")).await;
    client.alice.approve(&id).await;
    assert_eq!(client.error(DELETE, volume("vol_broken")).await, "the audit log is full");
    assert_eq!(client.alice.until_reported(&id).await, OperationResult::Unknown);

    let create = "mutation { userCreate(name: \"sam\", password: \"hunter2\") }";
    let (id, title) = client.held(create, json!({})).await;
    assert_eq!(title, "mutation userCreate(name: sam, password: …) in cloud");
    let page = alice.runs(&["show", id.as_str()]).await.out;
    assert!(page.contains("password") && !page.contains("hunter2"), "{page}");

    for method in ["POST", "GET"] {
        let answer = client.send(method, "{ deletions }", json!({})).await;
        assert_eq!(answer["data"]["deletions"], json!(["vol_1", "vol_broken"]), "{answer}");
    }
}

#[tokio::test]
async fn draft_needs_only_the_path() {
    let draft =
        run(bare(&["policy", "draft", "--backend", "cloud", "--graphql", "/graphql"])).await;
    assert_eq!(draft.code, Some(0), "{draft:?}");
    assert_snapshot!("draft", draft.out);
}
