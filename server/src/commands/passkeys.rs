//! `passkeys`. These commands work directly in the database, as the schema's owner, so that no call
//! to a server can add a passkey.

use std::{collections::BTreeSet, path::Path};

use anyhow::{Context, Error, Result, anyhow, bail};
use approval_api::{
    escape::quoted,
    names::{OnBehalfOf, Principal},
};
use approval_core::approval::{EntryKind, EventKind, stop::is_everywhere};
use approval_display as display;
use approval_engine::{auth::PASSKEYS, executor::Executor};
use approval_inbox::auth::passkeys;
use approval_policy::Policy;
use approval_service::urls::PublicUrl;
use approval_store::{
    Store, StoreError,
    passkeys::{PasskeyRecord, PasskeyState},
    removed_passkeys::PasskeyEffect,
};
use jiff::Timestamp;
use uuid::Uuid;

use super::{
    edit::apply,
    files::read_policy,
    init::print_topics,
    installation::{Installation, NOT_RELOADED, NewTopic},
    open_store::{OwnerStore, open_as_owner},
    qr_code::qr_code,
    removals::{self, Removal},
};
use crate::config::Config;

/// Arguments of `passkeys invite`.
#[derive(clap::Args)]
pub(super) struct InviteArgs {
    /// The person to invite. The policy must give passkeys:NAME a role.
    name: String,
}

#[derive(clap::Subcommand)]
pub(super) enum PasskeysCommand {
    /// Invite a person to create a passkey. Prints a link and a QR code that work once, within 24
    /// hours, and cancels that person's unused invitations. Needs the schema owner's login.
    #[command(after_help = "Examples:\n  approval-authority passkeys invite alice")]
    Invite(InviteArgs),
    /// List the passkeys and the open invitations.
    #[command(after_help = "\
Examples:
  approval-authority passkeys list
  approval-authority passkeys list --export > passkeys.json")]
    List {
        /// Print all public keys as JSON, including removed ones, for `approvalctl verify
        /// --passkeys`.
        #[arg(long)]
        export: bool,
    },
    /// Remove a passkey, close its sessions, void its approvals and list what was done with it; or
    /// cancel an invitation. Replaces its owner's ntfy topic. Needs the schema owner's login.
    #[command(after_help = "\
Examples:
  approval-authority passkeys remove 6f1c0a52-93d4-4b7e-8a15-2c9e7d40b3f8
  approval-authority passkeys remove alice")]
    Remove {
        /// An id from `passkeys list`, or a name to remove all passkeys and invitations of that
        /// person.
        #[arg(value_name = "ID|NAME")]
        target: String,
        /// Keep the person's ntfy topic, because no device that subscribes to it was lost.
        #[arg(long)]
        keep_topic: bool,
    },
}

async fn invite(arguments: InviteArgs, config_file: &Path) -> Result<()> {
    let (config, owner) = open(config_file).await?;
    let inbox = config.inbox.as_ref().filter(|inbox| inbox.has_passkeys());
    let inbox =
        inbox.context("invitations need inbox.login = \"passkeys\" in the configuration")?;
    let principal = principal(&arguments.name)?;
    check_policy(&config, &principal)?;
    print_invitation(&owner.store, &config, &inbox.public_url, &principal).await
}

/// Creates an invitation, and prints its QR code and its link. The link is the last line.
pub(super) async fn print_invitation(
    owner: &Store,
    config: &Config,
    public_url: &PublicUrl,
    principal: &Principal,
) -> Result<()> {
    // An earlier link may have gone to the wrong person.
    let cancelled = owner.cancel_invitations(principal).await.map_err(as_owner)?;
    record_removed_passkeys(owner, config, principal).await?;

    let secret = passkeys::InvitationSecret::random();
    let id = owner.invite(principal, &secret.hash()).await.map_err(as_owner)?;
    let link = secret.link(public_url, id);
    let name = principal.subject();
    print_line!("{}\n", qr_code(&link)?);
    if cancelled > 0 {
        print_line!("Cancelled the unused invitation of {name}: earlier links no longer work.");
    }
    print_line!("Ask {name} to scan this code with their phone, or send them the link privately.");
    print_line!("It works once, within 24 hours. Anyone who has it can sign in as {name}.\n");
    print_line!("{link}");
    Ok(())
}

/// A server removes the passkeys of a principal without a role, but only in the database. Unless
/// that is recorded before the name gets a new holder, a restore gives their roles to the old keys.
async fn record_removed_passkeys(owner: &Store, config: &Config, name: &Principal) -> Result<()> {
    let keys = owner.logins().passkeys(Some(name)).await?;
    let unrecorded = keys
        .iter()
        .filter(|key| key.state == PasskeyState::Removed)
        .map(|key| Removal::Passkey { id: key.id })
        .filter(|removal| !removals::is_recorded(config, removal));
    removals::record(config, unrecorded.collect());
    Ok(())
}

pub(super) async fn run(command: PasskeysCommand, config: &Path) -> Result<()> {
    match command {
        PasskeysCommand::Invite(arguments) => invite(arguments, config).await,
        PasskeysCommand::List { export: false } => list(&open(config).await?.1.store).await,
        PasskeysCommand::List { export: true } => {
            let keys = passkeys::public_keys(&open(config).await?.1.store.logins()).await?;
            print_line!("{}", serde_json::to_string_pretty(&keys)?);
            Ok(())
        }
        PasskeysCommand::Remove { target, keep_topic } => remove(config, &target, keep_topic).await,
    }
}

