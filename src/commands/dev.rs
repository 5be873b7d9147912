//! `dev`: runs everything on this machine, to try the service.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, IsTerminal},
    net::SocketAddr,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail};
use approval_cli::private_file;
use approval_core::policy::file::BUILT_IN;
use nix::unistd::geteuid;
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
};

use super::serve::{prepare, stop_signal};
use crate::{
    auth::tokens,
    commands::{
        open_store::open_store,
        postgres::{Cluster, Installation, Keep},
    },
    config::{
        self, AdminConfig, AuthConfig, Config, DatabaseConfig, EndpointKind, LimitsConfig,
        LogConfig, McpConfig, McpPaths, NotifyConfig, PolicyConfig, ProxyConfig, PublicUrl,
        RetentionConfig, ServerConfig, StopConfig, TelemetryConfig, TokensConfig, UserSource,
        default_data_dir, postgres_search_paths,
    },
    inbox::{
        self,
        auth::login::{LoginMethod, OneTimeLink},
    },
    store::schema::{MigrationState, role::ROLE},
    transport::admin::Readiness,
};

const DATABASE: &str = "approvals";
/// The service's login in the database.
const SERVICE_LOGIN: &str = "service";
const BACKEND: &str = "workspace-server";
const AGENT: &str = "coding-agent";
const FIRST_APPROVER: &str = "alice";
/// The second approver, for actions that need two.
const SECOND_APPROVER: &str = "bob";
const DEFAULT_INBOX_ADDRESS: &str = "127.0.0.1:8080";
/// How long the link to the inbox page works.
const LOGIN_LINK_TTL: Duration = Duration::from_hours(1);
const APPROVER_GROUP: &str = "approvers";

/// Arguments of `dev`.
#[derive(clap::Args)]
pub(super) struct DevArgs {
    /// The folder for the database, tokens and policy [default: a folder of this user]
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// The address to listen on; port 0 for any free port
    #[arg(long, default_value = "127.0.0.1:50051")]
    listen: SocketAddr,
    /// The address of the inbox page [default: 127.0.0.1:8080, or another port if that is taken]
    #[arg(long, value_name = "ADDRESS")]
    inbox: Option<SocketAddr>,
    /// Tell your phone about requests: the URL of an ntfy topic, such as https://ntfy.sh/TOPIC
    #[arg(long, value_name = "URL")]
    ntfy: Option<String>,
}

pub(super) async fn run(arguments: DevArgs) -> Result<()> {
    for address in [Some(arguments.listen), arguments.inbox].into_iter().flatten() {
        if !address.ip().is_loopback() {
            bail!("dev listens on loopback only; {address} is not");
        }
    }
    let (stop, terminal) = (stop_signal()?, closed_terminal()?);
    let stop = async {
        tokio::select! {
            () = stop => {}
            () = terminal => {}
        }
    };
    tokio::pin!(stop);
    let dir = std::path::absolute(arguments.data_dir.unwrap_or_else(default_data_dir))?;
    let _lock = lock(&dir)?;
    let tokens = credentials(&dir)?;
    let policy = policy(&dir)?;

    let (pg_bin, path) = postgres_search_paths();
    let installation = Installation::find(pg_bin, &path)?;
    let postgres = dir.join("postgres");
    let cluster = tokio::select! {
        cluster = Cluster::start(&installation, &postgres, &[], Keep::Data) => cluster?,
        () = &mut stop => return Ok(()),
    };
    cluster.create_database(DATABASE).await?;

    let mcp = McpPaths::try_from(vec!["/mcp".to_owned()]).map_err(|why| anyhow!(why))?;
    let mut config = Config {
        server: ServerConfig { listen: arguments.listen, ..ServerConfig::default() },
        admin: AdminConfig { listen: None },
        log: LogConfig::default(),
        telemetry: TelemetryConfig::default(),
        database: DatabaseConfig {
            url: cluster.url(DATABASE),
            notify_url: String::new(),
            url_file: None,
            notify_url_file: None,
            pool_size: 8,
            ca: None,
            migrate_on_start: false,
        },
        auth: AuthConfig {
            tokens: Some(TokensConfig { file: tokens.file.clone() }),
            ..AuthConfig::default()
        },
        policy: PolicyConfig { file: Some(policy) },
        // For a proxy in front of one agent, as in examples/envoy.
        proxy: ProxyConfig {
            on_behalf_of: Some(UserSource::Nobody),
            hiding_key_file: Some(hiding_key(&dir)?),
            ..ProxyConfig::default()
        },
        mcp: McpConfig { path: mcp },
        inbox: None,
        notify: ntfy_endpoint(&dir, arguments.ntfy.as_deref())?,
        limits: LimitsConfig::default(),
        retention: RetentionConfig::default(),
        stop: StopConfig::default(),
        evidence: None,
    };
    // The owner creates the schema. The service uses a login without rights to change it.
    let owner = open_store(&config)?;
    let migrations = owner.migrations().await?;
    if migrations.iter().any(|migration| migration.state == MigrationState::Changed) {
        println!("The schema has changed: dev deletes its database and makes a new one.");
        cluster.drop_database(DATABASE).await?;
        cluster.create_database(DATABASE).await?;
    }
    owner.migrate().await?;
    cluster.add_login(SERVICE_LOGIN, ROLE).await?;
    config.database.url = cluster.url_as(SERVICE_LOGIN, DATABASE);
    let listener = TcpListener::bind(arguments.listen)
        .await
        .with_context(|| format!("cannot listen on {}", arguments.listen))?;
    let mut server = prepare(&config, Readiness::default()).await?;
    let (inbox, link) = open_inbox(arguments.inbox, tokens.person.clone()).await?;
    server.inbox = Some(inbox);
    let address = listener.local_addr()?;
    welcome(address, &link, &dir, &environment(address, &dir, &tokens)?);
    server.run(listener, stop).await;
    cluster.stop();
    Ok(())
}

