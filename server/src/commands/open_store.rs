//! Opens the database that a configuration names.

use std::path::PathBuf;

use anyhow::{Result, anyhow};
use approval_core::error::Error;
use approval_limits::Capacity;
use approval_store::{
    Store, StoreConfig,
    postgres::{IfMissing, PrivateDatabase},
};

use crate::config::Config;

/// A store with the login of the schema's owner.
pub(super) struct OwnerStore {
    pub(super) store: Store,
    /// The private PostgreSQL, if no server is running it. It stops when this is dropped.
    database: Option<PrivateDatabase>,
}

/// Connects lazily, so an error means that the settings are invalid.
pub(super) fn open_store(config: &Config) -> Result<Store> {
    open_with_capacity(config, Capacity::default())
}

/// Like [`open_store`], for a server, whose calls share the store's limiter.
pub(super) fn open_with_capacity(config: &Config, capacity: Capacity) -> Result<Store> {
    open(config, config.database.url.clone(), config.database.url_file.clone(), capacity)
}

/// Starts the private PostgreSQL, if there is one and no server is running it. It stops when the
/// result is dropped.
pub(super) async fn start_existing(config: &Config) -> Result<Option<PrivateDatabase>> {
    match &config.database.data_dir {
        Some(dir) => PrivateDatabase::start(dir, IfMissing::Refuse).await,
        None => Ok(None),
    }
}

/// Opens the database for one of the owner's commands.
pub(super) async fn open_as_owner(config: &Config) -> Result<OwnerStore> {
    let database = match &config.database.data_dir {
        Some(dir) => PrivateDatabase::start(dir, IfMissing::CreateIfUnused).await?,
        None => None,
    };
    if let Some(new) = database.as_ref().filter(|database| database.is_new) {
        new.migrate().await?;
    }
    OwnerStore::new(config, database)
}

impl OwnerStore {
    pub(super) fn new(config: &Config, database: Option<PrivateDatabase>) -> Result<Self> {
        let url = config.database.owner_url().map_err(anyhow::Error::msg)?;
        Ok(Self { store: open(config, url, None, Capacity::default())?, database })
    }

    /// Applies missing migrations and returns their names. A private database also gets the
    /// service's login, which a dump lacks and `audit` needs.
    pub(super) async fn migrate(&self) -> Result<Vec<String>> {
        let applied = self.store.migrate().await?;
        if let Some(database) = &self.database {
            database.add_service_login().await?;
        }
        Ok(applied)
    }
}

fn open(
    config: &Config,
    url: String,
    url_file: Option<PathBuf>,
    capacity: Capacity,
) -> Result<Store> {
    let database = &config.database;
    let store_config = StoreConfig {
        url,
        url_file,
        notify_url: (!database.notify_url.is_empty()).then(|| database.notify_url.clone()),
        notify_url_file: database.notify_url_file.clone(),
        ca: database.ca.clone(),
        pool_size: database.pool_size,
    };
    let mut store = Store::with_capacity(&store_config, capacity).map_err(invalid_settings)?;

    if database.synchronous_failover {
        store = store.with_synchronous_failover();
    }
    Ok(if config.evidence.is_some() { store.with_leaves() } else { store })
}

/// Names the settings, without the usual words about a request.
fn invalid_settings(error: Error) -> anyhow::Error {
    let Error::Invalid(violations) = error else { return error.into() };
    let each = violations.iter().map(|it| format!("{} {}", it.field, it.description));
    anyhow!(each.collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_url_is_reported_as_a_setting() {
        let error = Store::new(&StoreConfig::new("dbname=approvals".to_owned(), 1)).err().unwrap();
        assert_eq!(invalid_settings(error).to_string(), "database.url has no host");
    }
}
