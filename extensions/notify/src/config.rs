//! `[[notify]]`: where to send notifications about events.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, bail};
use approval_api::{
    names::{Action, Namespace, Principal, WorkspaceId},
    selector::Selector,
};
use approval_core::approval::{EntryKind, EventKind};
use approval_slack_api::ApiUrl;
use lettre::message::Mailbox;
use serde::Deserialize;

const MAX_NAME_CHARS: usize = 63;

fn all<T>() -> Selector<T> {
    Selector::All
}

/// `[[notify]]`: an endpoint.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NotifyConfig {
    /// The name. The endpoint's cursors in the database are keyed by it.
    pub name: String,
    pub kind: EndpointKind,
    /// A file with the URL, which is a secret for most receivers. The Slack app has none.
    pub url_file: Option<PathBuf>,
    /// For the Slack app: a file with its bot token.
    pub token_file: Option<PathBuf>,
    /// For the Slack app: the URL of the Web API. `None` selects Slack's own.
    pub api_url: Option<ApiUrl>,
    /// For the Slack app: the id of the channel.
    pub channel: Option<String>,
    /// For the Slack app: whether it writes to the person in `on_behalf_of`, instead of a channel.
    #[serde(default)]
    pub direct_messages: bool,
    /// For ntfy: a file with each person's topic. `url_file` then has the server's URL.
    pub topics_file: Option<PathBuf>,
    /// For webhooks: a file with the keys that sign each event, one per line.
    pub keys_file: Option<PathBuf>,
    /// For webhooks: a file with HTTP headers to send, one `Name: value` on each line.
    pub headers_file: Option<PathBuf>,
    /// For e-mail: the sender.
    pub from: Option<Mailbox>,
    /// For e-mail: the recipients.
    #[serde(default)]
    pub to: Vec<Mailbox>,
    /// For e-mail: whether the server may be reached without TLS.
    #[serde(default)]
    pub allow_plaintext: bool,
    /// `None` selects the default of this kind: see [`Self::selected_events`].
    pub events: Option<Selector<EntryKind>>,
    #[serde(default = "default_namespace")]
    pub namespaces: Selector<Namespace>,
    /// The workspaces, including their descendants.
    #[serde(default = "all")]
    pub workspaces: Selector<WorkspaceId>,
    /// For people: only the requests for these actions.
    pub actions: Option<Selector<Action>>,
    /// For people: only the requests whose `approvers_from` has any of these groups.
    pub required_groups: Option<Vec<Principal>>,
}

/// The kinds of receivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EndpointKind {
    /// A service that receives every event as signed JSON.
    Webhook,
    /// A Slack or Mattermost channel.
    Slack,
    /// The Slack app, which updates its messages.
    SlackApp,
    /// A Microsoft Teams channel or chat, through a Workflows webhook.
    Teams,
    /// An ntfy topic, which phones subscribe to.
    Ntfy,
    /// Addresses, through an SMTP server.
    Email,
}

fn default_namespace() -> Selector<Namespace> {
    Selector::Some(vec![Namespace::default_namespace()])
}

impl NotifyConfig {
    /// The events to send. By default, people get those that need a decision, and webhooks all.
    pub fn selected_events(&self) -> Selector<EntryKind> {
        self.events.clone().unwrap_or_else(|| match self.kind {
            EndpointKind::Webhook => Selector::All,
            EndpointKind::Slack
            | EndpointKind::SlackApp
            | EndpointKind::Teams
            | EndpointKind::Ntfy
            | EndpointKind::Email => {
                let kinds = [EventKind::Requested, EventKind::Escalated];
                Selector::Some(kinds.map(EntryKind::Approval).to_vec())
            }
        })
    }

    /// Whether the endpoint asks people to decide. A direct message only informs a request's owner.
    pub fn is_for_approvers(&self) -> bool {
        self.kind != EndpointKind::Webhook && !self.direct_messages
    }

