//! From a draft to an enforced policy, with real servers and their own clients.

use std::{fs, net::SocketAddr, path::Path};

use approval_client::proto::ApprovalState;
use test_support::{
    database::installation, edit::Edit, harness::Caller, port::unused_address, tool::tool,
};

use super::{private_home, shell::Shell};

const SCRIPTS: &str = concat!(env!("CARGO_WORKSPACE_DIR"), "tests/operations/small_team/sessions");

const RELOAD: &str = "approval-authority reload --config gate/dev.toml";

struct Session<'a> {
    /// A binary whose directory has the server and the client.
    binary: &'a str,
    /// Starts the server on `$DIRECT_PORT`, and prepares the client.
    start: &'a str,
    /// Succeeds when the server is ready.
    is_ready: &'a str,
    draft_arguments: &'a str,
    /// Takes `ordinary` for 25 calls, or `destructive NUMBER`.
    client: String,
    /// How the title of each destructive call starts and ends.
    titles: &'a [(&'a str, &'a str)],
}

impl Session<'_> {
    async fn start(&self, home: &Path, authority: SocketAddr) -> Shell {
        let [inbox, proxy, direct] = [(); 3].map(|()| unused_address());
        let tools = Path::new(self.binary).parent().unwrap().display();
        let own = test_support::program::directory();
        let path = format!("{}:{tools}:{}", own.display(), std::env::var("PATH").unwrap());
        let pg_bin = installation().bin().display().to_string();
        let [proxy_port, direct_port] = [proxy, direct].map(|address| address.port().to_string());
        let variables = [
            ("PATH", path.as_str()),
            ("PG_BIN", &pg_bin),
            ("PROXY_PORT", &proxy_port),
            ("DIRECT_PORT", &direct_port),
        ];
        let Self { start, is_ready, draft_arguments, .. } = self;
        let mut shell = Shell::start(home, &variables);
        let commands = format!(
            "approval-authority dev --listen {authority} --inbox {inbox} --data-dir gate &
             SERVER_PID=$!
             {start}
             until grep -q ^Ctrl-C screen && {is_ready}; do sleep 0.2; done
             . gate/env
             approvalctl policy draft --backend api --observe {draft_arguments} > draft.toml
             cp gate/policy.toml base.toml; cat draft.toml >> gate/policy.toml; {RELOAD}
             approvalctl proxy --backend api --to http://{direct} --listen {proxy} \
                 --user agent --token-file $BACKEND_TOKEN_FILE &
             until grep -q 'listening on {proxy}' screen; do sleep 0.2; done"
        );
        shell.run(&commands).await;
        shell
    }

    async fn run(self) {
        let home = private_home();
        let authority = unused_address();
        let client = &self.client;
        let read = |file: &str| fs::read_to_string(home.path().join(file)).expect(file);
        let mut shell = self.start(home.path(), authority).await;
        let alice = Caller::with_token(authority, read("gate/alice.token").trim()).await;
        let approvals = async || alice.listed().await;

        let observed = shell.run(&format!("{client} ordinary")).await;
        assert_eq!(observed.matches("passed:").count(), 25, "{observed}");
        for number in 0..self.titles.len() {
            shell.run(&format!("{client} destructive {number}")).await;
        }
        assert_eq!(approvals().await, []);

        // A careless review, which accepts every route that `observed` offers.
        shell.run("approvalctl observed > observed.toml").await;
        let offered = read("observed.toml");
        let offered = offered.lines().filter_map(|line| line.strip_prefix("# "));
        let is_route = |line: &&str| {
            ["[[", "request = ", "allow = "].iter().any(|start| line.starts_with(start))
        };
        let offered: Vec<&str> = offered.filter(is_route).collect();
        let enforced = read("draft.toml").must_replace("mode = \"observe\"", "");
        // The approver decides only after the client has returned.
        let enforced = enforced.must_replace("wait = \"50s\"", "");
        let reviewed = enforced + &offered.join("\n").replace("[[", "\n[[") + "\n";
        assert!(reviewed.lines().count() <= 150, "{reviewed}");
        fs::write(home.path().join("gate/policy.toml"), read("base.toml") + &reviewed).unwrap();
        shell.run(RELOAD).await;

        let ordinary = shell.run(&format!("{client} ordinary")).await;
        let passed = ordinary.matches("passed:").count();
        eprintln!(
            "{passed} of 25 calls pass under {} lines:\n{reviewed}",
            reviewed.lines().count()
        );
        assert!(passed >= 24, "{ordinary}");
        for (number, (start, end)) in self.titles.iter().enumerate() {
            let call = format!("{client} destructive {number}");
            let held_call = format!("if {call}; then false; fi");
            shell.run(&held_call).await;
            let held = approvals().await.remove(0);
            assert!(held.title.starts_with(start) && held.title.ends_with(end), "{}", held.title);
            alice.approve(&held.id).await;
            shell.run(&format!("{call}\n{held_call}")).await;
            let [again, used, ..] = &approvals().await[..] else { panic!("two requests") };
            assert_eq!(&used.id, &held.id);
            assert_eq!(used.state(), ApprovalState::Consumed);
            assert_eq!(&again.title, &held.title);
            assert_eq!(again.state(), ApprovalState::Pending);
        }
        shell.run("kill $SERVER_PID; wait $SERVER_PID").await;
    }
}

#[tokio::test]
#[ignore = "needs third-party servers"]
async fn vault_is_gated_after_one_round_of_observing() {
    let vault = tool("vault");
    let session = Session {
        binary: &vault,
        start: "export VAULT_TOKEN=root VAULT_ADDR=http://127.0.0.1:$PROXY_PORT
                export DIRECT_ADDR=http://127.0.0.1:$DIRECT_PORT
                vault server -dev -dev-no-store-token -dev-root-token-id=root \
                    -dev-listen-address=127.0.0.1:$DIRECT_PORT > vault.log 2>&1 &",
        is_ready: "grep -q '^Root Token' vault.log",
        draft_arguments: "--openapi $DIRECT_ADDR/v1/sys/internal/specs/openapi --base-path /v1 \
                          --header 'X-Vault-Token: root'",
        client: format!("bash {SCRIPTS}/vault.sh"),
        titles: &[
            ("PUT /v1/secret/destroy/shop", " on api"),
            ("DELETE /v1/secret/metadata/billing", " on api"),
            ("DELETE /v1/sys/policies/acl/reader", " on api"),
            ("PUT /v1/sys/leases/revoke-prefix/auth/userpass", " on api"),
        ],
    };

    session.run().await;
}

#[tokio::test]
#[ignore = "needs third-party servers"]
async fn chroma_is_gated_after_one_round_of_observing() {
    let session = Session {
        binary: &tool("python-tests"),
        start: "export ANONYMIZED_TELEMETRY=False
                chroma run --path chroma --host 127.0.0.1 --port $DIRECT_PORT > chroma.log 2>&1 &",
        is_ready: "(: < /dev/tcp/127.0.0.1/$DIRECT_PORT) 2> /dev/null",
        draft_arguments: "--openapi http://127.0.0.1:$DIRECT_PORT/openapi.json",
        client: format!("python {SCRIPTS}/chroma.py"),
        titles: &[
            ("POST /api/v2/tenants/default_tenant/databases/", "/delete on api"),
            ("DELETE /api/v2/tenants/default_tenant/", "/collections/scratch on api"),
        ],
    };
    session.run().await;
}
