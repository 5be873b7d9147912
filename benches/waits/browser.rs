//! How long Chromium takes to show a request, including the server's time.

use std::{path::Path, process::Stdio};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{ChildStdin, ChildStdout, Command},
};

use crate::bench::{
    Bench, Deployment, contexts,
    inbox::Inbox,
    table::{Sample, Scenario},
    tool,
};

const POLICY: &str = r#"
[actions.apply]
[actions.run]
fields = { command = "shell" }
"#;

const REVIEWED_REQUESTS: usize = 20;

pub struct Browser {
    /// The driver closes Chromium when this is dropped.
    urls: ChildStdin,
    times: Lines<BufReader<ChildStdout>>,
    small_page: String,
    /// The description and the URL of each.
    large_pages: Vec<(&'static str, String)>,
    _bench: Bench,
}

impl Scenario for Browser {
    async fn start(program: &Path) -> Self {
        let mut deployment = Deployment::default();
        deployment.policy += POLICY;
        let inbox = Inbox::add_to(&mut deployment);
        let bench = Bench::deploy(program, &deployment).await;
        inbox.sign_in(&bench).await;

        let small = [json!({ "table": "orders" })];
        let small_page = inbox.url(&ask(&bench, "small", "apply", &small).await);

        let review = (0..REVIEWED_REQUESTS).map(|number| json!({ "script": script(number, 240) }));
        let cases = [
            ("a Terraform plan of 1,800 lines", "apply", vec![contexts::terraform_plan(0)]),
            ("a script of 960 lines", "apply", vec![json!({ "script": script(0, 960) })]),
            ("a shell command of 480 lines", "run", vec![json!({ "command": script(0, 480) })]),
            ("250 manifests", "apply", vec![contexts::manifests(0)]),
            ("a review of 20 scripts of 240 lines", "apply", review.collect()),
        ];
        let mut large_pages = Vec::new();
        for (number, (name, action, contexts)) in cases.into_iter().enumerate() {
            let path = ask(&bench, &format!("large-{number}"), action, &contexts).await;
            large_pages.push((name, inbox.url(&path)));
        }

        let mut node = Command::new("node");
        node.arg(Path::new(env!("CARGO_WORKSPACE_DIR")).join("benches/waits/first_frame.mjs"));
        node.args([tool("node-tests").await, tool("chromium").await, inbox.cookie()]);
        let driver = node.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Self {
            urls: driver.stdin.unwrap(),
            times: BufReader::new(driver.stdout.unwrap()).lines(),
            small_page,
            large_pages,
            _bench: bench,
        }
    }

    async fn measure(&mut self) -> Vec<Sample> {
        let reference_ms = self.first_frame_ms(&self.small_page.clone()).await;

        let mut samples = Vec::new();
        for (name, url) in self.large_pages.clone() {
            let work = format!("the first frame of {name} / of a small request");
            samples.push(Sample { work, ms: self.first_frame_ms(&url).await, reference_ms });
        }
        samples
    }
}

impl Browser {
    async fn first_frame_ms(&mut self, url: &str) -> f64 {
        self.urls.write_all(format!("{url}\n").as_bytes()).await.unwrap();
        let line = self.times.next_line().await.unwrap().expect("the browser's driver has failed");
        line.parse().unwrap()
    }
}

/// Makes a request for each context, and returns the path of the page that shows them all.
async fn ask(bench: &Bench, namespace: &str, action: &str, contexts: &[Value]) -> String {
    let backend = bench.caller("backend").await;
    let mut ids = Vec::new();
    for context in contexts {
        ids.push(backend.require_pending(namespace, action, context).await);
    }

    match ids.as_slice() {
        [id] => format!("/approvals/{id}?namespace={namespace}"),
        _ => format!("/review?namespace={namespace}&approval={}", ids.join("&approval=")),
    }
}

fn script(release: usize, lines: usize) -> String {
    let steps = (0..lines).map(|host| format!("rsync -a build/{release}/ web-{host}:/srv/app/"));
    steps.collect::<Vec<_>>().join("\n")
}