    /// The files that the endpoint names.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let Self { url_file, token_file, keys_file, headers_file, topics_file, .. } = self;
        [url_file, token_file, keys_file, headers_file, topics_file].into_iter().flatten()
    }

    /// # Errors
    ///
    /// If the endpoint has no `url_file`, which [`check`] allows only for the Slack app.
    pub fn required_url_file(&self) -> anyhow::Result<&Path> {
        self.url_file.as_deref().context("needs url_file")
    }

    /// Resolves the paths relative to `dir`.
    pub fn resolve_paths(self, dir: &Path) -> Self {
        Self {
            url_file: self.url_file.map(|file| dir.join(file)),
            token_file: self.token_file.map(|file| dir.join(file)),
            headers_file: self.headers_file.map(|file| dir.join(file)),
            topics_file: self.topics_file.map(|file| dir.join(file)),
            keys_file: self.keys_file.map(|file| dir.join(file)),
            ..self
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        self.check_destination()?;

        let is_mail = self.kind == EndpointKind::Email;
        match (self.kind, &self.keys_file) {
            (EndpointKind::Webhook, None) => return Err("needs keys_file, to sign the events"),
            (EndpointKind::Webhook, Some(_)) | (_, None) => {}
            (_, Some(_)) => return Err("has keys_file, which is for webhooks"),
        }
        if self.kind != EndpointKind::Webhook {
            if self.headers_file.is_some() {
                return Err("has headers_file, which is for webhooks");
            }
            if let Some(Selector::Some(kinds)) = &self.events
                && !kinds.iter().all(|kind| matches!(kind, EntryKind::Approval(_)))
            {
                return Err(
                    "lists events of budgets, stops or workspaces, which only webhooks can select",
                );
            }
        }

        if self.kind == EndpointKind::Webhook
            && (self.actions.is_some() || self.required_groups.is_some())
        {
            return Err("has actions or required_groups, but a webhook must filter for itself");
        }
        if self.required_groups.as_ref().is_some_and(Vec::is_empty) {
            return Err("has an empty required_groups, which matches no request; remove the key");
        }

        if self.topics_file.is_some() && self.kind != EndpointKind::Ntfy {
            return Err("has topics_file, which is for ntfy");
        }

        if self.allow_plaintext && !is_mail {
            return Err("has allow_plaintext, which is for e-mail");
        }
        match (&self.from, &self.to[..]) {
            (Some(_), [_, ..]) if is_mail => Ok(()),
            (None, []) if !is_mail => Ok(()),
            _ if is_mail => Err("needs from and to"),
            _ => Err("has from or to, which are for e-mail"),
        }
    }

    fn check_destination(&self) -> Result<(), &'static str> {
        if self.kind != EndpointKind::SlackApp {
            let has_app_key = self.token_file.is_some()
                || self.api_url.is_some()
                || self.channel.is_some()
                || self.direct_messages;
            if has_app_key {
                return Err("has token_file, api_url, channel or direct_messages, which need \
                    kind = \"slack-app\"");
            }
            return if self.url_file.is_some() { Ok(()) } else { Err("needs url_file") };
        }

        if self.url_file.is_some() {
            return Err("has url_file, but the Slack app takes token_file");
        }
        if self.token_file.is_none() {
            return Err("needs token_file, with the app's bot token");
        }
        match (&self.channel, self.direct_messages) {
            (Some(channel), false) if is_channel_id(channel) => Ok(()),
            (Some(_), false) => Err("needs the channel's ID, such as C0123ABCD, not its name"),
            (None, true) if self.events.is_none() => Ok(()),
            (None, true) => Err("has events, but direct messages follow each request to its end"),
            (Some(_), true) | (None, false) => {
                Err("needs either channel or direct_messages = true; for both, add two endpoints")
            }
        }
    }
}

/// Checks all endpoints. Their names must differ, since their cursors are keyed by name.
///
/// # Errors
///
/// Names the first endpoint that is invalid, and why.
pub fn check(endpoints: &[NotifyConfig]) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for endpoint in endpoints {
        let name = &endpoint.name;
        if name.is_empty() || name.len() > MAX_NAME_CHARS || !name.chars().all(is_name_char) {
            bail!(
                "notify: name = {name:?}: a name must have 1 to {MAX_NAME_CHARS} characters of \
                 a-z, 0-9, '-' and '_'"
            );
        }
        if !seen.insert(name) {
            bail!("notify: two endpoints are named {name:?}");
        }
        endpoint.check().map_err(|why| anyhow!("notify: the endpoint {name:?} {why}"))?;
    }
    Ok(())
}

