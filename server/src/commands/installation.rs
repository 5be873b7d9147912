//! An installation whose files a command changes, and each person's ntfy topic in it.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, Result, anyhow, ensure};
use approval_api::{
    names::{OnBehalfOf, Principal},
    text_file,
};
use approval_core::approval::people::Actor;
use approval_notify::EndpointGroup;
use approval_policy::Policy;
use approval_store::postgres::PrivateDatabase;
use reqwest::Url;

use super::{
    edit::{Edit, toml_text},
    files,
    init::{names::random_topic, templates},
    reload,
    removals::Removal,
};
use crate::config::Config;

pub(super) const NOT_RELOADED: &str = "the files were changed, but the server needs a reload";

/// A configuration whose files are valid.
pub(super) struct Installation {
    pub(super) config: Config,
    pub(super) config_file: PathBuf,
    /// The policy before the change.
    pub(super) policy: Arc<Policy>,
    /// Keeps two commands from overwriting each other's changes.
    _lock: File,
}

/// Whether a person gets a new topic after their old ones are removed.
#[derive(Clone, Copy)]
pub(super) enum NewTopic {
    Always,
    IfOneWasRemoved,
    Never,
}

/// Changes to the topics files that are ready to be applied.
#[derive(Default)]
pub(super) struct TopicChanges {
    pub(super) edits: Vec<Edit>,
    pub(super) removed: Vec<Removal>,
    /// Each new topic, with its ntfy server.
    pub(super) added: Vec<(Url, String)>,
}

impl Installation {
    pub(super) fn open(config_file: &Path) -> Result<Self> {
        let config = Config::load(config_file).map_err(|why| anyhow!(why))?;
        let lock = File::open(config_file)?;
        lock.lock().with_context(|| format!("cannot lock {}", config_file.display()))?;
        let policy = files::check(&config)?.access.policy().clone();
        EndpointGroup::check_topics(&config.notify)?;
        Ok(Self { config, config_file: config_file.to_owned(), policy, _lock: lock })
    }

    /// Removes the topics of the person with this name and these principals, in any form.
    pub(super) fn replace_topics(
        &self,
        name: &str,
        principals: &[Principal],
        new_topic: NewTopic,
    ) -> Result<TopicChanges> {
        let mut changes = TopicChanges::default();
        for (file, servers) in self.topics_files()? {
            let edit = Edit::new(&file, |text| {
                let document = toml_text::parse(text)?;
                ensure!(
                    document.get("topics").is_none_or(toml_edit::Item::is_array_of_tables),
                    "its topics must be written as [[topics]] tables"
                );

                let mut old_name = None;
                let text = toml_text::remove_tables(text, "topics", |entry| {
                    let person = OnBehalfOf::parse(toml_text::string(entry, "person"));
                    let Ok(person) = person else { return false };
                    if !self.is_same_person(&person, name, principals) {
                        return false;
                    }
                    changes.removed.push(match new_topic {
                        NewTopic::IfOneWasRemoved => Removal::of_lost_topic(entry),
                        NewTopic::Always | NewTopic::Never => Removal::of_topic(entry),
                    });
                    old_name = Some(person);
                    true
                })?;

                let person = match (new_topic, &old_name) {
                    (NewTopic::Always, _) => name,
                    (NewTopic::IfOneWasRemoved, Some(old_name)) => old_name.as_str(),
                    (NewTopic::IfOneWasRemoved, None) | (NewTopic::Never, _) => return Ok(text),
                };
                let topic = random_topic();
                changes.added.extend(servers.into_iter().map(|server| (server, topic.clone())));
                Ok(toml_text::append(&text, &templates::topic(person, &topic)))
            })?;
            changes.edits.push(edit);
        }
        Ok(changes)
    }

    /// Whether a topic's `person` is the person with this name and these principals.
    fn is_same_person(&self, person: &OnBehalfOf, name: &str, principals: &[Principal]) -> bool {
        let mut actors = principals.iter().map(Actor::without_alias);
        person.as_str() == name
            || actors.any(|actor| self.policy.people().is_name_of(person, &actor))
    }

    /// Each topics file, with the servers of the endpoints that share it.
    fn topics_files(&self) -> Result<BTreeMap<PathBuf, Vec<Url>>> {
        let mut files: BTreeMap<PathBuf, Vec<Url>> = BTreeMap::new();
        for endpoint in &self.config.notify {
            let Some(file) = &endpoint.topics_file else { continue };
            let server = Url::parse(text_file::read(endpoint.required_url_file()?)?.trim())?;
            files.entry(fs::canonicalize(file)?).or_default().push(server);
        }
        Ok(files)
    }

    /// Succeeds without a reload only if nothing suggests that a server is running here.
    pub(super) async fn reload(&self) -> Result<()> {
        let data_dir = self.config.database.data_dir.as_deref();
        match reload::run(&self.config_file).await {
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
