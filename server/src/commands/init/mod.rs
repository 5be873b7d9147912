//! `init`: writes a working installation into the current directory.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use anyhow::{Context, Result, anyhow, bail};
use approval_service::urls::PublicUrl;
use approval_store::{
    StoreConfig,
    postgres::{self, Installation, postgres_search_paths},
    schema::role::create_service_login,
};
use nix::unistd::{User, geteuid};
use reqwest::Url;

use self::{
    names::{Approver, passkey_url},
    templates::{
        CADDYFILE, CHECKPOINT_FILE, CONFIG_FILE, DATA_DIR, DATABASE_URL_FILE, NTFY_FILE, NewFile,
        OWNER_URL_FILE, POLICY_FILE, PUBLIC_KEY_FILE, Settings, TOPICS_FILE,
    },
};
use super::qr_code::qr_code;

pub(super) mod names;
pub(super) mod templates;

/// Arguments of `init`.
#[derive(clap::Args)]
pub(super) struct InitArgs {
    /// The public URL of this server, such as https://approvals.example.com
    #[arg(value_parser = passkey_url)]
    url: PublicUrl,
    /// A person who can approve; can be repeated.
    #[arg(long = "approver", value_name = "NAME", required = true, value_parser = Approver::parse)]
    approvers: Vec<Approver>,
    /// Notify phones through this ntfy server, with a random topic for each person. That server
    /// can read the notifications.
    #[arg(long, value_name = "URL")]
    ntfy: Option<String>,
    /// Use this PostgreSQL database instead of a private one. The login must own the database and
    /// be able to create roles.
    #[arg(long, value_name = "URL")]
    database: Option<String>,
}

pub(super) async fn run(arguments: InitArgs) -> Result<()> {
    let InitArgs { url, approvers, ntfy, database } = arguments;
    let mut seen = approvers.iter().enumerate();
    if let Some((_, name)) = seen.find(|(index, name)| approvers[..*index].contains(name)) {
        bail!("--approver {name} is given twice");
    }
    let ntfy = ntfy.as_deref().map(names::ntfy_server).transpose();
    let ntfy = ntfy.map_err(|why| anyhow!("--ntfy {why}"))?;

    let topics: Vec<String> = approvers.iter().map(|_| names::random_topic()).collect();
    let listen = free_address(50051, &url)?;
    let inbox = free_address(8080, &url)?;
    let settings = Settings {
        listen,
        admin: free_address(9464, &url)?,
        inbox: Some((inbox, url.clone())),
        has_external_database: database.is_some(),
        has_ntfy: ntfy.is_some(),
        has_personal_topics: true,
        has_single_proxy_user: false,
    };

    let mut files = vec![
        NewFile::new(
            CONFIG_FILE,
            &templates::config(&settings, "Restart the server after a change."),
        ),
        NewFile::new(POLICY_FILE, &templates::policy(&approvers)),
        NewFile::new(CADDYFILE, &templates::caddyfile(&url, listen, inbox)),
    ];
    files.extend(templates::tokens(&approvers)?);
    files.push(templates::redaction_key());
    files.extend(templates::evidence_keys(host(&url))?);
    if let Some(server) = &ntfy {
        let entries = approvers.iter().zip(&topics);
        let entries: Vec<String> =
            entries.map(|(name, id)| templates::topic(&name.to_string(), id)).collect();
        files.push(NewFile::new(NTFY_FILE, server.as_str()));
        files.push(NewFile::new(TOPICS_FILE, &entries.join("\n")));
    }
    refuse_existing(&files)?;

    let dir = std::path::absolute(".")?;
    match database {
        Some(owner_url) => files.extend(database_logins(owner_url).await?),
        None => postgres::check_path(&dir.join(DATA_DIR))?,
    }
    create_all(&files)?;

    let written: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
    print_line!("Wrote {}.", written.join(", "));
    let (pg_bin, path) = postgres_search_paths();
    if !settings.has_external_database
        && let Err(missing) = Installation::find(pg_bin, &path)
    {
        print_line!("\nBefore you continue: {missing}.");
    }
    print_next_steps(&url, &approvers, ntfy.as_ref(), &topics);
    Ok(())
}

fn host(url: &PublicUrl) -> &str {
    url.url().host_str().unwrap_or_default()
}

/// The first free port on loopback, from the usual one upwards. If the port were in use, Caddy
/// would expose an unrelated service.
fn free_address(usual_port: u16, public_url: &PublicUrl) -> Result<SocketAddr> {
    let ports =
        (usual_port..usual_port + 100).filter(|port| Some(*port) != public_url.url().port());
    let mut addresses = ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let free = addresses.find(|address| TcpListener::bind(address).is_ok());
    free.with_context(|| format!("cannot listen on port {usual_port} or the ports after it"))
}