/// Older private channels have ids that start with `G`.
fn is_channel_id(text: &str) -> bool {
    text.starts_with(['C', 'G'])
        && text.len() >= 9
        && text.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit())
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEBHOOK: &str =
        "name = \"audit\"\nkind = \"webhook\"\nurl_file = \"url\"\nkeys_file = \"keys\"\n";
    const MAIL: &str = "name = \"mail\"\nkind = \"email\"\nurl_file = \"url\"\n\
        from = \"Approvals <approvals@example.com>\"\nto = [\"alice@example.com\"]\n";

    const APP: &str = "name = 'app'\nkind = 'slack-app'\ntoken_file = 'bot'\n";

    fn endpoint(text: &str) -> Result<NotifyConfig, toml::de::Error> {
        toml::from_str(text)
    }

    fn checked(text: &str) -> Result<(), String> {
        let endpoint = endpoint(text).map_err(|error| error.to_string())?;
        check(&[endpoint]).map_err(|error| error.to_string())
    }

    #[test]
    fn endpoint_defaults_to_all_workspaces_of_the_default_namespace() {
        let usual = endpoint(WEBHOOK).unwrap();
        assert!(usual.namespaces.selects(&Namespace::default_namespace()));
        assert!(!usual.namespaces.selects(&Namespace::parse("acme").unwrap()));
        assert_eq!(usual.workspaces, Selector::All);
    }

    #[test]
    fn webhooks_default_to_all_events_and_people_to_requests() {
        let events = |text: &str| endpoint(text).unwrap().selected_events();
        assert_eq!(events(WEBHOOK), Selector::All);
        assert_eq!(events(MAIL), events(&format!("{WEBHOOK}events = ['REQUESTED', 'ESCALATED']")));
        assert_eq!(events(&format!("{MAIL}events = ['*']")), Selector::All);
        assert!(endpoint(&format!("{WEBHOOK}events = [\"ASKED\"]")).is_err());
    }

    #[test]
    fn each_kind_has_its_own_keys() {
        assert_eq!(checked(WEBHOOK), Ok(()));
        assert_eq!(checked(MAIL), Ok(()));
        assert_eq!(checked(&format!("{APP}channel = 'C0123ABCD'")), Ok(()));
        assert_eq!(checked(&format!("{APP}direct_messages = true")), Ok(()));

        for (text, why) in [
            (WEBHOOK.replace("keys_file = \"keys\"\n", ""), "needs keys_file"),
            (WEBHOOK.replace("webhook", "slack"), "has keys_file"),
            (MAIL.replace("to = [\"alice@example.com\"]\n", ""), "needs from and to"),
            (format!("{MAIL}headers_file = \"headers\""), "has headers_file"),
            (format!("{MAIL}topics_file = \"topics\""), "has topics_file"),
            (format!("{MAIL}events = [\"BUDGET_USED\"]"), "only webhooks can select"),
            (MAIL.replace("email", "ntfy"), "has from or to"),
            (format!("{WEBHOOK}allow_plaintext = true"), "has allow_plaintext"),
            (MAIL.replace("alice@example.com", "alice"), "invalid"),
            (WEBHOOK.replace("audit", "Audit log"), "a name must have"),
            (WEBHOOK.replace("url_file", "url"), "unknown field"),
            (WEBHOOK.replace("url_file = \"url\"\n", ""), "needs url_file"),
            (format!("{MAIL}channel = 'C0123ABCD'"), "slack-app"),
            (APP.to_owned(), "either channel or direct_messages"),
            (format!("{APP}channel = 'C0123ABCD'\ndirect_messages = true"), "either channel"),
            (format!("{APP}channel = '#payments'"), "not its name"),
            (format!("{APP}direct_messages = true\nevents = ['DENIED']"), "has events"),
            (format!("{APP}api_url = 'http://slack.example'"), "must be an https url"),
            (APP.replace("token_file", "url_file"), "takes token_file"),
        ] {
            let error = checked(&text).expect_err(why);
            assert!(error.to_lowercase().contains(why), "{error}");
        }

        let twice = [WEBHOOK, MAIL].map(|text| endpoint(&text.replace("\"mail\"", "\"audit\"")));
        let twice = twice.map(|endpoint| endpoint.unwrap());
        assert!(check(&twice).unwrap_err().to_string().contains("two endpoints"));
    }
}
