//! `person add` and `person remove`. Both compute and check all new files before they change
//! anything.

use std::{
    collections::{BTreeSet, HashMap},
    fs::{self, File, Metadata},
    io::{self, Write},
    os::unix::fs::{MetadataExt, fchown},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use approval_api::names::{OnBehalfOf, Principal};
use approval_command::files::{named_by, path_beside};
use approval_engine::auth::tokens::{self, AUTHENTICATOR, Tokens};
use approval_policy::Policy;
use approval_store::postgres::PrivateDatabase;
use reqwest::Url;
use tempfile::NamedTempFile;

use super::{
    files,
    init::{
        names::{Approver, random_topic},
        print_setup,
        templates::{self, CONFIG_FILE},
    },
    open_store::open_as_owner,
    passkeys::{is_usable, print_invitation, remove_records},
    reload::{self, ReloadArgs},
};
use crate::{config::Config, notify::EndpointGroup};

mod edit;
mod policy;

const NOT_RELOADED: &str = "the files were changed, but the server needs a reload";

#[derive(clap::Subcommand)]
pub(super) enum PersonCommand {
    /// Add an approver, with a token for their agent and an ntfy topic. Reloads the server, and
    /// prints an invitation and the command for their laptop. Needs the schema owner's login.
    #[command(after_help = "Examples:\n  approval-authority person add carol")]
    Add(PersonArgs),
    /// Remove a person's roles, tokens, passkeys and ntfy topic, and void their approvals of open
    /// requests. Reloads the server. Needs the schema owner's login.
    #[command(after_help = "Examples:\n  approval-authority person remove carol")]
    Remove(PersonArgs),
}

#[derive(clap::Args)]
pub(super) struct PersonArgs {
    /// The person's name, such as carol.
    #[arg(value_parser = Approver::parse)]
    name: Approver,
    /// The configuration file.
    #[arg(long, default_value = CONFIG_FILE)]
    config: PathBuf,
}

pub(super) async fn run(command: PersonCommand) -> Result<()> {
    match command {
        PersonCommand::Add(person) => add(&Installation::open(person.config)?, &person.name).await,
        PersonCommand::Remove(person) => {
            remove(&Installation::open(person.config)?, &person.name).await
        }
    }
}

async fn add(installation: &Installation, name: &Approver) -> Result<()> {
    let Installation { config, policy_file, tokens_file, .. } = installation;
    let inbox = config.inbox.as_ref().filter(|inbox| inbox.has_passkeys());
    let url = &inbox.context("`person add` needs inbox.login = \"passkeys\"")?.public_url;
    let principals = policy::standard_principals(name)?;
    let [person, agent] = &principals;
    let token = tokens::new_token();
    let token_file = installation.token_file(agent);
    let mut edits = vec![
        Edit::secret(&token_file, &token, tokens_file)
            .with_context(|| format!("cannot write {}", token_file.display()))?,
        Edit::new(policy_file, |text| policy::add(text, name, &named_by(policy_file)))?,
        Edit::new(tokens_file, |text| {
            ensure!(!parse_tokens(text)?.has(agent), "it already has a token for {agent}");
            let entry = tokens::entry(&name.agent(), &token, &[]).map_err(anyhow::Error::msg)?;
            let text = edit::append(text, &entry);
            parse_tokens(&text).map(|_| text)
        })?,
    ];
    let mut topics = Vec::new();
    let mut topic_by_file = HashMap::new();
    for endpoint in &config.notify {
        let Some(file) = &endpoint.topics_file else { continue };
        // Endpoints can share a file.
        let topic = topic_by_file.entry(fs::canonicalize(file)?).or_insert_with(random_topic);
        let server = fs::read_to_string(&endpoint.url_file)?;
        let topic = topic.clone();
        edits.push(Edit::new(file, |text| {
            // An earlier person of this name may still know their topic.
            let text = installation.without_topics(text, name, &principals)?;
            Ok(edit::append(&text, &templates::topic(name, &topic)))
        })?);
        topics.push((Url::parse(server.trim())?, topic));
    }
    let owner = open_as_owner(config).await?;
    if owner.store.passkeys(Some(person)).await?.iter().any(is_usable) {
        bail!(
            "nothing was changed: {person} still has a passkey or an invitation, which would get \
             the new role; run `passkeys remove {name}` first"
        );
    }

    apply(edits)?;
    let reloaded = installation.reload().await.context(NOT_RELOADED);
    print_line!("");
    print_invitation(&owner.store, url, person)
        .await
        .with_context(|| format!("{name} was added, but needs `passkeys invite {name}`"))?;
    print_setup(url, name, &topics, &token_file);
    reloaded
}

async fn remove(installation: &Installation, name: &Approver) -> Result<()> {
    let Installation { config, policy_file, tokens_file, .. } = installation;
    let mut principals = Vec::new();
    let all_holders: Vec<Principal> =
        parse_tokens(&fs::read_to_string(tokens_file)?)?.holders().cloned().collect();
    let policy_edit = Edit::new(policy_file, |text| {
        let (text, removed) = policy::remove(text, name, &all_holders, &named_by(policy_file))?;
        principals = removed;
        Ok(text)
    })?;
    let holders: Vec<&Principal> =
        principals.iter().filter(|one| one.authenticator() == AUTHENTICATOR).collect();
    let mut edits = vec![Edit::new(tokens_file, |text| {
        let text = edit::remove_tables(text, "tokens", |token| {
            holders.iter().any(|holder| holder.subject() == edit::string(token, "subject"))
        })?;
        let left = parse_tokens(&text)?;
        ensure!(
            !holders.iter().any(|holder| left.has(holder)),
            "its tokens must be written as [[tokens]] tables"
        );
        Ok(text)
    })?];
    for file in config.notify.iter().filter_map(|endpoint| endpoint.topics_file.as_ref()) {
        edits.push(Edit::new(file, |text| installation.without_topics(text, name, &principals))?);
    }
    // Only the policy says what belongs to the person, so a repeated command still needs it.
    edits.push(policy_edit);
    let owner = open_as_owner(config).await?;
    let mut records = owner.store.passkeys(None).await?;
    // Keys that are already removed count, too, so that an interrupted command can be repeated.
    records.retain(|record| {
        principals.contains(&record.principal)
            && (is_usable(record) || record.register_time.is_some())
    });
    if records.is_empty() && edits.iter().all(|edit| edit.new_file.is_none()) {
        // An earlier command may have ended before its reload.
        let unknown = format!("nobody is named {name}");
        installation.reload().await.with_context(|| format!("{unknown}, and the reload failed"))?;
        bail!("{unknown}; see `passkeys list`");
    }

    if !records.is_empty() {
        remove_records(&owner.store, &records, Some(&*installation.policy)).await?;
    }
    apply(edits)?;
    let [_, agent] = policy::standard_principals(name)?;
    // The token is void, whether or not its file is still there.
    drop(fs::remove_file(installation.token_file(&agent)));
    installation.reload().await.context(NOT_RELOADED)?;
    print_line!("Removed {name}.");
    let groups = installation.policy.bindings().iter().flat_map(|binding| &binding.groups);
    let issuers: BTreeSet<&str> = groups.map(Principal::authenticator).collect();
    for issuer in issuers.into_iter().filter(|issuer| *issuer != AUTHENTICATOR) {
        print_line!("Groups of {issuer} have roles, so disable any account of {name} there.");
    }
    Ok(())
}

fn parse_tokens(text: &str) -> Result<Tokens> {
    Tokens::parse(text).map_err(|errors| {
        anyhow!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    })
}

/// A configuration whose files are valid.
struct Installation {
    config: Config,
    config_file: PathBuf,
    /// The policy before the change.
    policy: Arc<Policy>,
    policy_file: PathBuf,
    tokens_file: PathBuf,
    /// Keeps two commands from overwriting each other's changes.
    _lock: File,
}

impl Installation {
    fn open(config_file: PathBuf) -> Result<Self> {
        let config = Config::load(&config_file).map_err(|why| anyhow!(why))?;
        let lock = File::open(&config_file)?;
        lock.lock().with_context(|| format!("cannot lock {}", config_file.display()))?;
        let policy_file = config.policy.file.clone().context("`person` needs policy.file")?;
        let tokens = config.auth.tokens.as_ref().context("`person` needs auth.tokens.file")?;
        let tokens_file = tokens.file.clone();
        let (policy, _) = files::check(&config)?;
        EndpointGroup::check_topics(&config.notify)?;
        Ok(Self { config, config_file, policy, policy_file, tokens_file, _lock: lock })
    }

    fn token_file(&self, agent: &Principal) -> PathBuf {
        path_beside(&self.config_file, &templates::token_file(agent.subject()))
    }

    /// A topics file without the entries that name the person, in any spelling.
    fn without_topics(&self, text: &str, name: &Approver, own: &[Principal]) -> Result<String> {
        ensure!(
            edit::parse(text)?.get("topics").is_none_or(toml_edit::Item::is_array_of_tables),
            "its topics must be written as [[topics]] tables"
        );
        let name = name.to_string();
        let people = self.policy.people();
        let is_own = |person: OnBehalfOf| {
            person.as_str() == name
                || own.iter().any(|one| people.is_name_of(&person, &policy::actor(one)))
        };
        edit::remove_tables(text, "topics", |topic| {
            OnBehalfOf::parse(edit::string(topic, "person")).is_ok_and(is_own)
        })
    }

    /// Succeeds without a reload only if nothing suggests that a server is running here.
    async fn reload(&self) -> Result<()> {
        let data_dir = self.config.database.data_dir.as_deref();
        match reload::run(ReloadArgs { config: Some(self.config_file.clone()) }).await {
            Err(error)
                if error.downcast_ref().is_some_and(reqwest::Error::is_connect)
                    && !data_dir.is_some_and(PrivateDatabase::is_served) =>
            {
                print_line!("No server is running here. The change applies when one starts.");
            }
            reloaded => reloaded?,
        }
        if data_dir.is_none() {
            print_line!("Any other server of this database needs the same files, and a reload.");
        }
        Ok(())
    }
}

/// A change to a file that is ready to be applied.
struct Edit {
    path: PathBuf,
    /// The new content, with the old file's mode and owner. `None` if it is the same.
    new_file: Option<NamedTempFile>,
}

impl Edit {
    fn new(path: &Path, change: impl FnOnce(&str) -> Result<String>) -> Result<Self> {
        let prepare = || -> Result<Self> {
            // A symbolic link stays one.
            let path = fs::canonicalize(path)?;
            let old = fs::read_to_string(&path)?;
            let metadata = fs::metadata(&path)?;
            let mut new = change(&old)?;
            if new.is_empty() {
                // An empty file counts as truncated.
                new.push('\n');
            }
            if new == old {
                return Ok(Self { path, new_file: None });
            }
            let file = private_file_beside(&path, &new, &metadata)?;
            file.as_file().set_permissions(metadata.permissions())?;
            Ok(Self { path, new_file: Some(file) })
        };
        prepare().with_context(|| format!("nothing was changed: {}", path.display()))
    }

    /// A new private file with the owner of `like`, who must be able to back it up after a `sudo`.
    fn secret(path: &Path, secret: &str, like: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let file = private_file_beside(&path, &format!("{secret}\n"), &fs::metadata(like)?)?;
        Ok(Self { path, new_file: Some(file) })
    }
}

fn private_file_beside(path: &Path, text: &str, owner: &Metadata) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    fchown(file.as_file(), Some(owner.uid()), Some(owner.gid()))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn apply(edits: Vec<Edit>) -> Result<()> {
    for Edit { path, new_file } in edits {
        let Some(file) = new_file else { continue };
        file.persist(&path).with_context(|| format!("cannot replace {}", path.display()))?;
        // A removed person must not return after a power failure.
        File::open(path.parent().unwrap_or(&path))?.sync_all()?;
        print_line!("Updated {}.", path.display());
    }
    Ok(())
}