/// Refuses to overwrite files. Also refuses the files that only some installations have, or that
/// the server writes later.
fn refuse_existing(files: &[NewFile]) -> Result<()> {
    let names = files.iter().map(|file| file.name.as_str());
    let names = names.chain([DATA_DIR, CHECKPOINT_FILE, DATABASE_URL_FILE, OWNER_URL_FILE]);
    let existing: Vec<&str> = names.filter(|name| fs::symlink_metadata(name).is_ok()).collect();
    if !existing.is_empty() {
        bail!(
            "this directory already has {}, and init never overwrites files; run it in an empty \
             directory",
            existing.join(", ")
        );
    }
    Ok(())
}

/// Prepares an external database, and returns the files with its two logins.
async fn database_logins(owner_url: String) -> Result<[NewFile; 2]> {
    let owner = StoreConfig::new(owner_url, 1);
    let service_url = create_service_login(&owner).await.context(
        "cannot set up --database, whose login must own the database and be able to create roles",
    )?;
    Ok([NewFile::new(DATABASE_URL_FILE, &service_url), NewFile::new(OWNER_URL_FILE, &owner.url)])
}

/// Creates all files or none, so that `init` can be repeated after a failure.
fn create_all(files: &[NewFile]) -> Result<()> {
    let mut created = Vec::new();
    let written = files.iter().try_for_each(|file| {
        create(file, &mut created).with_context(|| format!("cannot write {}", file.name))
    });
    if written.is_err() {
        for name in created {
            // The first error is the one to report.
            drop(fs::remove_file(name));
        }
    }
    written?;
    Ok(File::open(".")?.sync_all()?)
}

/// Adds the name to `created` as soon as the file exists, even if writing it then fails.
fn create(NewFile { name, content }: &NewFile, created: &mut Vec<String>) -> io::Result<()> {
    let mode = if name == CADDYFILE { 0o644 } else { 0o600 };
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(name)?;
    created.push(name.clone());
    // Some verifiers refuse a public key with a final newline.
    let end = if name == PUBLIC_KEY_FILE { "" } else { "\n" };
    write!(file, "{content}{end}")?;
    file.sync_all()
}

fn print_next_steps(
    url: &PublicUrl,
    approvers: &[Approver],
    ntfy: Option<&Url>,
    topics: &[String],
) {
    print_line!("\nStart the server and Caddy:\n\n  approval-authority serve &\n  caddy start");
    print_line!("\nInvite each approver to create a passkey:\n");
    for name in approvers {
        print_line!("  approval-authority passkeys invite {name}");
    }
    for (name, topic) in approvers.iter().zip(topics) {
        let topic = ntfy.map(|server| (server.clone(), topic.clone()));
        print_setup(url, name, topic.as_slice(), Path::new(&templates::token_file(&name.agent())));
    }
    let user = User::from_uid(geteuid()).ok().flatten();
    let user = user.map_or_else(|| "USER".to_owned(), |user| user.name);
    print_line!(
        "\nAnyone who can read this directory can approve. No agent may run as {user} here, or \
         have an SSH key that logs in as {user}."
    );
}

/// Prints what a person needs for their phone and their laptop. `topics` have their ntfy servers.
pub(super) fn print_setup(
    url: &PublicUrl,
    name: &Approver,
    topics: &[(Url, String)],
    token: &Path,
) {
    print_topics(&name.to_string(), topics);
    print_line!(
        "\nSend {name} the token in {} privately. This asks for it on {name}'s laptop:\n\n  \
         approvalctl connect {} --workspace {name} --user {name}",
        token.display(),
        url.join("")
    );
}

/// Prints the links to each topic, and a QR code. Only the Android app opens `ntfy:` links.
pub(super) fn print_topics(name: &str, topics: &[(Url, String)]) {
    for (server, topic) in topics {
        // Without the token that the URL may hold.
        let origin = server.origin().ascii_serialization();
        let link = format!("{origin}{}/{topic}", server.path().trim_end_matches('/'));
        print_line!(
            "\nSubscribe to this topic in the ntfy app on {name}'s phone, and keep it secret:\n\n  \
             {link}"
        );
        if let Some(address) = link.strip_prefix("https://") {
            print_line!("  ntfy://{address}  (opens the Android app)");
        }
        if let Ok(code) = qr_code(&link) {
            print_line!("\n{code}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_that_is_in_use_or_public_is_skipped() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let url = passkey_url(&format!("http://localhost:{}", port + 1)).unwrap();
        assert!(free_address(port, &url).unwrap().port() > port + 1);
    }
}
