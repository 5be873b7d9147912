//! The files of a new installation. `init` and `dev` write them.

use std::net::SocketAddr;

use anyhow::{Error, Result};
use approval_engine::auth::tokens;
use approval_service::urls::PublicUrl;

use super::names::{Approver, BACKEND, VIEWER};
use crate::{commands::evidence::random_key, config::EvidenceConfig};

pub(in crate::commands) const CONFIG_FILE: &str = "approval-authority.toml";
/// `dev` rewrites it at each start. Its name distinguishes a `dev` directory from an `init` one.
pub(in crate::commands) const DEV_CONFIG_FILE: &str = "dev.toml";
pub(in crate::commands) const POLICY_FILE: &str = "policy.toml";
pub(in crate::commands) const TOKENS_FILE: &str = "tokens.toml";
pub(in crate::commands) const NTFY_FILE: &str = "ntfy-url";
pub(super) const TOPICS_FILE: &str = "ntfy-topics.toml";
/// The server writes it, beside the key for evidence.
pub(in crate::commands) const CHECKPOINT_FILE: &str = EvidenceConfig::DEFAULT_CHECKPOINT_FILE;
pub(in crate::commands) const DATA_DIR: &str = "postgres";
/// The only file that others may read: Caddy often runs as a separate user.
pub(in crate::commands) const CADDYFILE: &str = "Caddyfile";
pub(in crate::commands) const TOKEN_EXTENSION: &str = "token";
pub(super) const DATABASE_URL_FILE: &str = "database_url";
pub(super) const OWNER_URL_FILE: &str = "owner_url";
const EVIDENCE_KEY_FILE: &str = "evidence.key";
/// The public key for `approvalctl verify`.
pub(in crate::commands) const PUBLIC_KEY_FILE: &str = "evidence.pub";
const REDACTION_KEY_FILE: &str = "redaction-key";

/// A file to write. It may hold a secret, so it has no `Debug`.
pub(in crate::commands) struct NewFile {
    pub(in crate::commands) name: String,
    /// The file's content, without a final newline.
    pub(in crate::commands) content: String,
}

impl NewFile {
    pub(super) fn new(name: &str, content: &str) -> Self {
        Self { name: name.to_owned(), content: content.trim_end().to_owned() }
    }
}

/// The settings that differ between installations.
pub(in crate::commands) struct Settings {
    pub(in crate::commands) listen: SocketAddr,
    /// The listener for metrics and probes.
    pub(in crate::commands) admin: SocketAddr,
    /// The listener and the public address of a page with passkeys.
    pub(in crate::commands) inbox: Option<(SocketAddr, PublicUrl)>,
    pub(in crate::commands) has_external_database: bool,
    pub(in crate::commands) has_ntfy: bool,
    /// Whether each person has an ntfy topic, instead of sharing one.
    pub(in crate::commands) has_personal_topics: bool,
    /// Whether one person sends all requests behind a proxy, so that they need no name. Otherwise
    /// users could use each other's approvals.
    pub(in crate::commands) has_single_proxy_user: bool,
}

/// The configuration file. `how_to_change` becomes a comment at its top.
pub(in crate::commands) fn config(settings: &Settings, how_to_change: &str) -> String {
    let Settings {
        listen,
        admin,
        inbox,
        has_external_database,
        has_ntfy,
        has_personal_topics,
        has_single_proxy_user,
    } = settings;
    let database = if *has_external_database {
        format!("url_file = \"{DATABASE_URL_FILE}\"\nowner_url_file = \"{OWNER_URL_FILE}\"")
    } else {
        format!("data_dir = \"{DATA_DIR}\"")
    };

    let mut config = format!(
        r#"# docs/reference/configuration.md lists every key.
# {how_to_change}

[server]
listen = "{listen}"

[admin]
listen = "{admin}"

[database]
{database}

[auth.tokens]
file = "{TOKENS_FILE}"

[policy]
file = "{POLICY_FILE}"

[evidence]
key_file = "{EVIDENCE_KEY_FILE}"

# Envoy, nginx and Caddy need on_behalf_of here: see "Who sent the request" in docs/guides/proxy.md.
[proxy]
redaction_key_file = "{REDACTION_KEY_FILE}"
"#
    );

    if *has_single_proxy_user {
        config += "on_behalf_of = \"nobody\"\n";
    }
    if let Some((listen, public_url)) = inbox {
        let public_url = public_url.join("");
        config += &format!(
            r#"
[inbox]
listen = "{listen}"
public_url = "{public_url}"    # passkeys stop working if the host changes
login = "passkeys"
"#
        );
    }
    if *has_ntfy {
        config += &format!(
            "\n[[notify]]\nname = \"phone\"\nkind = \"ntfy\"\nurl_file = \"{NTFY_FILE}\"\n"
        );
        if *has_personal_topics {
            config += &format!("topics_file = \"{TOPICS_FILE}\"\n");
        }
    }
    config
}

