//! Runs the commands of the example's README.

use std::net::SocketAddr;

use test_support::{
    documents::read,
    poll::eventually,
    port::free_port,
    program::{Dev, Terminal},
    tool::tool,
};
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};

const FILES: [&str; 3] = ["envoy.yaml", "backend.py", "policy.toml"];

pub fn bash(script: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-c", script]).current_dir(env!("CARGO_WORKSPACE_DIR")).kill_on_drop(true);
    command
}

pub async fn until_it_listens(port: u16) {
    eventually(&format!("port {port} is open"), async || {
        TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port))).await.is_ok()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Envoy"]
async fn the_commands_of_the_readme_work() {
    // Download it now, because the commands below run with a timeout.
    tool("envoy");
    let readme = read("examples/envoy/README.md");
    let mut blocks = readme.split("```sh\n").skip(1).map(|rest| rest.split("```").next());
    let mut block = || blocks.next().flatten().unwrap().trim().to_owned();
    let prepare = block();
    let start = block();
    let requests = block();

    // The ports of the example may be taken here.
    let dir = tempfile::tempdir().unwrap();
    let [proxy, backend] = [(); 2].map(|()| free_port());
    let example = dir.path().display().to_string();
    let data = Dev::new_dir();
    // 8081 comes first, because the proxy's port may be 18081.
    let here = |text: &str| {
        text.replace("/tmp/approvals", &data.display().to_string())
            .replace("examples/envoy", &example)
            .replace("8081", &backend.to_string())
            .replace("10000", &proxy.to_string())
    };
    let write = |authority: u16| {
        for file in FILES {
            let text = here(&read(&format!("examples/envoy/{file}")));
            let text = text.replace("50051", &authority.to_string());
            std::fs::write(dir.path().join(file), text).unwrap();
        }
    };
    write(50051);
    let (copy, dev) = prepare.split_once('\n').unwrap();
    assert!(bash(&here(copy)).status().await.unwrap().success());
    assert_eq!(dev, "approval-authority dev --data-dir /tmp/approvals &");
    let dev = Dev::start_in(&data).await;
    write(dev.address.port());

    let (environment, programs) = start.split_once('\n').unwrap();
    let environment = here(environment);
    let programs = programs.lines().map(|line| line.strip_suffix(" &").expect("in the background"));
    let run = |program| bash(&format!("{environment}\nexec {}", here(program))).spawn();
    let _programs: Vec<Child> = programs.map(|program| run(program).unwrap()).collect();
    until_it_listens(backend).await;
    until_it_listens(proxy).await;

    let mut id = "ID".to_owned();
    let mut statuses = Vec::new();
    for line in requests.lines() {
        let command = bash(&format!("{environment}\n{}", here(line).replace("ID", &id)));
        let mut terminal = Terminal::start(command);
        if line.contains("approve") {
            terminal.shows("[y/N] ").await;
            terminal.types("y\n");
        }
        let (code, screen) = terminal.ends().await;
        assert_eq!(code, Some(0), "{line}: {screen}");
        if let Some((_, rest)) = screen.split_once("\"approval_id\":\"") {
            id = rest.split('"').next().unwrap().to_owned();
        }
        let status = screen.split_once("HTTP/1.1 ").and_then(|(_, rest)| rest.get(..3));
        statuses.extend(status.map(str::to_owned));
    }
    assert_eq!(statuses, ["403", "200", "403"]);
}
