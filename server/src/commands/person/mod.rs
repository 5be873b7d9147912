//! `person add` and `person remove`. Adding changes all files or none. Removing takes away as much
//! as it can, and reports the rest.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use approval_api::{names::Principal, text_file};
use approval_command::files::{named_by, path_beside};
use approval_engine::{
    auth::{
        PASSKEYS,
        tokens::{self, AUTHENTICATOR, Tokens},
    },
    executor::Executor,
};
use approval_policy::Role;
use approval_store::Store;

use super::{
    edit::{CHANGED_MEANWHILE, Edit, LockedEdits, apply, toml_text},
    files::read_policy,
    init::{names::Approver, print_setup, templates},
    installation::{Installation, NOT_RELOADED, NewTopic},
    open_store::open_as_owner,
    passkeys::{is_usable, print_invitation, remove_records},
    removals::{self, Removal},
    with_causes,
};
use crate::config::Config;

pub(super) mod policy;

const NOT_CHANGED: &str = "nothing was changed";

#[derive(clap::Subcommand)]
pub(super) enum PersonCommand {
    /// Add an approver, with a token for their agent and an ntfy topic. Reloads the server, and
    /// prints an invitation and the command for their laptop. Needs the schema owner's login.
    #[command(after_help = "Examples:\n  approval-authority person add carol")]
    Add(PersonArgs),
    /// Remove a person's roles, tokens, passkeys and ntfy topic. Voids their verdicts, cancels
    /// their agent's requests, and reloads the server. Needs the schema owner's login.
    #[command(after_help = "Examples:\n  approval-authority person remove carol")]
    Remove(PersonArgs),
}

#[derive(clap::Args)]
pub(super) struct PersonArgs {
    /// The person's name, such as carol.
    #[arg(value_parser = Approver::parse)]
    name: Approver,
}

pub(super) async fn run(command: PersonCommand, config: &Path) -> Result<()> {
    match command {
        PersonCommand::Add(PersonArgs { name }) => add(&Installation::open(config)?, &name).await,
        PersonCommand::Remove(PersonArgs { name }) => {
            let installation = Installation::open(config).inspect_err(|_| {
                eprintln!("Nothing was removed. `passkeys remove {name}` needs no valid policy.");
            });
            remove(&installation?, &name).await
        }
    }
}

async fn add(installation: &Installation, name: &Approver) -> Result<()> {
    let config = &installation.config;
    let [policy_file, tokens_file] = access_files(config)?;
    let inbox = config.inbox.as_ref().filter(|inbox| inbox.has_passkeys());
    let url = &inbox.context("`person add` needs inbox.login = \"passkeys\"")?.public_url;
    let principals = policy::standard_principals(name)?;
    let [person, agent] = &principals;

    let token = tokens::new_token();
    let token_file = token_file(installation, name);
    let mut edits = vec![
        Edit::secret(&token_file, &token, tokens_file)
            .with_context(|| format!("cannot write {}", token_file.display()))?,
        Edit::new(policy_file, |text| policy::add(text, name, &named_by(policy_file)))
            .context(NOT_CHANGED)?,
        Edit::new(tokens_file, |text| add_token(text, name, agent, &token)).context(NOT_CHANGED)?,
    ];

    // An earlier person of this name may still know their topic.
    let topics = installation.replace_topics(&name.to_string(), &principals, NewTopic::Always);
    let topics = topics.context(NOT_CHANGED)?;
    edits.extend(topics.edits);

    let owner = open_as_owner(config).await?;
    if owner.store.logins().passkeys(Some(person)).await?.iter().any(is_usable) {
        bail!(
            "{NOT_CHANGED}: {person} still has a passkey or an invitation, which would get the \
             new role; run `passkeys remove {name}` first"
        );
    }

    let edits = LockedEdits::new(edits)?;
    // An earlier person of this name may have been removed by hand.
    cancel_requests(&owner.store, &principals).await?;
    removals::record(config, topics.removed);
    edits.apply()?;

    let reloaded = installation.reload().await.context(NOT_RELOADED);
    print_line!("");
    print_invitation(&owner.store, config, url, person)
        .await
        .with_context(|| format!("{name} was added, but needs `passkeys invite {name}`"))?;
    print_setup(url, name, &topics.added, &token_file);
    reloaded
}

