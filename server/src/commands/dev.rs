//! `dev`: `init` and `serve` in one step, with sample data, to try the service on this machine.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, IsTerminal},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use anyhow::{Context, Error, Result, anyhow, bail};
use approval_api::{names::Principal, text_file};
use approval_command::{Program, files::write_private, shell};
use approval_engine::auth::PASSKEYS;
use approval_inbox as inbox;
use approval_inbox::auth::{login::LoginMethod, one_time_link::OneTimeLink};
use approval_policy::parse::document::{self, FileError};
use approval_runtime::process::stop_signal;
use approval_service::urls::PublicUrl;
use approval_store::postgres::{IfMissing, check_path};
use nix::unistd::geteuid;
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
};
use tracing::{instrument::WithSubscriber, subscriber::NoSubscriber};

use super::{
    init::{
        names::passkey_url,
        templates::{
            self, CHECKPOINT_FILE, CONFIG_FILE, DATA_DIR, DEV_CONFIG_FILE, NTFY_FILE, NewFile,
            POLICY_FILE, Settings, TOKENS_FILE,
        },
    },
    open_store::OwnerStore,
    passkeys::print_invitation,
    serve::{serve, start_database, with_database},
};
use crate::config::{self, Config, default_data_dir};

const BACKEND: &str = "workspace-server";
const AGENT: &str = "coding-agent";
const FIRST_APPROVER: &str = "alice";
/// The second approver, for actions that need two.
const SECOND_APPROVER: &str = "bob";
const DEFAULT_INBOX_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
/// How long the link to the inbox page works.
const LOGIN_LINK_TTL: Duration = Duration::from_hours(1);
const APPROVER_GROUP: &str = "approvers";
/// The subjects of the tokens, with their groups. Only `dev` gives approvers a token.
const SAMPLE_TOKENS: &[(&str, &[&str])] = &[
    (BACKEND, &[]),
    (AGENT, &[]),
    (FIRST_APPROVER, &[APPROVER_GROUP]),
    (SECOND_APPROVER, &[APPROVER_GROUP]),
];
/// The README's policy, and what the tutorials need beyond it.
const SAMPLE_POLICY: &str = include_str!("dev_policy.toml");

/// Arguments of `dev`.
#[derive(clap::Args)]
pub(super) struct DevArgs {
    /// The directory for the database, tokens and policy [default: a per-user directory]
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// The address to listen on; port 0 for any free port
    #[arg(long, default_value = "127.0.0.1:50051")]
    listen: SocketAddr,
    /// The address of the inbox page [default: 127.0.0.1:8080, or another port if that is taken]
    #[arg(long, value_name = "ADDRESS")]
    inbox: Option<SocketAddr>,
    /// The public URL of a tunnel to the inbox page. You then sign in with a passkey, which also
    /// works on a phone.
    #[arg(long, value_name = "URL", value_parser = passkey_url)]
    public_url: Option<PublicUrl>,
    /// Notify your phone through this ntfy topic, such as https://ntfy.sh/TOPIC
    #[arg(long, value_name = "URL")]
    ntfy: Option<String>,
    /// Add the sections in this file to the configuration, such as an issuer of JWTs. Its paths are
    /// relative to the data directory. With `[inbox]`, that page replaces the usual one.
    #[arg(long, value_name = "FILE")]
    extra_config: Option<PathBuf>,
}

