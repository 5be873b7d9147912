//! Measures a team lead's reads with a large tree, many tenants, or many groups in the token.

use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
};

use approval_client::proto::{
    GetStatusRequest, ListWorkspacesRequest, RequireApprovalRequest, WatchApprovalsRequest,
    WatchStart, approval_service_client::ApprovalServiceClient,
    workspace_service_client::WorkspaceServiceClient,
};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use futures_util::future::join_all;
use jiff::Timestamp;
use prost_types::{Struct, Value, value::Kind};
use serde_json::json;
use tonic::{
    Request,
    transport::{Channel, Endpoint},
};

use crate::{
    bench::{Bench, Deployment},
    table::Row,
};

/// Pending requests of the measured lead.
const PENDING: usize = 10;

/// The cheapest of this many reads counts, because background jobs use buffers, too.
const ATTEMPTS: usize = 7;

const STREAMS_PER_CONNECTION: usize = 50;

const POLICY: &str = r#"
[actions.run_command]
title = "{command}, for {workspace}"
fields = { command = "shell" }

[[bindings]]
role = "approver"
groups = ["app:lead/{namespace}/{workspace}"]
actions = ["*"]
"#;

const ISSUER: &str = r#"
[auth.jwt.app]
issuer = "https://app.example"
audience = "approvals"
jwks = "jwks.json"
groups_claim = "groups"
"#;

/// Only the server's sessions log their plans.
const LOG_PLANS: &str = "
    ALTER ROLE service SET session_preload_libraries = auto_explain;
    ALTER DATABASE bench SET auto_explain.log_min_duration = 0;
    ALTER DATABASE bench SET auto_explain.log_analyze = on;
    ALTER DATABASE bench SET auto_explain.log_timing = off;
    ALTER DATABASE bench SET auto_explain.log_buffers = on;
    ALTER DATABASE bench SET auto_explain.log_format = json";

/// `org` has ten teams, which [`insert_workspaces`] fills. `small` stays at ten workspaces.
const INSERT_TEAMS: &str = "
    INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
    SELECT 'default', id, NULL, '' FROM unnest(ARRAY['org', 'small']) AS id UNION ALL
    SELECT 'default', 'team-' || n, 'org', '' FROM generate_series(0, 9) AS n UNION ALL
    SELECT 'default', 'small-' || n, 'small', '' FROM generate_series(1, 10) AS n";

const INSERT_SESSION: &str = r#"
    INSERT INTO approval_authority.sessions (key_hash, principal, groups, may_approve, create_time, use_time)
    VALUES (sha256('bench'), 'app:lena', '["app:lead/acme/w1"]', true, now(), now())"#;

fn insert_workspaces(count: usize) -> String {
    format!(
        "INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
        SELECT 'default', 'w' || n, 'team-' || n % 10, '' FROM generate_series(1, {count}) AS n
        ON CONFLICT DO NOTHING;
        ANALYZE approval_authority.workspaces"
    )
}

pub async fn measure_subtrees(program: &Path) -> Vec<Row> {
    let mut site = Site::start(program).await;
    site.log_plans().await;
    site.execute(INSERT_TEAMS).await;
    site.execute(&insert_workspaces(100)).await;
    let backend = site.bench.caller("backend").await;
    for number in 1..=PENDING {
        backend.require("default", &format!("w{number}")).await;
        backend.require("default", &format!("small-{number}")).await;
    }
    let few = [site.buffers_of_lead("org").await, site.buffers_of_lead("small").await];
    site.execute(&insert_workspaces(50_000)).await;
    let many = [site.buffers_of_lead("org").await, site.buffers_of_lead("small").await];
    let reads = ["`GetStatus`", "`WATCH_START_PENDING`", "first page of `ListWorkspaces`"];
    let mut rows = Vec::new();
    for (lead, who) in ["a lead's", "a small team's"].into_iter().enumerate() {
        for (read, what) in reads.into_iter().enumerate() {
            let work = format!("buffers of {who} {what}: 50,000 workspaces / 100");
            rows.push(Row::ratio(&work, many[lead][read], few[lead][read], "buffers"));
        }
    }
    rows
}