/// Adds the agent's token to the text of a tokens file.
fn add_token(text: &str, name: &Approver, agent: &Principal, token: &str) -> Result<String> {
    ensure!(!parse_tokens(text)?.has(agent), "it already has a token for {agent}");
    let entry = tokens::entry(&name.agent(), token, &[]).map_err(anyhow::Error::msg)?;
    let text = toml_text::append(text, &entry);
    parse_tokens(&text).map(|_| text)
}

async fn remove(installation: &Installation, name: &Approver) -> Result<()> {
    let config = &installation.config;
    let [policy_file, tokens_file] = access_files(config)?;
    let tokens = parse_tokens(&text_file::read(tokens_file)?)?;
    let holders: Vec<Principal> = tokens.holders().cloned().collect();
    let old_text = text_file::read(policy_file)?;
    let policy::Removed { text, principals, obstacle, mut kept_permissions } =
        policy::remove(&old_text, name, &holders, &named_by(policy_file))?;

    let mut steps = RemovalSteps::default();
    steps.record("the tokens", remove_tokens(config, tokens_file, &principals));
    steps.record("the topic", remove_topics(installation, name, &principals));
    let owner = open_as_owner(config).await;
    let passkeys = match &owner {
        Ok(owner) => remove_passkeys(&owner.store, installation, &principals).await,
        Err(error) => Err(anyhow!("{error:#}")),
    };
    steps.record("the passkeys", passkeys);

    let logins = principals.iter().filter(|one| policy::is_external(one));
    removals::record(config, logins.map(|one| Removal::Login { principal: one.clone() }).collect());
    // A repeated command needs the person's entry to know their principals, so it goes last.
    let with_entry = match obstacle {
        Some(_) => text.clone(),
        None => policy::with_entry_of(&text, name, &installation.policy),
    };
    steps.record("the roles", replace_policy(policy_file, &old_text, &with_entry));
    // The token is void, whether or not its file is still there.
    drop(fs::remove_file(token_file(installation, name)));

    // Also for an unknown name, because an earlier command may have ended before these steps.
    steps.record_failure(installation.reload().await.context(NOT_RELOADED));
    if let Ok(owner) = &owner {
        // After the reload, so that the agent cannot make another request.
        steps.record_failure(cancel_requests(&owner.store, &principals).await);
        // Only a hint, so it must not fail the removal.
        drop(print_approvers_without_passkey(&owner.store, policy_file).await);
    }

    if steps.failures.is_empty() && with_entry != text {
        steps.record("the entry in [[people]]", replace_policy(policy_file, &with_entry, &text));
        steps.record_failure(installation.reload().await.context(NOT_RELOADED));
    }
    kept_permissions.extend(steps.failures);

    if let Some(why) = &obstacle {
        print_line!("The policy still names {name}: {why}.");
        print_line!(
            "Fix that, for example with `person add`, and run `person remove {name}` again."
        );
    }
    for issuer in issuers_with_groups(installation) {
        print_line!("Groups of {issuer} have roles, so disable any account of {name} there.");
    }

    if !kept_permissions.is_empty() {
        let done =
            if steps.removed.is_empty() { "nothing".to_owned() } else { steps.removed.join(", ") };
        bail!(
            "{name} is not fully removed: {}. This run removed: {done}",
            kept_permissions.join("; ")
        );
    }
    let is_known = obstacle.is_some() || !steps.removed.is_empty();
    ensure!(is_known, "nobody is named {name}; see `passkeys list`");
    match obstacle {
        Some(_) => print_line!("Removed the credentials of {name}."),
        None => print_line!("Removed {name}."),
    }
    Ok(())
}

/// What `person remove` has done so far. It continues after a failure.
#[derive(Default)]
struct RemovalSteps {
    removed: Vec<&'static str>,
    failures: Vec<String>,
}

impl RemovalSteps {
    /// `step` says whether there was anything to remove.
    fn record(&mut self, what: &'static str, step: Result<bool>) {
        if let Ok(true) = step {
            self.removed.push(what);
        }
        self.record_failure(step.with_context(|| format!("cannot remove {what}")));
    }

    fn record_failure<T>(&mut self, step: Result<T>) {
        if let Err(error) = step {
            self.failures.push(with_causes(&error));
        }
    }
}