pub(super) async fn run(arguments: DevArgs) -> Result<()> {
    for address in [Some(arguments.listen), arguments.inbox].into_iter().flatten() {
        if !address.ip().is_loopback() {
            bail!("dev only listens on loopback addresses, and {address} is not one");
        }
    }

    let stop = stop_signal()?;
    let terminal = closed_terminal()?;
    let stop = async {
        tokio::select! {
            () = stop => {}
            () = terminal => {}
        }
    };
    let mut stop = pin!(stop);

    let dir = std::path::absolute(arguments.data_dir.clone().unwrap_or_else(default_data_dir))?;
    check_data_dir(&dir)?;
    let _lock = lock(&dir)?;

    // Fail before the database starts, whose shutdown would bury this error in warnings.
    let listen = arguments.listen;
    drop(TcpListener::bind(listen).await.with_context(|| {
        format!(
            "cannot listen on {listen}; stop the other server, or pass --listen, as in: \
             make run ARGS=\"--listen 127.0.0.1:50052\""
        )
    })?);

    // A tunnel forwards to a fixed port, so there is no fallback to another one.
    let tunnel_target = arguments.inbox.unwrap_or(DEFAULT_INBOX_ADDRESS);
    // For `reload`. The port stays reserved until the server needs it.
    let admin = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let settings = Settings {
        listen: arguments.listen,
        admin: admin.local_addr()?,
        inbox: arguments.public_url.clone().map(|url| (tunnel_target, url)),
        has_external_database: false,
        has_ntfy: arguments.ntfy.is_some(),
        has_personal_topics: false,
        has_single_proxy_user: true,
    };
    write_installation(&dir, &arguments)?;
    let config = write_config(&dir, &settings, arguments.extra_config.as_deref())?;
    if config.inbox.is_some() && arguments.public_url.is_none() && arguments.inbox.is_some() {
        bail!("--inbox conflicts with [inbox] in --extra-config; set inbox.listen there instead");
    }

    let data_dir = dir.join(DATA_DIR);
    let database = tokio::select! {
        database = start_database(&data_dir, IfMissing::Create) => database?,
        () = &mut stop => return Ok(()),
    };
    if database.is_new && dir.join(CHECKPOINT_FILE).exists() {
        // With the checkpoints of an earlier database, the server would refuse this one.
        fs::remove_file(dir.join(CHECKPOINT_FILE))?;
    }
    // The migration's log lines would bury the instructions below. Its errors are still reported.
    database.migrate().with_subscriber(NoSubscriber::new()).await.with_context(|| {
        format!("cannot use {}; to start without its data, pass another --data-dir", dir.display())
    })?;

    let (inbox, link) = match &config.inbox {
        Some(_) => None,
        None => {
            let listener = bind_inbox(arguments.inbox).await?;
            Some(inbox_with_link(listener, read_token(&dir, FIRST_APPROVER)?)?)
        }
    }
    .unzip();

    let on_listening = async |address: SocketAddr| {
        let environment = environment(address, &dir)?;
        println!("listening on {address}\ndata in {}", dir.display());
        if let Some(link) = &link {
            println!("inbox {link}\n");
            println!("Open the link to decide as {FIRST_APPROVER}. It works once, within an hour.");
        }
        if let Some(inbox) = &config.inbox {
            let url = &inbox.public_url;
            let tunnel = match arguments.public_url {
                Some(_) => format!(", through your tunnel to http://{tunnel_target}"),
                None => String::new(),
            };
            println!("inbox {}{tunnel}\n", url.join("/"));
            if inbox.has_passkeys() {
                let principal = Principal::new(PASSKEYS, FIRST_APPROVER).map_err(Error::msg)?;
                let owner = OwnerStore::new(&config, None)?;
                print_invitation(&owner.store, &config, url, &principal).await?;
            }
        }
        welcome(&dir, &environment)
    };

    let serving = async {
        drop(admin);
        serve(&config, inbox, on_listening, stop).await
    };
    with_database(&database, serving).await
}

fn check_data_dir(dir: &Path) -> Result<()> {
    if dir.join(CONFIG_FILE).exists() {
        bail!(
            "{} contains an installation, to which dev would add sample tokens; run `serve` there",
            dir.display()
        );
    }
    if let Err(why) = check_path(&dir.join(DATA_DIR)) {
        // The home directory's name is the usual cause, so the example is outside it.
        bail!(
            "{why}. Pass --data-dir, as in: \
             make run ARGS=\"--data-dir /var/tmp/approvals-$(id -u)\""
        );
    }
    Ok(())
}

