//! Opens the database that a configuration names.

use approval_core::error::Error;

use crate::{
    config::Config,
    store::{Store, StoreConfig},
};

/// Connects lazily, so an error means that the settings are invalid.
pub(super) fn open_store(config: &Config) -> Result<Store, Error> {
    let database = &config.database;
    let store = Store::new(&StoreConfig {
        url: database.url.clone(),
        notify_url: (!database.notify_url.is_empty()).then(|| database.notify_url.clone()),
        ca: database.ca.clone(),
        pool_size: database.pool_size,
    })?;
    Ok(if config.evidence.is_some() { store.with_leaves() } else { store })
}