/// Returns whether the texts differ. Fails if the file no longer has the text `old`.
fn replace_policy(file: &Path, old: &str, new: &str) -> Result<bool> {
    let edit = Edit::new(file, |current| {
        ensure!(current == old, CHANGED_MEANWHILE);
        policy::parse(new, &named_by(file))?;
        Ok(new.to_owned())
    })?;
    apply(vec![edit])?;
    Ok(new != old)
}

/// Returns whether there were any, like the next two functions.
fn remove_tokens(config: &Config, file: &Path, holders: &[Principal]) -> Result<bool> {
    let mut removed = Vec::new();
    let edit = Edit::new(file, |text| without_tokens(text, holders, &mut removed))?;
    let found = !removed.is_empty();
    removals::record(config, removed);
    apply(vec![edit]).map(|()| found)
}

fn remove_topics(installation: &Installation, name: &Approver, own: &[Principal]) -> Result<bool> {
    let topics = installation.replace_topics(&name.to_string(), own, NewTopic::Never)?;
    let found = !topics.removed.is_empty();
    removals::record(&installation.config, topics.removed);
    apply(topics.edits).map(|()| found)
}

async fn remove_passkeys(
    store: &Store,
    installation: &Installation,
    own: &[Principal],
) -> Result<bool> {
    let mut keys = store.logins().passkeys(None).await?;
    // Keys that are already removed count, too, so that an interrupted command can be repeated.
    keys.retain(|key| {
        own.contains(&key.principal) && (is_usable(key) || key.register_time.is_some())
    });
    if !keys.is_empty() {
        remove_records(store, &installation.config, &keys, Some(&installation.policy)).await?;
    }
    Ok(!keys.is_empty())
}

/// The policy counts them towards its quorums, although they cannot approve.
async fn print_approvers_without_passkey(store: &Store, policy_file: &Path) -> Result<()> {
    let keys = store.logins().passkeys(None).await?;
    for (principal, roles) in read_policy(policy_file)?.named_roles() {
        let has_key = keys.iter().any(|key| key.principal == *principal && is_usable(key));
        if principal.authenticator() == PASSKEYS && roles.contains(&Role::Approver) && !has_key {
            print_line!("{principal} is named as an approver, but has no passkey or invitation.");
        }
    }
    Ok(())
}

/// The policy file and the tokens file.
fn access_files(config: &Config) -> Result<[&Path; 2]> {
    let tokens = config.auth.tokens.as_ref().context("`person` needs auth.tokens.file")?;
    Ok([&config.policy.file, &tokens.file])
}

fn token_file(installation: &Installation, name: &Approver) -> PathBuf {
    path_beside(&installation.config_file, &templates::token_file(&name.agent()))
}

fn without_tokens(text: &str, own: &[Principal], removed: &mut Vec<Removal>) -> Result<String> {
    let text = toml_text::remove_tables(text, "tokens", |token| {
        let holder = Principal::new(AUTHENTICATOR, toml_text::string(token, "subject"));
        let is_own = holder.is_ok_and(|holder| own.contains(&holder));
        removed.extend(is_own.then(|| Removal::of_token(token)));
        is_own
    })?;
    let left = parse_tokens(&text)?;
    ensure!(
        !own.iter().any(|one| left.has(one)),
        "its tokens must be written as [[tokens]] tables"
    );
    Ok(text)
}

async fn cancel_requests(store: &Store, requesters: &[Principal]) -> Result<()> {
    let cancelled = Executor::new(store.clone()).cancel_requests_of(requesters).await;
    match cancelled.context("cannot cancel the open requests; run this command again")? {
        0 => {}
        count => print_line!("Open requests and unused approvals cancelled: {count}."),
    }
    Ok(())
}

/// The authenticators that decide who is in a group with a role.
fn issuers_with_groups(installation: &Installation) -> BTreeSet<String> {
    let bindings = installation.policy.bindings().iter();
    let groups = bindings.flat_map(approval_policy::Binding::group_names);
    let issuers = groups.filter_map(|group| Some(group.split_once(':')?.0.to_owned()));
    issuers.filter(|issuer| issuer != AUTHENTICATOR).collect()
}

fn parse_tokens(text: &str) -> Result<Tokens> {
    Tokens::parse(text).map_err(|errors| {
        anyhow!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    })
}
