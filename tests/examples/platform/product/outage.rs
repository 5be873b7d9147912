//! The product around the authority, while the authority does not answer.

use serde_json::json;
use test_support::{
    browser::Browser,
    documents::{read, root},
    poll::eventually,
};

use super::{Example, Script, remove_member, see_history};

async fn see_connection(browser: &mut Browser, state: &str) {
    browser
        .run(&format!("await page.locator('#connection', {{ hasText: '{state}' }}).waitFor()"))
        .await;
}

#[tokio::test]
#[ignore = "needs Python and a browser"]
async fn people_keep_working_and_everything_catches_up() {
    let example = Example::start().await;
    example.queue_writes(58).await;
    let mut olivia = example.sign_in("acme.olivia").await;
    see_connection(&mut olivia, "Live").await;

    // Both an open page and a new one say so.
    example.shell("kill -STOP $AUTHORITY_PID").await;
    let mut omar = example.sign_in("acme.omar").await;
    for page in [&mut olivia, &mut omar] {
        see_connection(page, "Offline").await;
        page.see("the approval authority is unavailable").await;
    }

    // The worker is waiting for the authority meanwhile.
    let deleted = example.person("acme.sam", "DELETE /workspaces/w1", json!({})).await;
    assert_eq!(deleted["status"], "done", "{deleted}");
    remove_member(&mut omar, "oscar").await;
    omar.run("await page.getByText('oscar owner').waitFor({ state: 'detached' })").await;
    let signed_up = json!({"tenant": "initech", "name": "fiona"});
    assert_eq!(example.person("", "POST /tenants", signed_up).await["name"], "fiona");
    let joined = example.person("initech.fiona", "POST /members", json!({"name": "hana"})).await;
    assert_eq!(joined["name"], "hana");

    // The worker updates the tree without any further call, and the pages recover.
    example.shell("kill -CONT $AUTHORITY_PID").await;
    eventually("the tree has caught up", async || {
        let acme = example.shell("approvalctl workspace list --namespace acme").await;
        let initech = example.shell("approvalctl workspace list --namespace initech").await;
        !acme.contains("Payments") && initech.contains("Analytics")
    })
    .await;
    for page in [&mut olivia, &mut omar] {
        see_connection(page, "Live").await;
        assert!(!page.text().await.contains("unavailable"));
    }

    // The authority would refuse to delete this workspace if it still had its child.
    let parent = example.ask("acme.sam", "DELETE /workspaces/team", json!({})).await;
    example.approve("acme.olivia", &parent).await;
    example.approve("acme.omar", &parent).await;
    see_history(&mut olivia, "Delete workspace team", "succeeded").await;

    olivia.run("await context.setOffline(true)").await;
    olivia.see("the server does not answer").await;
    olivia.run("await context.setOffline(false)").await;
    see_connection(&mut olivia, "Live").await;
}

#[tokio::test]
#[ignore = "needs Python"]
async fn people_do_not_wait_for_jobs_and_jobs_respect_their_changes() {
    let example = Example::start().await;
    example.shell("kill -KILL $WORKER_PID").await;

    // She has approved her own agent's request, and then a second member joins.
    example.person("", "POST /tenants", json!({"tenant": "initech", "name": "fiona"})).await;
    let own = example.ask("initech.fiona", "DELETE /workspaces/w1", json!({})).await;
    example.approve("initech.fiona", &own).await;
    example.person("initech.fiona", "POST /members", json!({"name": "hana"})).await;
    example.script(&format!("import worker; worker.run('{own}')")).await;
    let job = example.finished_job("initech.fiona", &own).await;
    assert_eq!(job["error"], "the request is cancelled", "{job}");

    // This write would time out if the worker held the database's lock during its call.
    let late = example.ask("acme.sam", "POST /workspaces/w1/deprovision", json!({})).await;
    example.approve("acme.lena", &late).await;
    let removal = format!(
        "import worker
require = worker.backend.require
def require_during_removal(*arguments, **options):
    worker.query('DELETE FROM users WHERE name = ?', 'lena')
    return require(*arguments, **options)
worker.backend.require = require_during_removal
worker.process('{late}')
print(worker.proto.OperationResult.Name(worker.backend.get_approval('{late}', namespace='acme').result))"
    );
    assert_eq!(example.script(&removal).await, "OPERATION_RESULT_FAILED");
    assert_eq!(example.finished_job("acme.sam", &late).await["error"], "an approver has left");

    // A person gets a thread, although more agents are waiting than the server has threads.
    let crowd = "import accounts, asyncio, jobs, threading
recovery = threading.Event()
jobs.ask = lambda *_: recovery.wait()
def submit(is_agent):
    actor = accounts.Actor(accounts.user_with_login('acme.sam'), is_agent)
    return asyncio.create_task(jobs.submit(actor, 'w2', 'delete_workspace', {}))
async def main():
    agents = [submit(is_agent=True) for _ in range(50)]
    try:
        print((await asyncio.wait_for(submit(is_agent=False), 60)).status_code)
    finally:
        recovery.set()
        await asyncio.gather(*agents)
asyncio.run(main())";
    assert_eq!(example.script(crowd).await, "200");
}

#[tokio::test]
#[ignore = "needs Python"]
async fn web_server_starts_on_its_data_without_the_authority() {
    let example = Example::start().await;
    example.person("acme.sam", "DELETE /workspaces/w1", json!({})).await;
    example.shell("kill -STOP $AUTHORITY_PID").await;

    let (_server, address) = example.another_web_server().await;
    let tenant =
        example.shell(&format!("curl -sf -b session=acme.sam http://{address}/tenant")).await;
    assert!(tenant.contains("Analytics") && !tenant.contains("Payments"), "{tenant}");
}

#[tokio::test]
#[ignore = "needs Python"]
async fn each_process_restarts_as_the_readme_says() {
    let example = Example::start().await;
    let id = example.ask("acme.sam", "POST /workspaces/w1/deprovision", json!({})).await;
    let readme = read("examples/platform/README.md");
    let rows = readme.lines().filter(|line| line.contains("| `kill $"));
    let directory = root().join("examples/platform");

    let mut restarted = Vec::new();
    for cells in rows.map(|row| row.split('`').collect::<Vec<_>>()) {
        let stop = cells[1];
        let start = cells[3];
        example.shell(stop).await;
        let probe = stop.replace("kill", "kill -0");
        eventually("the process has ended", async || {
            !example.output(&probe).await.status.success()
        })
        .await;
        let mut command = example.command(&format!("cd '{}'; exec {start}", directory.display()));
        restarted.push(Script(command.spawn().unwrap()));
    }
    assert_eq!(restarted.len(), 3);

    let list = "curl -sf -b session=acme.lena 'http://127.0.0.1:8000/approvals?pending=true'";
    eventually("the product answers", async || example.output(list).await.status.success()).await;
    example.approve("acme.lena", &id).await;
    assert_eq!(example.finished_job("acme.sam", &id).await["status"], "done");
}