/// Waits until the terminal is closed. Without one, SIGHUP only reads the policy and the tokens
/// again.
fn closed_terminal() -> Result<impl Future<Output = ()>> {
    let (mut hangup, has_terminal) = (signal(SignalKind::hangup())?, io::stdout().is_terminal());
    Ok(async move {
        while hangup.recv().await.is_some() {
            if has_terminal && !io::stdout().is_terminal() {
                return;
            }
        }
    })
}

/// The endpoint of a phone, if there is one.
fn ntfy_endpoint(dir: &Path, topic: Option<&str>) -> Result<Vec<NotifyConfig>> {
    let Some(topic) = topic else { return Ok(Vec::new()) };
    let file = dir.join("ntfy-url");
    private_file::write(&file, topic)?;
    Ok(vec![NotifyConfig::new("phone", EndpointKind::Ntfy, file)])
}

/// Opens the inbox page, and makes a link that opens it signed in as a person.
async fn open_inbox(
    address: Option<SocketAddr>,
    token: String,
) -> Result<(inbox::Settings, String)> {
    let listener = match address {
        Some(address) => TcpListener::bind(address).await,
        None => match TcpListener::bind(DEFAULT_INBOX_ADDRESS).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                TcpListener::bind("127.0.0.1:0").await
            }
            bound => bound,
        },
    };
    let listener = listener.context("cannot listen for the inbox page")?;
    let public_url = format!("http://{}", listener.local_addr()?);
    let public_url =
        PublicUrl::try_from(public_url).map_err(|why| anyhow!("the page's URL {why}"))?;
    let (link, path) = OneTimeLink::new(token, LOGIN_LINK_TTL);
    let url = public_url.join(&path);
    Ok((inbox::Settings { listener, public_url, login: LoginMethod::OneTimeLink(link) }, url))
}

/// The tokens of the backend and the first approver, and the path of `tokens.toml`.
struct DevTokens {
    file: PathBuf,
    backend: String,
    person: String,
}

/// Creates the directory and locks it, since two programs cannot share the database.
fn lock(dir: &Path) -> Result<File> {
    if !dir.exists() {
        // The server's user must be able to pass through the directory. Its contents are closed to
        // others.
        fs::DirBuilder::new().recursive(true).mode(0o711).create(dir)?;
        fs::set_permissions(dir, fs::Permissions::from_mode(0o711))?;
    }
    let metadata = fs::symlink_metadata(dir)?;
    let ours = metadata.is_dir() && metadata.uid() == geteuid().as_raw();
    if !ours || metadata.mode() & 0o022 != 0 {
        bail!(
            "{} must be a folder that belongs to you and that nobody else can write to",
            dir.display()
        );
    }
    let mut options = OpenOptions::new();
    let lock =
        options.write(true).create(true).truncate(false).mode(0o600).open(dir.join("lock"))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(fs::TryLockError::WouldBlock) => bail!("another dev is using {}", dir.display()),
        Err(fs::TryLockError::Error(error)) => Err(error.into()),
    }
}

