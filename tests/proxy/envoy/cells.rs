//! Two cells behind one Envoy, as in `examples/cells`.

use std::{net::SocketAddr, process::Stdio, time::Duration};

use approval_client::{
    Gate,
    proto::{ListApprovalsRequest, NAMESPACE_KEY, WatchApprovalsRequest, WatchStart},
    subscribe::Message,
};
use test_support::{
    documents::read,
    harness::{Caller, assert_error},
    port::free_port,
    program::Dev,
    tool::tool,
    watch::after,
};
use tonic::{Code, Request};

use super::walkthrough::{bash, until_it_listens};

/// The commands of the README, with the output that it shows.
#[tokio::test]
#[ignore = "needs Envoy"]
async fn envoy_routes_each_namespace_to_its_cell() {
    // Download it now, because the commands below run with a timeout.
    tool("envoy");
    let readme = read("examples/cells/README.md");
    let (_, start) = readme.split_once("```sh\n").unwrap();
    let (start, rest) = start.split_once("```").unwrap();
    let consoles: String =
        rest.split("```console\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();

    let dir = Dev::new_dir();
    let ports = ["10000", "50061", "50062"].map(|port| (port, free_port()));
    let here = |text: &str| {
        let text = text.replace("/tmp/cell", &dir.join("cell").display().to_string());
        let text =
            text.replace("examples/cells/envoy.yaml", &format!("{}/envoy.yaml", dir.display()));
        ports.iter().fold(text, |text, (port, free)| text.replace(port, &free.to_string()))
    };
    std::fs::write(dir.join("envoy.yaml"), here(&read("examples/cells/envoy.yaml"))).unwrap();
    let program = test_support::program::directory();
    let path = format!("{}:{}", program.display(), std::env::var("PATH").unwrap());

    // Everything ends when the standard input of this shell is closed, however the test ends.
    let running =
        format!("{}\nread -r _\nkill %1 %2 %3\nwait\nrm -r {}", here(start), dir.display());
    let mut running = bash(&running);
    running.kill_on_drop(false).env("PATH", &path).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut running = running.stderr(Stdio::null()).spawn().unwrap();
    for (_, port) in ports {
        until_it_listens(port).await;
    }
    for cell in ["cell-1/env", "cell-2/env"] {
        while !dir.join(cell).exists() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    let commands: Vec<&str> = consoles.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    let output = bash(&format!("exec 2>&1\n{}", here(&commands.join("\n")))).output().await;
    let output = String::from_utf8(output.unwrap().stdout).unwrap();
    let expected = consoles.lines().filter(|line| !line.starts_with("$ "));
    assert_eq!(without_ids(&output), without_ids(&expected.collect::<Vec<_>>().join("\n")));

    // `show` also asks for the policy, and that request has no namespace.
    let show = ". /tmp/cell-1/env; approvalctl show --server 127.0.0.1:10000 --namespace acme w1";
    let shown = bash(&here(show)).output().await.unwrap();
    assert!(shown.status.success(), "{shown:?}");

    // A stream arrives at the cell too.
    let token = dir.join("cell-2/alice.token");
    let envoy = format!("http://127.0.0.1:{}", ports[0].1);
    let gate = Gate::connect(&envoy, &token).await.unwrap();
    let namespace = "globex".to_owned();
    let pending = WatchStart::Pending.into();
    let mut events = gate.subscribe(WatchApprovalsRequest {
        namespace: namespace.clone(),
        start: pending,
        ..Default::default()
    });
    let (first, _) = events.next().await.unwrap();
    let Message::PendingApproval(approval) = first else { panic!("{first:?}") };
    assert_eq!(approval.workspace_id, "w2");

    let (_, cursor) = events.next().await.unwrap();

    // The namespace moves to the other cell. Its subscribers have to start again.
    let token = std::fs::read_to_string(dir.join("cell-1/alice.token")).unwrap();
    let cell = SocketAddr::from(([127, 0, 0, 1], ports[1].1));
    let moved = Caller::with_token(cell, token.trim()).await;
    let resumed = WatchApprovalsRequest { namespace: namespace.clone(), ..after(&cursor) };
    let refused = moved.watch(resumed).await;
    assert_error(refused, Code::FailedPrecondition, "HISTORY_CHANGED");

    // A call with two different namespaces is refused by the cell that receives it.
    let address = envoy.trim_start_matches("http://").parse().unwrap();
    let mut caller = Caller::with_token(address, token.trim()).await;
    let mut list = Request::new(ListApprovalsRequest { namespace, ..Default::default() });
    list.metadata_mut().insert(NAMESPACE_KEY, "acme".parse().unwrap());
    let refused = caller.approvals.list_approvals(list).await;
    assert_error(refused, Code::InvalidArgument, "FIELD_INVALID");

    drop(running.stdin.take());
    running.wait().await.unwrap();
}

/// The lines without the ids of approvals.
fn without_ids(output: &str) -> Vec<String> {
    let is_id = |word: &&str| word.parse::<uuid::Uuid>().is_ok();
    let lines = output.lines().map(|line| line.split(' ').filter(|word| !is_id(word)));
    lines.map(|words| words.collect::<Vec<_>>().join(" ")).collect()
}
