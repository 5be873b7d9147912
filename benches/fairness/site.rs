//! A server with two tenants, `noisy` and `quiet`, that share no principal.

use std::{
    fs,
    net::TcpListener,
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
};

use anyhow::Result;
use approval_client::proto::{
    DecideRequest, Decision, ListWorkspacesRequest, RequireApprovalRequest,
    workspace_service_client::WorkspaceServiceClient,
};
use prost_types::Struct;
use tonic::{service::interceptor::InterceptedService, transport::Channel};

use crate::bench::{Bench, Caller, Credential, Deployment, contexts, inbox::Inbox, place::Place};

const POLICY: &str = r#"
[[bindings]]
role = "approver"
principals = ["passkeys:dave"]
namespaces = ["quiet"]
workspaces = ["*"]
actions = ["*"]
"#;

const WORKSPACES: usize = 500;
const PENDING_PLANS: usize = 30;

/// About as many lines as a context can have, if each has one character.
const LARGE_REQUEST_LINES: usize = 20_000;

/// What the noisy tenant repeats.
#[derive(Clone, Copy)]
pub enum Flood {
    Inbox,
    LargeRequest,
    StopCheck,
    ListWorkspaces,
    RequirePlan,
    Metrics,
}

/// What the quiet tenant waits for.
#[derive(Clone, Copy)]
pub enum Probe {
    Inbox,
    Request,
    StopPage,
    Decide,
    Require,
}

pub struct Site {
    pub bench: Bench,
    noisy_person: Inbox,
    large_page: String,
    noisy_backend: Caller,
    noisy_viewer: WorkspaceServiceClient<InterceptedService<Channel, Credential>>,
    quiet_person: Inbox,
    quiet_backend: Caller,
    quiet_approver: Caller,
    scraper: reqwest::Client,
    metrics_url: String,
    plan: String,
    next_number: AtomicUsize,
}

/// A Terraform plan of about 60 KB.
fn plan() -> String {
    contexts::terraform_plan(0)["plan"].as_str().unwrap().to_owned()
}

/// A different operation for each number.
fn request(namespace: &str, workspace: &str, number: usize, plan: &str) -> RequireApprovalRequest {
    let fields = [("plan".to_owned(), format!("{plan}{number}").into())];
    RequireApprovalRequest {
        namespace: namespace.to_owned(),
        workspace_id: workspace.to_owned(),
        action: "delete_workspace".to_owned(),
        context: Some(Struct { fields: fields.into_iter().collect() }.into()),
        ..Default::default()
    }
}

impl Site {
    pub async fn start(program: &Path) -> Self {
        let mut deployment = Deployment::default();
        deployment.policy += POLICY;
        let noisy_person = Inbox::add_to(&mut deployment);
        let quiet_person = noisy_person.for_person("dave");

        let mut bench = Bench::deploy(program, &deployment).await;
        let metrics_url = restart_with_known_admin_port(&mut bench).await;
        noisy_person.sign_in(&bench).await;
        quiet_person.sign_in(&bench).await;
        Place::begin(&bench, &["noisy".to_owned(), "quiet".to_owned()], WORKSPACES).await;

        let viewer = bench.channel_of(&bench.servers[0], "viewer").await;
        let mut site = Self {
            noisy_person,
            large_page: String::new(),
            noisy_backend: bench.caller("flood").await,
            noisy_viewer: WorkspaceServiceClient::new(viewer),
            quiet_person,
            quiet_backend: bench.caller("backend").await,
            quiet_approver: bench.caller("alice").await,
            scraper: reqwest::Client::builder().no_proxy().build().unwrap(),
            metrics_url,
            plan: plan(),
            next_number: AtomicUsize::new(0),
            bench,
        };

        let lines = "x\n".repeat(LARGE_REQUEST_LINES);
        let id = site.ask(&site.noisy_backend, "noisy", &lines).await.unwrap();
        site.large_page = format!("/approvals/{id}?namespace=noisy");
        for _ in 0..PENDING_PLANS {
            site.flood(Flood::RequirePlan).await.unwrap();
        }
        site
    }

    /// Makes one call of a flood.
    pub async fn flood(&self, flood: Flood) -> Result<()> {
        let person = &self.noisy_person;
        match flood {
            Flood::Inbox => load(person.request("/?namespace=noisy")).await,
            Flood::LargeRequest => load(person.request(&self.large_page)).await,
            Flood::StopCheck => {
                load(person.request("/stop/check?namespace=noisy&reason=test")).await
            }
            Flood::ListWorkspaces => {
                let request = ListWorkspacesRequest {
                    namespace: "noisy".to_owned(),
                    page_size: WORKSPACES as i32,
                    ..Default::default()
                };
                self.noisy_viewer.clone().list_workspaces(request).await?;
                Ok(())
            }
            Flood::RequirePlan => {
                self.ask(&self.noisy_backend, "noisy", &self.plan).await.map(drop)
            }
            Flood::Metrics => load(self.scraper.get(&self.metrics_url)).await,
        }
    }

    /// `id` is from [`Self::quiet_request`].
    pub async fn probe(&self, probe: Probe, id: &str) -> Result<()> {
        let person = &self.quiet_person;
        match probe {
            Probe::Inbox => load(person.request("/?namespace=quiet")).await,
            Probe::Request => {
                load(person.request(&format!("/approvals/{id}?namespace=quiet"))).await
            }
            Probe::StopPage => load(person.request("/stop?namespace=quiet")).await,
            Probe::Decide => {
                let request = DecideRequest {
                    namespace: "quiet".to_owned(),
                    approval_id: id.to_owned(),
                    decision: Decision::Approve.into(),
                    ..Default::default()
                };
                self.quiet_approver.0.clone().decide(request).await?;
                Ok(())
            }
            Probe::Require => self.quiet_request().await.map(drop),
        }
    }

    /// Creates a small request of the quiet tenant, and returns its id.
    pub async fn quiet_request(&self) -> Result<String> {
        self.ask(&self.quiet_backend, "quiet", "").await
    }

    async fn ask(&self, backend: &Caller, namespace: &str, plan: &str) -> Result<String> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let request = request(namespace, &format!("w{}", number % WORKSPACES), number, plan);
        let response = backend.0.clone().require_approval(request).await?;
        Ok(response.into_inner().approval.unwrap().id)
    }
}

async fn load(request: reqwest::RequestBuilder) -> Result<()> {
    let response = request.send().await?;
    assert_ne!(response.url().path(), "/login", "the person is not signed in");
    response.error_for_status()?.bytes().await?;
    Ok(())
}

/// Returns the URL of the metrics.
async fn restart_with_known_admin_port(bench: &mut Bench) -> String {
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut config: toml::Table =
        toml::from_str(&fs::read_to_string(&bench.config).unwrap()).unwrap();
    config["admin"]["listen"] = address.to_string().into();
    fs::write(&bench.config, config.to_string()).unwrap();

    bench.restart_server().await;
    format!("http://{address}/metrics")
}
