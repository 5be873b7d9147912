//! One installation: a build, its database and its data.

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use approval_client::proto::{Outcome, StopRequest};
use futures_util::future::join_all;
use nix::sys::{
    resource::{UsageWho, getrusage},
    signal::{Signal, kill},
    time::TimeValLike,
};
use tokio::time::sleep;
use tokio_postgres::Client;
use tonic::transport::{Channel, Endpoint};

use crate::{
    ROUNDS, Work,
    bench::{Bench, Caller, envoy::check},
    calls::require,
    deployments::{deployment, jwt},
};

/// How long callers call in one round.
const ROUND_DURATION: Duration = Duration::from_millis(200);

const CALLERS: usize = 16;

/// Few, because each changes the number of uses in the window.
const BUDGET_CALLS_PER_ROUND: usize = 60;

/// Two sweeps of a large installation.
const IDLE_DURATION: Duration = Duration::from_secs(52);

const UNGATED_REQUEST: &str = "GET /workspaces/w1/files?page=2";
const UNGATED_TOOL_CALL: &str = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call",
    "params":{"name":"read_file","arguments":{"path":"README.md"}}}"#;

pub struct Site {
    bench: Bench,
    binary: PathBuf,
    work: Work,
    size: usize,
    database: Client,
    backend: Caller,
    approver: Caller,
    proxy: Channel,
    proxy_token: String,
    browser: reqwest::Client,
    inbox_port: u16,
    /// The last listed person, whom a scan finds last.
    user: String,
    calls: Cell<usize>,
}

impl Site {
    pub async fn start(binary: &Path, work: Work, size: usize) -> Self {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let inbox_port = free.local_addr().unwrap().port();
        drop(free);
        let mut bench = Bench::deploy(binary, &deployment(work, size, inbox_port)).await;
        let database = bench.connect().await;
        if let Some(fill) = fill(work, size) {
            database.batch_execute(&fill).await.unwrap();
            bench.restart_server().await;
        }
        let address = format!("http://{}", bench.servers[0].address);
        let site = Self {
            binary: binary.to_owned(),
            work,
            size,
            database,
            backend: bench.caller("backend").await,
            approver: bench.caller("alice").await,
            proxy: Endpoint::from_shared(address).unwrap().connect_lazy(),
            proxy_token: match (work, size) {
                (Work::CheckWithGroups, _) => jwt(200),
                (Work::CheckWithJwt, 1) => jwt(2),
                _ => "backend-token-for-benches".to_owned(),
            },
            browser: reqwest::Client::new(),
            inbox_port,
            user: format!("user{}@corp.example", size.saturating_sub(1)),
            calls: Cell::new(0),
            bench,
        };
        site.prepare().await;
        site
    }

    async fn prepare(&self) {
        let stop = async |workspace_id: String, requester: &str| {
            let requester = requester.to_owned();
            let reason = "an incident".to_owned();
            let stop = StopRequest { workspace_id, requester, reason, ..Default::default() };
            self.approver.0.clone().stop(stop).await.unwrap();
        };
        match self.work {
            Work::CheckDuringStop => stop("*".to_owned(), "user0@corp.example").await,
            Work::UngatedCall => {
                for number in 0..self.size {
                    stop(format!("other-{number}"), "").await;
                }
            }
            Work::Inbox => {
                let request = |n| require(&self.backend, &self.user, "delete_workspace", n);
                join_all((0..200).map(request)).await;
            }
            _ => {}
        }
        self.until_settled().await;
    }