pub async fn measure_inbox(program: &Path) -> Vec<Row> {
    let mut site = Site::start(program).await;
    site.log_plans().await;
    site.execute(INSERT_SESSION).await;
    let backend = site.bench.caller("backend").await;
    for namespace in ["acme", "globex", "initech"] {
        backend.require(namespace, "w1").await;
    }
    let browser = reqwest::Client::builder().no_proxy().build().unwrap();
    let read_page = async || site.read_inbox(&browser, "1 request to review").await;
    let few = site.buffers(&read_page).await;
    let add_tenants = "INSERT INTO approval_authority.logs (namespace, epoch)
        SELECT 'tenant-' || n, gen_random_uuid() FROM generate_series(4, 20000) AS n";
    site.execute(add_tenants).await;
    let many = site.buffers(&read_page).await;
    vec![Row::ratio("buffers of one tenant's inbox page: 20,000 tenants / 3", many, few, "buffers")]
}

/// The server's processor time for a repeated view of an inbox with 32 shell commands.
pub async fn measure_commands(program: &Path) -> Vec<Row> {
    const VIEWS: u32 = 10;
    let awkward = format!("a='{}'; psql -c \"{}\"", "(".repeat(600), "$a ".repeat(170));
    let mut milliseconds = Vec::new();
    for line in [&awkward[..], "psql -c 'DROP TABLE orders'"] {
        let site = Site::start(program).await;
        site.execute(INSERT_SESSION).await;
        let mut backend = site.bench.caller("backend").await;
        for number in 0..32 {
            let command = Value { kind: Some(Kind::StringValue(format!("{line} # {number}"))) };
            let call = RequireApprovalRequest {
                namespace: "acme".to_owned(),
                workspace_id: "w1".to_owned(),
                action: "run_command".to_owned(),
                context: Some(Struct { fields: [("command".to_owned(), command)].into() }.into()),
                ..Default::default()
            };
            backend.0.require_approval(call).await.unwrap();
        }
        let browser = reqwest::Client::builder().no_proxy().build().unwrap();
        site.read_inbox(&browser, "32 requests to review").await;
        let before = site.bench.server_cpu();
        for _ in 0..VIEWS {
            site.read_inbox(&browser, "32 requests to review").await;
        }
        milliseconds.push(((site.bench.server_cpu() - before) / VIEWS).as_secs_f64() * 1e3);
    }
    let work = "processor time of an inbox with 32 shell commands: awkward / plain";
    vec![Row::ratio(work, milliseconds[0], milliseconds[1], "ms")]
}

pub async fn measure_streams(program: &Path) -> Vec<Row> {
    let mut site = Site::start(program).await;
    // Enough streams to dwarf the few MiB that the allocator returns after the start.
    let one = site.kib_per_stream(4_000, 1).await;
    site.bench.restart_server().await;
    let many = site.kib_per_stream(1_000, 300).await;
    vec![Row::ratio("memory of a stream whose token has 300 groups / one", many, one, "KiB")]
}

/// A server whose leads get their roles from the groups in their tokens.
struct Site {
    bench: Bench,
    issuer_key: Ed25519KeyPair,
    inbox_url: String,
    postgres_log: PathBuf,
}

impl Site {
    async fn start(program: &Path) -> Self {
        let issuer_key = Ed25519KeyPair::generate().unwrap();
        let public = URL_SAFE_NO_PAD.encode(issuer_key.public_key());
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": public}]});
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let inbox_url = format!("http://{address}");
        let mut deployment = Deployment::default();
        deployment.policy.push_str(POLICY);
        deployment.config += &format!(
            "{ISSUER}[inbox]\nlisten = '{address}'\npublic_url = '{inbox_url}'\nlogin = 'app'\n\
             client_id = 'approvals'\n"
        );
        deployment.files.push(("jwks.json", keys.to_string()));
        let bench = Bench::deploy(program, &deployment).await;
        let data = bench.connect().await.query_one("SHOW data_directory", &[]).await.unwrap();
        let postgres_log = Path::new(data.get::<_, &str>(0)).with_file_name("postgres.log");
        Self { bench, issuer_key, inbox_url, postgres_log }
    }

    async fn execute(&self, statements: &str) {
        self.bench.connect().await.batch_execute(statements).await.expect(statements);
    }

    async fn log_plans(&mut self) {
        self.execute(LOG_PLANS).await;
        self.bench.restart_server().await;
    }

