//! The company's people, its server and its tree.

use std::{net::SocketAddr, sync::Arc};

use approval_api::digest::sha256_hex;
use approval_engine::auth::tokens;
use serde_json::{Value, json};
use test_support::{
    browser::Browser,
    database::Database,
    documents::read,
    edit::Edit,
    harness::Caller,
    port::unused_host,
    program::Person,
    provider::{Provider, SECRET},
    server::{Process, ServerBuilder},
};

#[derive(Clone, Copy)]
pub struct Employee {
    pub name: &'static str,
    pub groups: &'static [&'static str],
}

pub const PRIYA: Employee = Employee { name: "priya.raman", groups: &["payments"] };
pub const TOMAS: Employee = Employee { name: "tomas.lindqvist", groups: &["payments"] };
pub const DANA: Employee = Employee { name: "dana.okafor", groups: &["platform", "dba"] };
pub const JONAS: Employee = Employee { name: "jonas.weber", groups: &["platform", "dba"] };
pub const LEILA: Employee = Employee { name: "leila.haddad", groups: &["platform", "leads"] };
pub const SOFIA: Employee = Employee { name: "sofia.marchetti", groups: &["security"] };
pub const MANAGER: Employee = Employee { name: "margaret.oconnell", groups: &["managers"] };
pub const AUDITOR: Employee = Employee { name: "arjun.mehta", groups: &["auditors"] };

impl Employee {
    /// Opaque, and with 43 characters, as Microsoft Entra ID issues them.
    pub fn subject(self) -> String {
        sha256_hex(self.name)[..43].to_owned()
    }

    pub fn address(self) -> String {
        format!("{}@acme.example", self.name)
    }

    fn claims(self) -> Value {
        json!({ "sub": self.subject(), "email": self.address(), "groups": self.groups })
    }
}

pub fn policy() -> String {
    read("examples/company/policy.toml")
}

pub struct Company {
    pub database: Database,
    pub server: Process,
    pub ops_agent: Caller,
    pub support_agent: Caller,
    provider: Arc<Provider>,
    inbox: SocketAddr,
}

impl Company {
    /// The company with its tree, but without any requests.
    pub async fn new() -> Self {
        Self::with(&policy(), "").await
    }

    /// `config` has further tables for the server's configuration.
    pub async fn with(policy: &str, config: &str) -> Self {
        let database = Database::new().await;
        let provider = Provider::start().await;
        let inbox = unused_host();
        let sign_on = provider.config(inbox).add_key("auth.jwt.corp.alias_claim", "email");
        let tokens = ["ops-agent", "support-agent", "directory-sync"].map(|subject| {
            tokens::entry(subject, &format!("{subject}-token-for-tests"), &[""; 0]).unwrap()
        });
        let server = ServerBuilder::new(&database.url)
            .policy(policy)
            .tokens(&tokens.join("\n"))
            .config(&(sign_on + config))
            .spawn()
            .await;
        server.write("client-secret", SECRET);
        let ops_agent = server.caller("ops-agent").await;
        let support_agent = server.caller("support-agent").await;
        let company = Self { database, server, ops_agent, support_agent, provider, inbox };
        company.register_workspaces("default").await;
        company
    }

    /// Runs the commands of the example's README.
    pub async fn register_workspaces(&self, namespace: &str) {
        let admin = Person::of("directory-sync", self.server.address);
        let readme = read("examples/company/README.md");
        for command in readme.lines().filter_map(|line| line.strip_prefix("approvalctl ")) {
            let words: Vec<&str> = command.split(' ').chain(["--namespace", namespace]).collect();
            let ran = admin.runs(&words).await;
            assert_eq!(ran.code, Some(0), "{ran:?}");
        }
    }

    pub async fn caller(&self, employee: Employee) -> Caller {
        Caller::with_token(self.server.address, &self.provider.api_token(employee.claims())).await
    }

    pub fn terminal(&self, employee: Employee) -> Person {
        let person = Person::of("", self.server.address);
        person.token.replace(&self.provider.api_token(employee.claims()));
        person
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.inbox)
    }

    /// A browser in which the employee has signed in and opened a page.
    pub async fn browser(&self, employee: Employee, screen: (u32, u32), path: &str) -> Browser {
        let mut browser = Browser::with(screen, json!({ "deviceScaleFactor": 2 })).await;
        *self.provider.forged.lock() = employee.claims();
        browser.open(&self.url(path)).await;
        browser.press("link", "Log in as").await;
        browser.see("Account").await;
        browser.run("await page.waitForLoadState()").await;
        browser
    }
}