/// Waits until the terminal is closed. Without a terminal, SIGHUP only reloads the policy and the
/// tokens.
fn closed_terminal() -> Result<impl Future<Output = ()>> {
    let mut hangup = signal(SignalKind::hangup())?;
    let has_terminal = io::stdout().is_terminal();
    Ok(async move {
        while hangup.recv().await.is_some() {
            if has_terminal && !io::stdout().is_terminal() {
                return;
            }
        }
    })
}

/// Writes the sample tokens, the keys and the policy, but keeps those that exist.
fn write_installation(dir: &Path, arguments: &DevArgs) -> Result<()> {
    if !dir.join(TOKENS_FILE).exists() {
        for NewFile { name, content } in templates::token_files(SAMPLE_TOKENS)? {
            write_in(dir, &name, &content)?;
        }
    }
    let redaction_key = templates::redaction_key();
    if !dir.join(&redaction_key.name).exists() {
        write_in(dir, &redaction_key.name, &redaction_key.content)?;
    }
    let [private_key, public_key] = templates::evidence_keys("localhost")?;
    if !dir.join(&private_key.name).exists() {
        write_in(dir, &public_key.name, &public_key.content)?;
        write_in(dir, &private_key.name, &private_key.content)?;
    }
    if !dir.join(POLICY_FILE).exists() {
        write_in(dir, POLICY_FILE, SAMPLE_POLICY)?;
    }
    if let Some(topic) = &arguments.ntfy {
        write_in(dir, NTFY_FILE, topic)?;
    }
    Ok(())
}

fn write_in(dir: &Path, name: &str, content: &str) -> io::Result<()> {
    write_private(&dir.join(name), content.trim_end())
}

/// Writes the configuration, followed by the sections of `extra_file`, and loads it.
fn write_config(dir: &Path, settings: &Settings, extra_file: Option<&Path>) -> Result<Config> {
    let file = dir.join(DEV_CONFIG_FILE);
    let how_to_change =
        "`dev` overwrites this file at each start. Add sections with --extra-config.";
    let own = templates::config(settings, how_to_change);
    write_private(&file, own.trim_end())?;
    let config = Config::load_without_environment(&file).map_err(Error::msg)?;
    let Some(extra_file) = extra_file else { return Ok(config) };

    // Our own sections have loaded, so any further error is in the user's file.
    let name = extra_file.display();
    let extra = text_file::read(extra_file).with_context(|| format!("cannot read {name}"))?;
    let own_lines = own.lines().count();
    let combined = own + &extra;
    if let Err(FileError { line, message }) = document::parse::<toml::Table>(&combined) {
        bail!("{name}: {}", FileError { line: line.saturating_sub(own_lines), message });
    }
    write_private(&file, combined.trim_end())?;
    Config::load_without_environment(&file).map_err(|error| {
        let error = error.to_string();
        anyhow!("{name}: {}", error.trim_start_matches(&format!("{}: ", file.display())))
    })
}

async fn bind_inbox(address: Option<SocketAddr>) -> Result<TcpListener> {
    let listener = match address {
        Some(address) => TcpListener::bind(address).await,
        None => match TcpListener::bind(DEFAULT_INBOX_ADDRESS).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                TcpListener::bind("127.0.0.1:0").await
            }
            bound => bound,
        },
    };
    listener.context("cannot listen for the inbox page")
}

/// Settings for a local inbox page, and a link that signs in the holder of a token.
fn inbox_with_link(listener: TcpListener, token: String) -> Result<(inbox::Settings, String)> {
    let public_url = format!("http://{}", listener.local_addr()?);
    let public_url =
        PublicUrl::try_from(public_url).map_err(|why| anyhow!("the page's URL {why}"))?;
    let (link, path) = OneTimeLink::new(token, LOGIN_LINK_TTL);
    let url = public_url.join(&path);
    let login = LoginMethod::OneTimeLink(link);
    let handler_pool = inbox::HandlerPool::start()?;
    Ok((inbox::Settings { listener, public_url, login, handler_pool }, url))
}