    async fn read_inbox(&self, browser: &reqwest::Client, expected: &str) {
        let page = browser.get(format!("{}/?namespace=acme", self.inbox_url));
        let page = page.header("cookie", "session=bench").send().await.unwrap();
        let text = page.text().await.unwrap();
        assert!(text.contains(expected), "{text}");
    }

    async fn connect(&self) -> Channel {
        let address = format!("http://{}", self.bench.servers[0].address);
        Endpoint::from_shared(address).unwrap().connect().await.unwrap()
    }

    /// The token of a person who leads some workspaces of the default namespace.
    fn token(&self, person: &str, workspaces: &[String]) -> String {
        let groups: Vec<_> = workspaces.iter().map(|id| format!("lead/default/{id}")).collect();
        let claims = json!({
            "iss": "https://app.example", "aud": "approvals", "sub": person, "groups": groups,
            "exp": Timestamp::now().as_second() + 3_600,
        });
        let parts = [json!({"alg": "EdDSA"}), claims];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.issuer_key.sign(signed.as_bytes())))
    }

    /// The shared buffers that the statements of a read use.
    async fn buffers(&self, read: impl AsyncFn()) -> f64 {
        let mut least = f64::INFINITY;
        for _ in 0..ATTEMPTS {
            let start = usize::try_from(fs::metadata(&self.postgres_log).unwrap().len()).unwrap();
            read().await;
            let log = fs::read(&self.postgres_log).unwrap();
            least = least.min(logged_buffers(&String::from_utf8_lossy(&log[start..])));
        }
        assert!(least > 0.0, "PostgreSQL has logged no plan");
        least
    }

    /// The buffers of `GetStatus`, `WATCH_START_PENDING` and `ListWorkspaces`.
    async fn buffers_of_lead(&self, workspace: &str) -> [f64; 3] {
        let token = self.token("lena", &[workspace.to_owned()]);
        let approvals = ApprovalServiceClient::new(self.connect().await);
        let workspaces = WorkspaceServiceClient::new(self.connect().await);
        let status = async || {
            let request = with_token(&token, GetStatusRequest::default());
            let status = approvals.clone().get_status(request).await.unwrap().into_inner();
            assert_eq!(usize::try_from(status.pending_count), Ok(PENDING));
        };
        let watch = async || {
            let start = WatchStart::Pending.into();
            let request = with_token(&token, WatchApprovalsRequest { start, ..Default::default() });
            let mut stream = approvals.clone().watch_approvals(request).await.unwrap().into_inner();
            for _ in 0..=PENDING {
                stream.message().await.unwrap().unwrap();
            }
        };
        let list = async || {
            let request = with_token(&token, ListWorkspacesRequest::default());
            let page = workspaces.clone().list_workspaces(request).await.unwrap().into_inner();
            assert!(page.workspaces.len() > 10);
        };
        [self.buffers(status).await, self.buffers(watch).await, self.buffers(list).await]
    }

    /// Each stream has its own token, and all of its groups apply to its namespace.
    async fn kib_per_stream(&self, count: usize, groups: usize) -> f64 {
        let workspaces: Vec<String> = (0..groups).map(|number| format!("w{number}")).collect();
        let mut streams = Vec::new();
        let mut before = None;
        // The first connection only warms the server up.
        for connection in 0..=count / STREAMS_PER_CONNECTION {
            let client = ApprovalServiceClient::new(self.connect().await);
            let open = async |number: usize| {
                let token = self.token(&format!("lead-{connection}-{number}"), &workspaces);
                let request = with_token(&token, WatchApprovalsRequest::default());
                let mut stream =
                    client.clone().watch_approvals(request).await.unwrap().into_inner();
                stream.message().await.unwrap().unwrap();
                stream
            };
            streams.push(join_all((0..STREAMS_PER_CONNECTION).map(&open)).await);
            before.get_or_insert(self.bench.server_kib());
        }
        (self.bench.server_kib() - before.unwrap()) as f64 / count as f64
    }
}

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    request
}

/// Adds up the plans in a part of PostgreSQL's log. The first node of each includes the others.
fn logged_buffers(log: &str) -> f64 {
    let first =
        |plan: &str, key: &str| plan.split_once(key)?.1.split_once(',')?.0.parse::<f64>().ok();
    let keys = ["\"Shared Hit Blocks\": ", "\"Shared Read Blocks\": "];
    log.split("plan:\n").skip(1).flat_map(|plan| keys.map(|key| first(plan, key))).flatten().sum()
}