async fn list(store: &Store) -> Result<()> {
    let mut records = store.logins().passkeys(None).await?;
    records.retain(is_usable);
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

async fn remove(config_file: &Path, target: &str, keep_topic: bool) -> Result<()> {
    let (config, owner) = open(config_file).await?;
    let id = Uuid::try_parse(target).ok();
    let person = principal(target).ok();
    let mut records = owner.store.logins().passkeys(None).await?;
    // Keys that are already removed count, too, so that an interrupted command can be repeated.
    records.retain(|record| {
        (Some(record.id) == id || Some(&record.principal) == person.as_ref())
            && (is_usable(record) || record.register_time.is_some())
    });
    if records.is_empty() {
        bail!(
            "no passkey or invitation has the id or name {}; see `passkeys list`",
            quoted(target)
        );
    }

    // A broken policy file must not delay the removal. It only affects titles, and who counts as
    // one person, which servers check again.
    let policy = read_policy(&config.policy.file).ok();
    remove_records(&owner.store, &config, &records, policy.as_ref()).await?;
    // `person` locks the files before the database.
    drop(owner);

    let has_topics = config.notify.iter().any(|endpoint| endpoint.topics_file.is_some());
    match records.iter().find(|record| record.register_time.is_some()) {
        Some(key) if has_topics && !keep_topic => replace_topic(config_file, &key.principal)
            .await
            .context("the passkey is removed, but its device still gets notifications"),
        Some(_) | None => Ok(()),
    }
}

/// A lost phone would otherwise keep receiving the person's notifications.
async fn replace_topic(config_file: &Path, person: &Principal) -> Result<()> {
    let installation = Installation::open(config_file)?;
    let name = person.subject();
    let principals = std::slice::from_ref(person);
    let topics = installation.replace_topics(name, principals, NewTopic::IfOneWasRemoved)?;
    if topics.removed.is_empty() {
        return Ok(());
    }
    removals::record(&installation.config, topics.removed);
    apply(topics.edits)?;
    let reloaded = installation.reload().await.context(NOT_RELOADED);
    print_topics(name, &topics.added);
    reloaded
}

/// Removes passkeys and invitations, voids their approving verdicts, and prints what was done with
/// them.
pub(super) async fn remove_records(
    owner: &Store,
    config: &Config,
    records: &[PasskeyRecord],
    policy: Option<&Policy>,
) -> Result<()> {
    let ids: Vec<Uuid> = records.iter().map(|record| record.id).collect();
    owner.remove_passkeys(&ids).await.map_err(as_owner)?;
    removals::record(config, ids.iter().map(|id| Removal::Passkey { id: *id }).collect());
    for record in records {
        let done = if is_usable(record) { "removed" } else { "already removed" };
        print_line!("{done} {}  {}  {}", record.id, record.principal.subject(), describe(record));
    }
    let people = policy.map(|policy| policy.people().clone()).unwrap_or_default();
    let voided = Executor::new(owner.clone()).void_verdicts(&ids, people).await;
    voided.context("requests may still show the removed verdicts; run this command again")?;
    let effects = owner.passkey_effects(&ids).await?;
    if effects.is_empty() {
        print_line!("The log has no open request or operation that depends on a removed key.");
    } else {
        print_line!("\nWhat depends on a removed key, newest first:");
    }
    for effect in &effects {
        print_line!("{}", describe_effect(owner, effect, policy).await?);
    }
    Ok(())
}

async fn describe_effect(
    store: &Store,
    effect: &PasskeyEffect,
    policy: Option<&Policy>,
) -> Result<String> {
    let PasskeyEffect { namespace, kind, id, workspace_id, requester, time } = effect;
    let what = match kind {
        EntryKind::Approval(EventKind::VerdictVoided) => "verdict voided",
        EntryKind::Approval(EventKind::Revoked) => "approval revoked",
        EntryKind::Approval(EventKind::Approved) => "quorum without it",
        EntryKind::Approval(EventKind::Consumed) => "operation ran",
        EntryKind::Approval(EventKind::DenialLifted) => "denial lifted",
        EntryKind::Resumed => "stop resumed",
        _ => "other event",
    };

    let title = match (store.approval(namespace, *id).await?, policy) {
        (Some(approval), Some(policy)) => policy.title(&approval.request.operation),
        (Some(approval), None) => {
            format!("{} in {}", approval.request.operation.action, quoted(workspace_id.as_str()))
        }
        (None, _) => {
            let workspace = if is_everywhere(workspace_id) { "" } else { workspace_id.as_str() };
            let scope = display::StopScope {
                namespace: None,
                workspace_id: workspace,
                workspace_name: "",
                workspace_unregistered: false,
                requester: requester.as_ref().map_or("", OnBehalfOf::as_str),
            };
            scope.to_string()
        }
    };

    let time = time.strftime("%F %T UTC");
    Ok(format!("{time}  {what:17}  {id}  {namespace}: {}", display::title_line(&title)))
}

/// Whether a passkey can sign in, or an invitation can be used.
pub(super) fn is_usable(record: &PasskeyRecord) -> bool {
    match record.state {
        PasskeyState::Invited | PasskeyState::Registered => true,
        PasskeyState::Expired | PasskeyState::Removed => false,
    }
}

fn describe(record: &PasskeyRecord) -> String {
    match record.register_time {
        Some(registered) => {
            let used = record.use_time.unwrap_or(registered);
            let name = quoted(&record.name);
            format!(
                "passkey {name}, registered {}, last used {}",
                format_time(registered),
                format_time(used)
            )
        }
        None => format!("invitation, expires {}", format_time(record.expire_time)),
    }
}

fn format_time(time: Timestamp) -> String {
    time.strftime("%F %R UTC").to_string()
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
    let policy = read_policy(&config.policy.file)?;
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
        config.policy.file.display()
    )
}
