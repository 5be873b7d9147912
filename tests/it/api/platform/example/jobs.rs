//! What the example's jobs do, and what they tell their users.

use serde_json::json;

use super::Example;
use crate::{operations::documents::root, poll};

const WRITE: &str = "PUT /workspaces/w1/secrets/KEY";

impl Example {
    async fn approve(&self, login: &str, id: &str) {
        let session = format!("Cookie: session={login}");
        let page = self.call(&session, "GET /approvals?pending=true", json!({})).await;
        let shown = page["approvals"].as_array().unwrap().iter().find(|one| one["id"] == id);
        let verdict = json!({"decision": "approve", "request_hash": shown.unwrap()["requestHash"]});
        let response = self.call(&session, &format!("POST /approvals/{id}"), verdict).await;
        assert!(response.is_null(), "{response}");
    }

    /// Runs Python with the example's modules.
    async fn script(&self, code: &str) -> String {
        let modules = root().join("examples/platform");
        let command = format!("cd '{}'; '{}' <<'END'\n{code}\nEND", modules.display(), self.python);
        self.shell(&command).await.trim().to_owned()
    }
}

#[tokio::test]
#[ignore = "needs Python"]
async fn call_joins_only_an_open_job_and_its_result_is_private() {
    let example = Example::start().await;
    let stored =
        "import database\nfor [value] in database.query('SELECT value FROM secrets'): print(value)";
    for value in ["A", "B", "A"] {
        let id = example.ask("acme.sam", WRITE, json!({"value": value})).await;
        assert_eq!(example.ask("acme.sam", WRITE, json!({"value": value})).await, id);
        example.approve("acme.lena", &id).await;
        while example.script(stored).await != value {
            poll::pause().await;
        }
    }

    // The authority would create a second request here, because the approval is used.
    example.shell("kill -KILL $WORKER_PID").await;
    let mint = async || example.ask("acme.sam", "POST /tokens", json!({"scopes": []})).await;
    let id = mint().await;
    example.approve("acme.olivia", &id).await;
    example.approve("acme.omar", &id).await;
    example.kill_worker_after_consume().await;
    assert_eq!(mint().await, id);

    example.script(&format!("import worker; worker.run('{id}')")).await;
    for other in ["acme.olivia", "globex.sam"] {
        assert_eq!(example.finished_job(other, &id).await["detail"], "there is no such job");
    }
    assert!(example.finished_job("acme.sam", &id).await["result"].is_string());
    let again = example.finished_job("acme.sam", &id).await;
    assert!(again["status"] == "done" && again["result"].is_null(), "{again}");
}
