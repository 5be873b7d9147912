//! The effects of the example's jobs, and the results that their users read.

use approval_api::names::Namespace;
use approval_engine::executor::Executor;
use serde_json::json;
use test_support::{
    database::store,
    poll::{eventually, until_some},
};
use uuid::Uuid;

use super::Example;

const WRITE: &str = "PUT /workspaces/w1/secrets/KEY";
const WRITE_ANOTHER: &str = "PUT /workspaces/w1/secrets/ANOTHER_KEY";

#[tokio::test]
#[ignore = "needs Python"]
async fn call_joins_only_an_open_job_and_its_result_is_private() {
    let example = Example::start().await;
    let stored =
        "import database\nfor [value] in database.query('SELECT value FROM secrets'): print(value)";
    for value in ["A", "B", "A"] {
        let id = example.ask("acme.sam", WRITE, json!({"value": value})).await;
        assert_eq!(example.ask("acme.sam", WRITE, json!({"value": value})).await, id);
        for login in ["acme.sam", "acme.olivia"] {
            let conflict = example.agent(login, WRITE, json!({"value": "C"})).await;
            assert!(conflict["detail"].to_string().contains("another write"), "{conflict}");
        }
        example.approve("acme.lena", &id).await;
        eventually("the value is stored", async || example.script(stored).await == value).await;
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

#[tokio::test]
#[ignore = "needs Python"]
async fn job_outlasts_a_bad_credential_until_its_deadline() {
    let example = Example::start().await;
    example.shell("kill -KILL $WORKER_PID").await;
    let kept = example.ask("acme.sam", WRITE, json!({"value": "A"})).await;
    let overdue = example.ask("acme.sam", WRITE_ANOTHER, json!({"value": "B"})).await;
    example.approve("acme.lena", &kept).await;

    // Neither token has the requester role. Only the first one can read the approval.
    let attempts = format!(
        "import accounts, authority, worker
lena = accounts.user_with_login('acme.lena').id
own_team = authority.token_for(lena)
authority.groups_of = lambda _: ['approver/acme/another-team']
for token in own_team, authority.token_for(lena), 'wrong':
    worker.backend = authority.backend.with_token(token)
    try:
        worker.run('{kept}')
    except worker.ApprovalError as error:
        print(error.reason)
worker.RETRY_PERIOD_SECONDS = 0
worker.run('{overdue}')"
    );
    assert_eq!(
        example.script(&attempts).await,
        "ROLE_MISSING\nAPPROVAL_NOT_FOUND\nUNAUTHENTICATED"
    );

    let _worker = example.worker("examples/platform/worker.py");
    assert_eq!(example.finished_job("acme.sam", &kept).await["status"], "done");
    assert_eq!(example.finished_job("acme.sam", &overdue).await["status"], "failed");
}

#[tokio::test]
#[ignore = "needs Python"]
async fn user_reads_whether_a_request_was_revoked_or_has_expired() {
    let example = Example::start().await;
    example.shell("kill -KILL $WORKER_PID").await;
    let revoked = example.ask("acme.sam", WRITE, json!({"value": "A"})).await;
    let expired = example.ask("acme.sam", WRITE_ANOTHER, json!({"value": "B"})).await;
    example.approve("acme.lena", &revoked).await;
    let revoke = format!(
        "import accounts, authority
lena = authority.backend.with_token(authority.token_for(accounts.user_with_login('acme.lena').id))
lena.revoke_approval('{revoked}', reason='a mistake', namespace='acme')"
    );
    example.script(&revoke).await;
    example.advance_clock(25 * 60).await;

    let _worker = example.worker("examples/platform/worker.py");
    for (id, reason) in [(revoked, "the request is revoked"), (expired, "the request is expired")] {
        let job = example.finished_job("acme.sam", &id).await;
        assert!(job["status"] == "failed" && job["error"] == reason, "{job}");
    }
}

#[tokio::test]
#[ignore = "needs Python"]
async fn verdict_of_a_removed_owner_does_not_count() {
    let example = Example::start().await;
    example.shell("kill -KILL $WORKER_PID").await;
    let id = example.ask("acme.sam", "DELETE /workspaces/w1", json!({})).await;
    example.approve("acme.omar", &id).await;
    let omar =
        example.script("import accounts; print(accounts.user_with_login('acme.omar').id)").await;
    example.person("acme.olivia", &format!("DELETE /members/{omar}"), json!({})).await;
    example.approve("acme.olivia", &id).await;

    let _worker = example.worker("examples/platform/worker.py");
    let job = example.finished_job("acme.sam", &id).await;
    assert!(job["status"] == "failed" && job["error"] == "an approver has left", "{job}");
}

#[tokio::test]
#[ignore = "needs Python"]
async fn job_asks_again_after_a_restore_only_if_it_has_never_tried() {
    let example = Example::start().await;
    example.shell("kill -KILL $WORKER_PID").await;
    let write = async |name: &str| {
        let route = format!("PUT /workspaces/w1/secrets/{name}");
        example.ask("acme.sam", &route, json!({"value": "A"})).await
    };
    let cancelled = write("CANCELLED").await;
    let lost = write("LOST").await;
    let tried = write("TRIED").await;
    let tried_and_lost = write("TRIED_AND_LOST").await;

    // The worker dies when it calls `require`, so only its own database knows that it has tried.
    example.approve("acme.lena", &tried).await;
    example.approve("acme.lena", &tried_and_lost).await;
    let crash = format!(
        "import contextlib, sys, worker
worker.backend.require = lambda *_, **__: sys.exit()
for job in '{tried}', '{tried_and_lost}':
    with contextlib.suppress(SystemExit):
        worker.run(job)
for job in '{lost}', '{tried_and_lost}':
    worker.query('UPDATE jobs SET approval_id = ? WHERE id = ?', '{}', job)",
        Uuid::now_v7()
    );
    example.script(&crash).await;
    let socket = example.shell("echo -n $PLATFORM_DATA/postgres/socket").await;
    let owner = Executor::new(store(&format!("host={socket} user=authority dbname=approvals")));
    owner.begin_histories(&[Namespace::parse("acme").unwrap()]).await.unwrap();

    let _worker = example.worker("examples/platform/worker.py");
    for job in [tried, tried_and_lost] {
        assert_eq!(example.finished_job("acme.sam", &job).await["status"], "unknown");
    }
    for (job, name) in [(cancelled, "CANCELLED"), (lost, "LOST")] {
        let new_request = until_some("the job has asked again", async || {
            let page = example.person("acme.lena", "GET /approvals?pending=true", json!({})).await;
            let mut pending = page["approvals"].as_array()?.iter();
            Some(pending.find(|one| one["context"]["name"] == name)?["id"].as_str()?.to_owned())
        })
        .await;
        example.approve("acme.lena", &new_request).await;
        assert_eq!(example.finished_job("acme.sam", &job).await["result"], "written");
    }
}
