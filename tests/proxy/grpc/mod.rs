//! Real gRPC backends with their own clients, and the descriptors in the policy.

use std::{fs, net::SocketAddr};

use approval_client::proto::ApprovalState;
use test_support::{
    database::Database,
    harness::Caller,
    program::{CommandOutput, Person},
    reverse_proxy::ReverseProxy,
    server::{Process, policy_text, write_deployment},
};

mod checks;
mod draft;
mod etcd;
mod temporal;

/// An authority with one gRPC backend.
struct GrpcApi {
    backend: &'static str,
    server: Process,
    alice: Caller,
}

impl GrpcApi {
    /// `policy` is appended to that of the tests, and names the descriptors as `BACKEND.binpb`.
    async fn new(backend: &'static str, policy: &str, descriptors: &[u8]) -> Self {
        let database = Database::new().await;
        let dir = tempfile::tempdir().unwrap();
        let config = r#"
            [proxy]
            on_behalf_of = "nobody"
"#;
        write_deployment(dir.path(), &database.url, config);
        fs::write(dir.path().join("policy.toml"), policy_text() + policy).unwrap();
        fs::write(dir.path().join(format!("{backend}.binpb")), descriptors).unwrap();
        let server = Process::of(dir).await;
        Self { backend, alice: server.caller("alice").await, server }
    }

    async fn proxy(&self, to: SocketAddr) -> ReverseProxy {
        let to = format!("http://{to}");
        let arguments = ["--backend", self.backend, "--to", to.as_str(), "--user", "agent"];
        ReverseProxy::with(self.server.address, &arguments).await
    }

    /// The id of the request for a call that a client reports as held, and what approvers see.
    async fn held(&self, call: CommandOutput) -> (String, String) {
        let listed = self.alice.listed().await;
        let newest = listed.first().unwrap_or_else(|| panic!("not held: {call:?}"));
        assert_eq!(newest.state(), ApprovalState::Pending, "{call:?}");
        let is_reported = call.err.contains("needs an approval") && call.err.contains(&newest.id);
        assert!(is_reported && call.code != Some(0), "{call:?}");
        let alice = Person::of("alice", self.server.address);
        (newest.id.clone(), alice.runs(&["show", newest.id.as_str()]).await.out)
    }
}

/// The output of a call that has passed.
#[track_caller]
fn passed(call: CommandOutput) -> String {
    assert_eq!(call.code, Some(0), "{call:?}");
    call.out
}

/// Whether a line of what approvers see has this field and value.
fn shows(page: &str, field: &str, value: &str) -> bool {
    let name = format!("request.body.{field}");
    page.lines().any(|line| line.contains(&name) && line.trim_end().ends_with(value))
}