pub(in crate::commands) fn policy(approvers: &[Approver]) -> String {
    let principals = approvers.iter().map(|name| format!("passkeys:{name}"));
    let principals = toml::Value::from(principals.collect::<Vec<String>>());
    let policy = format!(
        r#"# What needs an approval, and who can request, approve and view. docs/reference/policy.md explains every key.
# After a change, run `approval-authority reload`.
version = 1

# An action that is not listed here needs one approval, too.
unlisted_actions = "gate"

# A coding agent's shell command.
[actions.run_command]
title = "{{command}}, for {{workspace}}"
fields = {{ command = "shell", cwd = "string", tool = "string" }}
self_approval = true    # you may approve what your own agent asks for
# confirm = "login"     # asks for the passkey with every decision; set it if you sign in where an agent runs

# Any other tool of a coding agent, such as a file write or an MCP tool.
[actions.use_tool]
title = "Use {{tool}} on {{workspace}}"
fields = {{ tool = "string" }}
self_approval = true

# Approvers decide on the page, with a passkey. In production, no token should have this role, because
# an agent can read token files.
[[bindings]]
role = "approver"
principals = {principals}
workspaces = ["*"]
actions = ["*"]

# Your own backend can request any action.
[[bindings]]
role = "requester"
principals = ["tokens:{BACKEND}"]
workspaces = ["*"]

# For `pending`, `show` and `watch` in a terminal. It cannot change anything.
[[bindings]]
role = "viewer"
principals = ["tokens:{VIEWER}"]
workspaces = ["*"]
"#
    );
    policy + &approvers.iter().map(person).collect::<String>()
}

/// The entries of the policy for one person and their agent. They start with an empty line.
pub(in crate::commands) fn person(name: &Approver) -> String {
    let agent = name.agent();
    format!(
        r#"
[[people]]
name = "{name}"
principals = ["passkeys:{name}"]

# The agent can only make requests, and only in its own workspace. It must not be one of the person's principals,
# because nobody can approve their own requests.
[[bindings]]
role = "requester"
principals = ["tokens:{agent}"]
workspaces = ["{name}"]
"#
    )
}

/// An entry of the topics file.
pub(in crate::commands) fn topic(name: &str, topic: &str) -> String {
    let name = toml::Value::from(name);
    format!("[[topics]]\nperson = {name}\ntopic = \"{topic}\"\n")
}

/// The [`token_files`] of the backend, the viewer and each person's agent.
pub(super) fn tokens(approvers: &[Approver]) -> Result<Vec<NewFile>> {
    let agents: Vec<String> = approvers.iter().map(Approver::agent).collect();
    let subjects = [BACKEND, VIEWER].into_iter().chain(agents.iter().map(String::as_str));
    let without_groups: Vec<(&str, &[&str])> = subjects.map(|subject| (subject, &[][..])).collect();
    token_files(&without_groups)
}

/// A token file for each subject, followed by the file with the tokens' hashes and groups.
pub(in crate::commands) fn token_files(subjects: &[(&str, &[&str])]) -> Result<Vec<NewFile>> {
    let mut files = Vec::new();
    let mut entries = Vec::new();
    for &(subject, groups) in subjects {
        let token = tokens::new_token();
        entries.push(tokens::entry(subject, &token, groups).map_err(Error::msg)?);
        files.push(NewFile::new(&token_file(subject), &token));
    }
    files.push(NewFile::new(TOKENS_FILE, &entries.join("\n")));
    Ok(files)
}

pub(in crate::commands) fn token_file(subject: &str) -> String {
    format!("{subject}.{TOKEN_EXTENSION}")
}

/// The key for hidden values.
pub(in crate::commands) fn redaction_key() -> NewFile {
    NewFile::new(REDACTION_KEY_FILE, &tokens::new_token())
}

/// The private and the public key for evidence. `authority` is the name in signed checkpoints.
pub(in crate::commands) fn evidence_keys(authority: &str) -> Result<[NewFile; 2]> {
    let (key, text) = random_key(authority)?;
    Ok([
        NewFile::new(EVIDENCE_KEY_FILE, &text),
        NewFile::new(PUBLIC_KEY_FILE, &key.public().to_string()),
    ])
}

/// Serves the page and every gRPC service under one name.
///
/// It leaves out `/check`, because Caddy would replace the `X-Forwarded-*` headers that describe
/// the request. It sets no `flush_interval -1`: Caddy 2.6 would then keep a waiting call open after
/// its client has disconnected, and the call would waste an approval.
pub(super) fn caddyfile(public_url: &PublicUrl, listen: SocketAddr, inbox: SocketAddr) -> String {
    let (options, bind) = match public_url.url().scheme() {
        "http" => ("\n\tservers {\n\t\tprotocols h1 h2 h2c\n\t}", "\n\tbind 127.0.0.1"),
        _ => ("", ""),
    };
    let site = public_url.join("");
    format!(
        "{{
\t# With the admin API, any user of this machine could replace the page. Stop Caddy with a signal.
\tadmin off{options}
}}

{site} {{{bind}
\t@api path /approvals.* /envoy.service.auth.v3.* /grpc.health.v1.* /grpc.reflection.*
\treverse_proxy @api h2c://{listen}
\treverse_proxy {inbox}
}}
"
    )
}

#[cfg(test)]
mod tests {
    use approval_api::names::Principal;
    use approval_core::approval::people::Actor;
    use approval_policy::file;

    use super::*;

    #[test]
    fn policy_has_no_warnings_and_keeps_agents_apart_from_people() {
        let names = ["dave", "dave.miller", "agent"];
        let text = policy(&names.map(|name| Approver::parse(name).unwrap()));
        let policy = file::parse(&text).unwrap();
        assert_eq!(file::warnings(&text, &policy), []);
        let principals =
            names.map(|name| [format!("passkeys:{name}"), format!("tokens:{name}-agent")]);
        let actors = principals
            .as_flattened()
            .iter()
            .map(|principal| Actor::new(Principal::parse(principal).unwrap(), None));
        assert_eq!(policy.people().count(&actors.collect::<Vec<Actor>>()), 6);
    }
}
