//! `passkeys`. These commands work directly in the database, as the schema's owner, so that no call
//! to a server can add a passkey.

use std::{
    collections::BTreeSet,
    io::{IsTerminal, stdout},
    path::{Path, PathBuf},
};

use anyhow::{Context, Error, Result, anyhow, bail};
use approval_api::{escape::quoted, names::Principal};
use approval_command::files;
use approval_core::policy::file;
use approval_engine::auth::PASSKEYS;
use approval_store::{
    Store, StoreError,
    passkeys::{PasskeyRecord, PasskeyState},
};
use jiff::Timestamp;
use qrcode::{EcLevel, QrCode, render::unicode::Dense1x2};
use uuid::Uuid;

use super::open_store::{OwnerStore, open_as_owner};
use crate::{
    config::{Config, PublicUrl},
    inbox::auth::passkeys,
};

/// Arguments of `passkeys invite`.
#[derive(clap::Args)]
pub(super) struct InviteArgs {
    /// The person to invite. The policy must give passkeys:NAME a role.
    name: String,
    /// The configuration file.
    #[arg(long, default_value = "approval-authority.toml")]
    config: PathBuf,
}

#[derive(clap::Subcommand)]
pub(super) enum PasskeysCommand {
    /// Invite a person to create a passkey. Prints a link and a QR code that work once, within 24
    /// hours. Needs the schema owner's login.
    #[command(after_help = "Examples:\n  approval-authority passkeys invite alice")]
    Invite(InviteArgs),
    /// List the passkeys and the open invitations.
    #[command(after_help = "\
Examples:
  approval-authority passkeys list
  approval-authority passkeys list --export >passkeys.json")]
    List {
        /// Print all public keys as JSON, including removed ones, for `approvalctl verify
        /// --passkeys`.
        #[arg(long)]
        export: bool,
        /// The configuration file.
        #[arg(long, default_value = "approval-authority.toml")]
        config: PathBuf,
    },
    /// Remove a passkey and close its sessions, or cancel an invitation. Needs the schema owner's
    /// login.
    #[command(after_help = "\
Examples:
  approval-authority passkeys remove 6f1c0a52-93d4-4b7e-8a15-2c9e7d40b3f8
  approval-authority passkeys remove alice")]
    Remove {
        /// An id from `passkeys list`, or a name to remove all passkeys and invitations of that
        /// person.
        #[arg(value_name = "ID|NAME")]
        target: String,
        /// The configuration file.
        #[arg(long, default_value = "approval-authority.toml")]
        config: PathBuf,
    },
}

async fn invite(arguments: InviteArgs) -> Result<()> {
    let (config, owner) = open(&arguments.config).await?;
    let inbox = config.inbox.as_ref().filter(|inbox| inbox.has_passkeys());
    let inbox =
        inbox.context("invitations need inbox.login = \"passkeys\" in the configuration")?;
    let principal = principal(&arguments.name)?;
    check_policy(&config, &principal)?;
    print_invitation(&owner.store, &inbox.public_url, &principal).await
}

/// Creates an invitation, and prints its QR code and its link. The link is the last line.
pub(super) async fn print_invitation(
    owner: &Store,
    public_url: &PublicUrl,
    principal: &Principal,
) -> Result<()> {
    let link = passkeys::invite(owner, public_url, principal).await.map_err(as_owner)?;
    let name = principal.subject();
    print_line!("{}\n", qr_code(&link)?);
    print_line!("Ask {name} to scan this code with their phone, or send them the link privately.");
    print_line!("It works once, within 24 hours. Anyone who has it can sign in as {name}.\n");
    print_line!("{link}");
    Ok(())
}

pub(super) async fn run(command: PasskeysCommand) -> Result<()> {
    match command {
        PasskeysCommand::Invite(arguments) => invite(arguments).await,
        PasskeysCommand::List { export: false, config } => {
            list(&open(&config).await?.1.store).await
        }
        PasskeysCommand::List { export: true, config } => {
            let keys = passkeys::public_keys(&open(&config).await?.1.store).await?;
            print_line!("{}", serde_json::to_string_pretty(&keys)?);
            Ok(())
        }
        PasskeysCommand::Remove { target, config } => {
            remove(&open(&config).await?.1.store, &target).await
        }
    }
}

