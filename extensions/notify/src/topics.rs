//! A `topics_file` gives each person their own ntfy topic.
//!
//! Each topic is an endpoint of its own, with its own cursor, retries and interval. So one person's
//! undecided request never delays another person's notification.

use std::future::pending;

use anyhow::{Context, Result, ensure};
use approval_api::{digest::sha256_hex, names::OnBehalfOf};
use approval_command::files;
use approval_policy::parse::document;
use approval_service::extension::auth::CurrentPolicy;
use serde::Deserialize;

use super::{
    channels::Channel,
    delivery::ReceiverUrl,
    endpoint::{Endpoint, Receiver, read},
    recipient::Recipient,
};
use crate::config::NotifyConfig;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicsFile {
    #[serde(default)]
    topics: Vec<TopicEntry>,
}

/// A person's topic. It has no `Debug`, because whoever knows a topic can read its messages.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicEntry {
    person: OnBehalfOf,
    topic: String,
}

/// The endpoints of one `[[notify]]` table: one for each personal topic, or else a single one.
#[derive(Debug)]
pub struct EndpointGroup {
    pub(super) config: NotifyConfig,
    pub endpoints: Vec<Endpoint>,
}

impl EndpointGroup {
    /// Reads the files that the table names. The errors contain no URL and no topic.
    pub fn read(config: &NotifyConfig) -> Result<Self> {
        let endpoints = match &config.topics_file {
            None => vec![Endpoint::new(config)?],
            Some(file) => {
                let TopicsFile { topics } = files::read(file, document::read::<TopicsFile>)?;
                personal_endpoints(config, &topics)
                    .with_context(|| format!("notify: {}", config.name))?
            }
        };
        Ok(Self { config: config.clone(), endpoints })
    }

    /// Checks the files that a reload reads again.
    pub fn check_topics(configs: &[NotifyConfig]) -> Result<()> {
        let mut personal = configs.iter().filter(|config| config.topics_file.is_some());
        personal.try_for_each(|config| Self::read(config).map(drop))
    }

    /// The names of the endpoints. A personal one's depends on the person and the topic.
    pub fn names(&self) -> Vec<String> {
        self.endpoints.iter().map(|endpoint| endpoint.name.clone()).collect()
    }

    /// Everybody who has a topic.
    pub(super) fn team(&self) -> Vec<OnBehalfOf> {
        let recipients = self.endpoints.iter().filter_map(|endpoint| endpoint.recipient.as_ref());
        recipients.map(|recipient| recipient.person.clone()).collect()
    }

    /// Waits for a reload after which the endpoints have other names than `running`.
    pub(super) async fn changed(&self, running: &[String], reloads: &mut CurrentPolicy) -> Self {
        while self.config.topics_file.is_some() && reloads.reloaded().await {
            match Self::read(&self.config) {
                Ok(new) if new.names() != running => return new,
                Ok(_) => {}
                Err(error) => tracing::error!("kept the old topics: {error:#}"),
            }
        }
        pending().await
    }
}

fn personal_endpoints(config: &NotifyConfig, topics: &[TopicEntry]) -> Result<Vec<Endpoint>> {
    let server = read(config.required_url_file()?, "url_file")?;
    let mut endpoints = Vec::new();
    for TopicEntry { person, topic } in topics {
        // A person who is removed would still read a shared topic.
        let uses = topics.iter().filter(|other| other.topic == *topic).count();
        ensure!(uses == 1, "the topic of {person} is also in another entry");

        // With a new topic, a person who returns gets a new cursor instead of all old stops.
        // A new URL or access token keeps the cursor, so that the backlog is still delivered.
        let name = format!("{}/{person}/{}", config.name, &sha256_hex(topic)[..6]);

        let address = ReceiverUrl::parse(server.trim()).context("url_file")?;
        let channel = Channel::personal(&name, address, topic).with_context(|| {
            format!("the topic of {person} must have 1 to 64 letters, digits, '-' and '_'")
        })?;
        let recipient = Recipient { person: person.clone() };
        let receiver = Receiver::People(channel);
        endpoints.push(Endpoint::with_receiver(config, name, receiver, Some(recipient)));
    }
    Ok(endpoints)
}

#[cfg(test)]
mod tests {
    use std::{fs, sync::Arc};

    use approval_api::names::{Text, WorkspaceId};
    use approval_core::{
        approval::{Approval, Entry, Event, EventKind, stop::StopEvent},
        test_util::example_principal,
    };
    use approval_policy::file;
    use approval_service::extension::deliveries::LoggedEvent;
    use jiff::Timestamp;
    use uuid::Uuid;