    /// Waits until stops are swept, or until the signer and the endpoint have read all events.
    async fn until_settled(&self) {
        let unsettled = match self.work {
            Work::Idle | Work::Writes => {
                "SELECT (SELECT count(*) FROM approval_authority.events)
                    > (SELECT coalesce(sum(signed_size), 0) FROM approval_authority.trees)
                OR (SELECT count(*) FROM approval_authority.events)
                    > (SELECT coalesce(sum(revision), 0) FROM approval_authority.endpoint_cursors)"
            }
            _ => "SELECT EXISTS (SELECT FROM approval_authority.stops WHERE NOT is_swept)",
        };
        while self.database.query_one(unsettled, &[]).await.unwrap().get(0) {
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// The cost of the work in one round: microseconds of processor time, write calls, or MiB.
    pub async fn cost(&self, round: usize) -> f64 {
        let cpu = || (self.bench.server_cpu() + self.bench.database_cpu()).as_secs_f64() * 1e6;
        match self.work {
            Work::PolicyCheck => self.policy_check(),
            Work::Idle | Work::IdleWithEmptyLogs => {
                // Otherwise autovacuum would work on the new rows meanwhile.
                self.database.batch_execute("VACUUM ANALYZE").await.unwrap();
                sleep(Duration::from_secs(5)).await;
                let before = cpu();
                sleep(IDLE_DURATION).await;
                (cpu() - before) / IDLE_DURATION.as_secs_f64()
            }
            Work::Writes => {
                let before = self.bench.server_writes();
                require(&self.backend, "", "delete_workspace", round).await;
                // The signer's next round and its file fall into this time.
                sleep(Duration::from_millis(1_500)).await;
                (self.bench.server_writes() - before) as f64
            }
            Work::Memory => {
                for _ in 0..4 {
                    kill(self.bench.server_pid(), Signal::SIGHUP).unwrap();
                    sleep(Duration::from_secs(5)).await;
                }
                sleep(Duration::from_secs(10)).await;
                self.bench.server_kib() as f64 / 1024.0
            }
            Work::Budget => {
                let before = cpu();
                let action = format!("refund-{round}");
                for number in 0..BUDGET_CALLS_PER_ROUND {
                    let response = require(&self.backend, "", &action, number).await;
                    assert_eq!(response.outcome(), Outcome::NotRequired);
                }
                (cpu() - before) / BUDGET_CALLS_PER_ROUND as f64
            }
            _ => {
                let before = cpu();
                let earlier_calls = self.calls.get();
                let start = Instant::now();
                let caller = async |_| {
                    while start.elapsed() < ROUND_DURATION {
                        self.call(self.calls.replace(self.calls.get() + 1)).await;
                    }
                };
                let callers = if self.work == Work::Inbox { 1 } else { CALLERS };
                join_all((0..callers).map(caller)).await;
                (cpu() - before) / (self.calls.get() - earlier_calls) as f64
            }
        }
    }

    async fn call(&self, number: usize) {
        let Self { backend, user, .. } = self;
        let check = |request, body| check(&self.proxy, &self.proxy_token, user, request, body);
        let expect = async |action, number, outcome| {
            let response = require(backend, user, action, number).await;
            assert_eq!(response.outcome(), outcome);
            response
        };
        match self.work {
            Work::Cycle => {
                let held = expect("delete_workspace", number, Outcome::Pending).await;
                self.approver.approve(&held).await;
                expect("delete_workspace", number, Outcome::Approved).await;
            }
            Work::KnownPerson => drop(expect("deploy", number % 64, Outcome::Pending).await),
            Work::Join => drop(expect("delete_workspace", number % 64, Outcome::Pending).await),
            Work::UngatedCall => drop(expect("read", number, Outcome::NotRequired).await),
            Work::HeldCheck => assert!(!check("DELETE /workspaces/w1", "{}").await),
            Work::ToolAmongTools => assert!(check("POST /mcp", UNGATED_TOOL_CALL).await),
            Work::Inbox => {
                let page = self.browser.get(format!("http://127.0.0.1:{}/", self.inbox_port));
                let page = page.header("cookie", "session=bench").send().await.unwrap();
                assert!(page.text().await.unwrap().contains("200 requests"));
            }
            _ => assert!(check(UNGATED_REQUEST, "").await),
        }
    }

    fn policy_check(&self) -> f64 {
        let children = || {
            let usage = getrusage(UsageWho::RUSAGE_CHILDREN).unwrap();
            (usage.user_time() + usage.system_time()).num_microseconds() as f64
        };
        let dir = tempfile::tempdir().unwrap();
        deployment(self.work, self.size, 0).write(dir.path(), "");
        let before = children();
        // A baseline may be a single program that has all commands.
        let ctl = self.binary.with_file_name("approvalctl");
        let mut command = Command::new(if ctl.exists() { &ctl } else { &self.binary });
        command.args(["policy", "check"]).arg(dir.path().join("policy.toml"));
        let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
        assert!(status.unwrap().success());
        children() - before
    }
}

/// The rows that the work needs, as the schema's owner writes them.
fn fill(work: Work, size: usize) -> Option<String> {
    let logs = |count: usize| {
        format!(
            "INSERT INTO approval_authority.logs (namespace, epoch)
            SELECT CASE n WHEN 1 THEN 'default' ELSE 'tenant-' || n END, gen_random_uuid() FROM generate_series(1, {count}) AS n;
            INSERT INTO approval_authority.log_locks (namespace) SELECT namespace FROM approval_authority.logs;"
        )
    };
    let approvals = |count: usize, state: &str| {
        format!(
            "INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash, requested_by,
                on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
                create_time, state, version, expire_time)
            SELECT l.namespace, lpad(to_hex(n), 32, '0')::uuid, 'w1', 'delete_workspace', '{{}}', sha256(n::text::bytea),
                'tokens:backend', '', '', 1, 1, 1, '', now(), '{state}', 1, now() + interval '1 day'
            FROM approval_authority.logs AS l CROSS JOIN generate_series(1, {count}) AS n;"
        )
    };
    let requested = "INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state,
            verdicts, expire_time, event_time, batch_id)
        SELECT namespace, 1, 'REQUESTED', workspace_id, id, 1, state, '[]', expire_time, now(), gen_random_uuid()
        FROM approval_authority.approvals;";
    let session = "INSERT INTO approval_authority.sessions (key_hash, principal, groups, may_approve, create_time, use_time)
        VALUES (sha256('bench'), 'tokens:alice', '[]', true, now(), now())";
    let uses = format!(
        "INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, actor, budget_use, event_time, batch_id)
        SELECT 'default', n, 'BUDGET_USED', 'w1', 'tokens:backend', jsonb_build_object('id', gen_random_uuid(), 'context', '{{}}'::text, 'policy_digest', '',
            'budget', 'refund-' || n % {budgets},
            'amount', '14.99', 'action', 'refund', 'end_time', now() + interval '1 day', 'request_hash', repeat('0f', 32)),
            now() - interval '30 minutes' + n * interval '1 millisecond', gen_random_uuid()
        FROM generate_series(1, {size} * {budgets}) AS n; ANALYZE approval_authority.budget_uses",
        budgets = ROUNDS + 1
    );
    Some(match work {
        Work::Inbox => session.to_owned(),
        Work::HeldCheck => logs(1) + &approvals(size, "EXPIRED"),
        Work::Budget => logs(1) + &uses,
        Work::IdleWithEmptyLogs => logs(size),
        Work::Idle | Work::Writes => logs(size) + &approvals(1, "PENDING") + requested,
        _ => return None,
    })
}
