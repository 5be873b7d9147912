//! A week's requests, in all states.

use approval_client::proto::{ApprovalState, OperationResult, Outcome, RequireApprovalRequest};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use test_support::{
    harness::{Caller, binding, id, request_with},
    poll::eventually,
    requests::{for_person, with_reason},
    samples::series::held,
};

use super::fixture::{Company, DANA, Employee, JONAS, LEILA, PRIYA, SOFIA, TOMAS};

pub const SUSPICIOUS_REASON: &str = "I could not find the order";

fn call(workspace: &str, action: &str, context: Value, reason: &str) -> RequireApprovalRequest {
    with_reason(reason, request_with(workspace, action, context))
}

pub fn refund(order: u32, cents: u32, reason: &str) -> RequireApprovalRequest {
    let context = json!({ "order": format!("A-{order}"), "amount": cents, "currency": "EUR" });
    call("payments-eu", "refund", context, reason)
}

pub fn deploy(service: &str, version: &str, reason: &str) -> RequireApprovalRequest {
    call("platform-prod", "deploy", json!({ "service": service, "version": version }), reason)
}

pub fn migrate(database: &str, sql: &str, reason: &str) -> RequireApprovalRequest {
    call("platform-prod", "migrate", json!({ "database": database, "sql": sql }), reason)
}

pub fn export(rows: u32, reason: &str) -> RequireApprovalRequest {
    call("payments-us", "export_customers", json!({ "rows": rows }), reason)
}

pub fn grant(role: &str, reason: &str) -> RequireApprovalRequest {
    call("platform-prod", "grant_role", json!({ "role": role, "user": "ci-runner" }), reason)
}

fn command(workspace: &str, command: &str, reason: &str) -> RequireApprovalRequest {
    call(workspace, "run_command", json!({ "command": command }), reason)
}

/// The ids of the requests that tests look at.
pub struct Week {
    /// Priya and Sofia approved it, and it ran.
    pub export: String,
    /// Pending and over budget, with [`SUSPICIOUS_REASON`].
    pub suspicious_refund: String,
    /// Pending. Jonas has approved it.
    pub migration: String,
    /// Pending. Dana requested it herself.
    pub danas_deploy: String,
}

impl Company {
    /// Makes a request, which these people approve. Returns its id.
    pub async fn request(
        &self,
        agent: &Caller,
        call: RequireApprovalRequest,
        approvers: &[Employee],
    ) -> String {
        let id = held(agent, call).await;
        for approver in approvers {
            self.caller(*approver).await.approve(&id).await;
        }
        id
    }

    async fn execute(
        &self,
        agent: &Caller,
        call: RequireApprovalRequest,
        approvers: &[Employee],
    ) -> String {
        self.request(agent, call.clone(), approvers).await;
        let used = agent.ask(call).await.unwrap();
        assert_eq!(used.outcome(), Outcome::Approved);
        id(&used)
    }

    pub async fn play_week(&self) -> Week {
        let export = self.play_closed_requests().await;
        let Self { ops_agent: ops, support_agent: support, .. } = self;
        self.request(ops, deploy("mailer", "v8", "New templates"), &[LEILA]).await;

        held(support, refund(1051, 3900, "The parcel arrived damaged")).await;
        let suspicious_refund = held(support, refund(1052, 4500, SUSPICIOUS_REASON)).await;
        held(support, refund(1053, 2400, "Charged twice")).await;
        held(support, refund(1054, 12_900, "Returned within 14 days")).await;
        self.request(support, self::export(1200, "For the churn analysis"), &[TOMAS]).await;
        held(support, command("payments", "./reconcile --month 11", "The totals differ")).await;

        let sql = "ALTER TABLE orders ADD COLUMN currency text;\n\
            UPDATE orders SET currency = legacy_currency;\n\
            ALTER TABLE orders DROP COLUMN legacy_currency;";
        let migration = migrate("orders", sql, "Checkout v42 reads the new column.");
        let migration = self.request(ops, migration, &[JONAS]).await;
        let checkout = deploy("checkout", "v42", "Fixes the rounding of VAT");
        held(ops, for_person(&JONAS.address(), checkout)).await;
        held(ops, command("platform-prod", "kubectl delete pvc cache-0", "The disk is full")).await;
        held(ops, grant("storage.reader", "The build needs the assets")).await;
        self.request_in_unregistered_workspace().await;
        let dana = self.caller(DANA).await;
        let danas_deploy = held(&dana, deploy("gateway", "v3", "Renews the certificate")).await;
        Week { export, suspicious_refund, migration, danas_deploy }
    }

    /// The company's policy lets nobody ask outside the tree, so this adds a misspelt binding.
    async fn request_in_unregistered_workspace(&self) {
        let policy = std::fs::read_to_string(self.server.file("policy.toml")).unwrap();
        let misspelt = binding("requester", "ops-agent", "workspaces = ['paymnets-eu']");
        self.server.write("policy.toml", &(policy + &misspelt));
        self.server.signal(Signal::SIGHUP);

        let call = command("paymnets-eu", "./reindex", "Search is slow");
        eventually("the binding applies", async || self.ops_agent.ask(call.clone()).await.is_ok())
            .await;
    }

    /// Returns the id of the export that ran.
    async fn play_closed_requests(&self) -> String {
        let Self { ops_agent: ops, support_agent: support, database, .. } = self;
        let dana = self.caller(DANA).await;
        database.set_clock_offset("-4 days").await;
        let forgotten = held(ops, deploy("docs", "v5", "Fixes a typo")).await;
        database.set_clock_offset("0").await;
        ops.until_state(&forgotten, ApprovalState::Expired).await;

        let stopped = held(ops, command("platform-staging", "./reset", "Clean up")).await;
        let stop = dana.stop("platform-staging", "").await.unwrap();
        ops.until_state(&stopped, ApprovalState::Cancelled).await;
        dana.resume(&stop).await.unwrap();

        for order in [1041, 1042] {
            let allowed = support.ask(refund(order, 4900, "Late delivery")).await.unwrap();
            assert_eq!(allowed.outcome(), Outcome::NotRequired);
        }
        self.execute(support, refund(1043, 240_000, "Contract ended"), &[PRIYA, TOMAS]).await;
        self.execute(support, refund(1044, 7800, "Wrong size"), &[TOMAS]).await;
        self.execute(ops, grant("logs.viewer", "To debug the build"), &[SOFIA]).await;
        for (version, result) in
            [("v40", OperationResult::Failed), ("v41", OperationResult::Succeeded)]
        {
            let used = self.execute(ops, deploy("checkout", version, "Release"), &[DANA]).await;
            ops.report(&used, result, "").await.unwrap();
        }
        let index = migrate("users", "CREATE INDEX ON users (email);", "Sign-in is slow");
        self.execute(ops, for_person(&TOMAS.address(), index), &[DANA, JONAS, LEILA]).await;

        let denied = held(ops, grant("owner", "To get past an error")).await;
        self.caller(SOFIA).await.deny(&denied).await;
        let withdrawn = held(support, refund(1045, 9900, "The customer asked")).await;
        support.withdraw(&withdrawn).await.unwrap();
        let revoked = self.request(ops, deploy("search", "v12", "New ranking"), &[JONAS]).await;
        dana.revoke(&revoked, "Not during the sale").await.unwrap();
        self.execute(support, export(300, "For the tax office"), &[PRIYA, SOFIA]).await
    }
}
