//! The inbox of a server in this process, over plain HTTP and without a browser.

use std::net::SocketAddr;

use approval_store::sessions::Session;
use jiff::Timestamp;
use reqwest::{Client, Response, StatusCode, redirect::Policy};
use sha2::{Digest, Sha256};

use crate::{fixture::Fixture, harness::SUBJECTS, service::principal};

pub const HOST: &str = "approvals.example.com";

/// The inbox, to which every subject is signed in as an approver.
pub struct Site {
    pub address: SocketAddr,
    pub client: Client,
}

impl Site {
    pub async fn of(fixture: &Fixture) -> Self {
        let logins = fixture.database.store().logins();
        for (subject, _) in SUBJECTS {
            let session = Session {
                principal: principal(subject),
                groups: vec![principal("approvers")],
                alias: None,
                claimed_names: Default::default(),
                may_approve: true,
                login_time: None,
                login_for: None,
                passkey: None,
                expire_time: Timestamp::MAX,
            };
            logins.begin_session(&Sha256::digest(subject).into(), &session).await.unwrap();
        }

        let client = Client::builder().redirect(Policy::none()).no_proxy().build().unwrap();
        Self { address: fixture.server.inbox_address.unwrap(), client }
    }

    /// Gets a page, or posts a form of a page that the subject has opened.
    pub async fn send(&self, subject: &str, path: &str, form: Option<&str>) -> Response {
        let url = format!("http://{}{path}", self.address);
        let request = match form {
            Some(form) => {
                self.client.post(url).body(format!("{form}&signed_in_as={}", principal(subject)))
            }
            None => self.client.get(url),
        };
        let cookie = format!("__Host-session={subject}");
        request.header("host", HOST).header("cookie", cookie).send().await.unwrap()
    }

    pub async fn status(&self, subject: &str, path: &str, form: Option<&str>) -> StatusCode {
        self.send(subject, path, form).await.status()
    }
}