fn credentials(dir: &Path) -> Result<DevTokens> {
    let file = dir.join("tokens.toml");
    let (backend, person) = (secret_file(dir, BACKEND), secret_file(dir, FIRST_APPROVER));
    if !file.exists() {
        let mut entries = Vec::new();
        for (subject, groups) in [
            (BACKEND, &[][..]),
            (AGENT, &[]),
            (FIRST_APPROVER, &[APPROVER_GROUP]),
            (SECOND_APPROVER, &[APPROVER_GROUP]),
        ] {
            let token = tokens::new_token();
            private_file::write(&secret_file(dir, subject), &token)?;
            entries.push(tokens::entry(subject, &token, groups).map_err(|why| anyhow!(why))?);
        }
        private_file::write(&file, &entries.join("\n"))?;
    }
    let read = |path: &Path| -> Result<String> {
        let token = fs::read_to_string(path);
        Ok(token.with_context(|| format!("cannot read {}", path.display()))?.trim().to_owned())
    };
    Ok(DevTokens { backend: read(&backend)?, person: read(&person)?, file })
}

/// The key of the hashes that stand for hidden values.
fn hiding_key(dir: &Path) -> Result<PathBuf> {
    let file = dir.join("hiding-key");
    if !file.exists() {
        private_file::write(&file, &tokens::new_token())?;
    }
    Ok(file)
}

fn secret_file(dir: &Path, subject: &str) -> PathBuf {
    dir.join(format!("{subject}.token"))
}

/// Writes a policy for trying and editing: the built-in rules, with an approval for every action,
/// and the roles.
fn policy(dir: &Path) -> Result<PathBuf> {
    let file = dir.join("policy.toml");
    if !file.exists() {
        let bindings = format!(
            "\n[[bindings]]\nrole = \"requester\"\n\
             principals = [\"tokens:{BACKEND}\", \"tokens:{AGENT}\"]\n\
             namespaces = [\"*\"]\nworkspaces = [\"*\"]\n\
             \n[[bindings]]\nrole = \"approver\"\ngroups = [\"tokens:{APPROVER_GROUP}\"]\n\
             namespaces = [\"*\"]\nworkspaces = [\"*\"]\nactions = [\"*\"]\n\
             \n[[bindings]]\nrole = \"admin\"\ngroups = [\"tokens:{APPROVER_GROUP}\"]\n\
             namespaces = [\"*\"]\nworkspaces = [\"*\"]\n"
        );
        // A newcomer's own action should need an approval too.
        let rules = BUILT_IN.replace("unlisted_actions = \"allow\"", "unlisted_actions = \"gate\"");
        private_file::write(&file, &format!("{rules}{bindings}"))?;
    }
    Ok(file)
}

/// Writes a file for shells: the binary's directory, the server's address, and the credentials.
fn environment(address: SocketAddr, dir: &Path, tokens: &DevTokens) -> Result<PathBuf> {
    let DevTokens { backend, person, .. } = tokens;
    let executable_path = config::executable_path();
    let bin_dir = executable_path.parent().unwrap_or(Path::new("."));
    let text = format!(
        "export PATH={}:$PATH\nexport APPROVAL_AUTHORITY_SERVER={address}\n\
         export APPROVAL_AUTHORITY_TOKEN_FILE={}\nexport BACKEND_TOKEN_FILE={}\n\
         export BACKEND={backend}\nexport PERSON={person}",
        quoted(bin_dir),
        quoted(&secret_file(dir, FIRST_APPROVER)),
        quoted(&secret_file(dir, BACKEND)),
    );
    let file = dir.join("env");
    private_file::write(&file, &text)?;
    Ok(file)
}

/// Quotes a path for a shell.
fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

/// Prints the next steps.
fn welcome(address: SocketAddr, link: &str, dir: &Path, environment: &Path) {
    println!(
        r#"listening on {address}
data in {dir}
inbox {link}

Open the link to decide as {FIRST_APPROVER}. It works once, within an hour.

To play the backend, paste this line into another terminal:

. {environment}

The backend asks and is held. {FIRST_APPROVER} approves, on the page or here. The backend asks again and is allowed, once:

approval-authority require --token-file $BACKEND_TOKEN_FILE w1 delete_workspace
approval-authority approve w1
approval-authority require --token-file $BACKEND_TOKEN_FILE w1 delete_workspace

To hold the commands of a coding agent, make this line its hook, as docs/coding-agents.md says:

{executable_path} hook --server {address} --token-file {token} --workspace w1

The policy is {dir}/policy.toml. It gates every action. org_token_mint takes two approvers, {FIRST_APPROVER} and {SECOND_APPROVER}.
Ctrl-C stops the server; the data stays."#,
        dir = dir.display(),
        environment = quoted(environment),
        executable_path = quoted(&config::executable_path()),
        token = quoted(&secret_file(dir, AGENT)),
    );
}