/// Creates the directory and locks it, since two processes cannot share the database.
fn lock(dir: &Path) -> Result<File> {
    if !dir.exists() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }
    let metadata = fs::symlink_metadata(dir)?;
    let ours = metadata.is_dir() && metadata.uid() == geteuid().as_raw();
    if !ours || metadata.mode() & 0o022 != 0 {
        bail!(
            "{} must be a directory that you own and that nobody else can write to",
            dir.display()
        );
    }
    let mut options = OpenOptions::new();
    let lock =
        options.write(true).create(true).truncate(false).mode(0o600).open(dir.join("lock"))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(fs::TryLockError::WouldBlock) => {
            bail!("another dev process is using {}", dir.display())
        }
        Err(fs::TryLockError::Error(error)) => Err(error.into()),
    }
}

fn secret_file(dir: &Path, subject: &str) -> PathBuf {
    dir.join(templates::token_file(subject))
}

fn read_token(dir: &Path, subject: &str) -> Result<String> {
    let file = secret_file(dir, subject);
    let token = text_file::read(&file);
    Ok(token.with_context(|| format!("cannot read {}", file.display()))?.trim().to_owned())
}

fn quoted(path: &Path) -> String {
    shell::quote(&path.to_string_lossy())
}

/// Writes a shell environment file with the directory of both programs, the server's address and
/// the credentials.
fn environment(address: SocketAddr, dir: &Path) -> Result<PathBuf> {
    let backend = read_token(dir, BACKEND)?;
    let person = read_token(dir, FIRST_APPROVER)?;
    let executable_path = config::executable_path();
    let bin_dir = executable_path.parent().unwrap_or(Path::new("."));
    let text = format!(
        "export PATH={}:$PATH\nexport APPROVAL_AUTHORITY_SERVER={address}\n\
         export APPROVAL_AUTHORITY_TOKEN_FILE={}\nexport BACKEND_TOKEN_FILE={}\n\
         export AGENT_TOKEN_FILE={}\nexport APPROVAL_AUTHORITY_DEV_CONFIG={}\n\
         export BACKEND={backend}\nexport PERSON={person}",
        quoted(bin_dir),
        quoted(&secret_file(dir, FIRST_APPROVER)),
        quoted(&secret_file(dir, BACKEND)),
        quoted(&secret_file(dir, AGENT)),
        quoted(&dir.join(DEV_CONFIG_FILE)),
    );
    let file = dir.join("env");
    write_private(&file, &text)?;
    Ok(file)
}

/// Prints the next steps.
fn welcome(dir: &Path, environment: &Path) -> Result<()> {
    if !config::executable_path().with_file_name(Program::Ctl.name()).exists() {
        println!("\nThe commands below need approvalctl. Install it if it is not on your PATH.");
    }
    let policy = dir.join(POLICY_FILE);
    // Another policy may refuse these commands.
    let next_step = if text_file::read(&policy)?.trim_end() == SAMPLE_POLICY.trim_end() {
        format!(
            "Then ask as the backend, approve as {FIRST_APPROVER}, and ask again:

approvalctl require --token-file \"$BACKEND_TOKEN_FILE\" w1 delete_workspace
approvalctl approve w1
approvalctl require --token-file \"$BACKEND_TOKEN_FILE\" w1 delete_workspace"
        )
    } else {
        format!(
            "In your policy, {FIRST_APPROVER} is tokens:{FIRST_APPROVER}, and $BACKEND_TOKEN_FILE \
             is the token of tokens:{BACKEND}."
        )
    };
    println!(
        r#"
Paste this line into another terminal, to use approvalctl as {FIRST_APPROVER}:

. {environment}

{next_step}

The policy is {policy}.
Ctrl-C stops the server; the data is kept."#,
        environment = quoted(environment),
        policy = policy.display(),
    );
    Ok(())
}