async fn list(store: &Store) -> Result<()> {
    let records = usable(store).await?;
    if records.is_empty() {
        print_line!("No passkeys. Invite someone with `approval-authority passkeys invite NAME`.");
    }
    let width = records.iter().map(|record| record.principal.subject().chars().count()).max();
    let width = width.unwrap_or_default();
    for record in &records {
        print_line!("{}  {:width$}  {}", record.id, record.principal.subject(), describe(record));
    }
    Ok(())
}

async fn remove(owner: &Store, target: &str) -> Result<()> {
    let (id, person) = (Uuid::try_parse(target).ok(), principal(target).ok());
    let mut records = usable(owner).await?;
    records.retain(|record| Some(record.id) == id || Some(&record.principal) == person.as_ref());
    if records.is_empty() {
        bail!(
            "no passkey or invitation has the id or name {}; see `passkeys list`",
            quoted(target)
        );
    }
    let ids: Vec<Uuid> = records.iter().map(|record| record.id).collect();
    owner.remove_passkeys(&ids).await.map_err(as_owner)?;
    for record in &records {
        print_line!("removed {}  {}  {}", record.id, record.principal.subject(), describe(record));
    }
    Ok(())
}

/// The passkeys that can sign in, and the invitations that can be used.
async fn usable(store: &Store) -> Result<Vec<PasskeyRecord>> {
    let mut records = store.passkeys(None).await?;
    records.retain(|record| match record.state {
        PasskeyState::Invited | PasskeyState::Registered => true,
        PasskeyState::Expired | PasskeyState::Removed => false,
    });
    Ok(records)
}

fn describe(record: &PasskeyRecord) -> String {
    let time = |time: Timestamp| time.strftime("%F %R UTC").to_string();
    match record.register_time {
        Some(registered) => {
            let used = record.use_time.unwrap_or(registered);
            format!("passkey, registered {}, last used {}", time(registered), time(used))
        }
        None => format!("invitation, expires {}", time(record.expire_time)),
    }
}

async fn open(config: &Path) -> Result<(Config, OwnerStore)> {
    let config = Config::load(config).map_err(|why| anyhow!(why))?;
    let owner = open_as_owner(&config).await?;
    Ok((config, owner))
}

fn as_owner(failure: StoreError) -> Error {
    match failure {
        StoreError::Denied(_) => Error::from(failure)
            .context("this command needs the schema owner's login in database.url"),
        failure => failure.into(),
    }
}

/// Accepts `alice` and `passkeys:alice`.
fn principal(name: &str) -> Result<Principal> {
    let subject = name.strip_prefix(&format!("{PASSKEYS}:")).unwrap_or(name);
    Principal::new(PASSKEYS, subject).map_err(|why| anyhow!("the name {} {why}", quoted(name)))
}

fn check_policy(config: &Config, principal: &Principal) -> Result<()> {
    let path = config.policy.file.as_ref().context("invitations need policy.file")?;
    let policy = files::read(path, |text| file::parse_with(text, &files::named_by(path)))?;
    let bound = policy.bindings().iter().flat_map(|binding| &binding.principals);
    let names: BTreeSet<&str> =
        bound.filter(|bound| bound.authenticator() == PASSKEYS).map(Principal::subject).collect();
    if names.contains(principal.subject()) {
        return Ok(());
    }
    let others = match Vec::from_iter(names).join(", ") {
        none if none.is_empty() => none,
        names => format!(", or invite one of: {names}"),
    };
    bail!(
        "{} gives {principal} no role; add it to the principals of a binding{others}",
        path.display()
    )
}

/// Draws the light modules, which suits a dark background. On a terminal, escape codes select one.
fn qr_code(link: &str) -> Result<String> {
    let code = QrCode::with_error_correction_level(link, EcLevel::L)
        .map_err(|error| anyhow!("the link is too long for a QR code: {error}"))?;
    let code =
        code.render::<Dense1x2>().dark_color(Dense1x2::Light).light_color(Dense1x2::Dark).build();
    if !stdout().is_terminal() {
        return Ok(code);
    }
    let lines: Vec<String> = code.lines().map(|line| format!("\x1b[97;40m{line}\x1b[0m")).collect();
    Ok(lines.join("\n"))
}