    use super::*;

    const POLICY: &str = "[[bindings]]\nrole = \"approver\"\nworkspaces = [\"*\"]\n\
        actions = [\"*\"]\nprincipals = [\"passkeys:alice\", \"passkeys:bob\"]\n";

    fn person(name: &str) -> OnBehalfOf {
        OnBehalfOf::parse(name).unwrap()
    }

    /// The endpoints of Alice and Bob.
    fn endpoints_on(server: &str, topics: [&str; 2]) -> Result<Vec<Endpoint>> {
        let dir = tempfile::tempdir().unwrap();
        let text = "name = \"phone\"\nkind = \"ntfy\"\nurl_file = \"url\"";
        let mut config: NotifyConfig = toml::from_str(text).unwrap();
        config.url_file = Some(dir.path().join("url"));
        fs::write(dir.path().join("url"), server).unwrap();
        let entry = |name, topic: &str| TopicEntry { person: person(name), topic: topic.into() };
        personal_endpoints(&config, &[entry("alice", topics[0]), entry("bob", topics[1])])
    }

    fn endpoints() -> Vec<Endpoint> {
        endpoints_on("http://127.0.0.1:1", ["s3cret-a", "s3cret-b"]).unwrap()
    }

    #[test]
    fn cursor_outlives_an_access_token_but_not_a_topic() {
        let old = endpoints();
        for server in ["http://:tk_new@127.0.0.1:1", "http://127.0.0.1:1/?auth=new"] {
            let new = endpoints_on(server, ["s3cret-a", "another"]).unwrap();
            assert!(new[0].name == old[0].name && new[1].name != old[1].name, "{server}");
        }
    }

    #[test]
    fn topic_is_validated_in_full_and_never_printed() {
        assert!(!format!("{:?}", endpoints()).contains("s3cret"));
        for topic in ["bob#s3cret", "bob?s3cret", "bob/s3cret", "", "s3cret-a"] {
            let refused = endpoints_on("http://127.0.0.1:1", ["s3cret-a", topic]);
            let why = format!("{:#}", refused.expect_err(topic));
            assert!(why.contains("the topic of") && !why.contains("s3cret"), "{why}");
        }
    }

    #[test]
    fn stop_of_one_person_reaches_every_topic() {
        let workspace = WorkspaceId::parse("alice").unwrap();
        let path: Arc<[WorkspaceId]> = vec![workspace.clone()].into();
        let entry = Entry::Stop(StopEvent {
            stop_id: Uuid::nil(),
            workspace_id: workspace,
            requester: Some(person("alice")),
            aliases: Vec::new(),
            is_merged: false,
            reason: Text::empty(),
            resumes: false,
            actor: example_principal("alice"),
            actor_alias: None,
            passkeys: Vec::new(),
            time: Timestamp::UNIX_EPOCH,
        });
        let origin = path.clone();
        let logged = LoggedEvent {
            revision: 1,
            tag: 0,
            follows: 0,
            entry,
            annotations: Default::default(),
            path,
            origin,
        };

        let endpoints = endpoints();
        let notified =
            endpoints.iter().filter(|one| one.subscribes_to_stop(&logged, &Default::default()));

        assert_eq!(notified.count(), 2);
    }

    #[test]
    fn request_reaches_every_topic_unless_its_owner_has_one() {
        let policy = file::parse(POLICY).unwrap();
        let endpoints = endpoints();

        for (owner, expected) in
            [(None, [true, true]), (Some("carol"), [true, true]), (Some("alice"), [true, false])]
        {
            let approval = Approval::example().with_request(|request| {
                request.operation.on_behalf_of = owner.map(person);
                request.self_approval = true;
            });
            let path = [approval.request.operation.workspace_id.clone()];
            let event = Event {
                kind: EventKind::Requested,
                workspace_id: path[0].clone(),
                time: approval.request.create_time,
                approval,
                actor: None,
                actor_alias: None,
                note: None,
                passkeys: Vec::new(),
            };

            let recipients = endpoints.iter().filter_map(|one| one.recipient.as_ref());
            let team = ["alice", "bob"].map(person);
            let gets: Vec<bool> =
                recipients.map(|one| one.gets(&event, &path, &team, &policy)).collect();
            assert_eq!(gets, expected, "{owner:?}");
        }
    }
}
