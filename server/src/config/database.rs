//! `[database]`: how to reach the database. Its URL can contain a password.

use std::path::{Path, PathBuf};

use approval_api::text_file;
use approval_store::postgres::{
    PRIVATE_DATABASE, PRIVATE_OWNER, PRIVATE_SERVICE_LOGIN, socket_url,
};
use serde::Deserialize;
use toml::{Table, Value};

use super::ConfigError;

/// `[database]`
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatabaseConfig {
    /// A `postgres://` URL or a `key=value` list. After loading, it also holds the content of
    /// `url_file`.
    #[serde(default)]
    pub url: String,
    /// An alternative to `url`: a file that contains the URL, which can include a password.
    pub url_file: Option<PathBuf>,
    /// A file with the URL of the schema's owner. Only the owner's commands read it.
    owner_url_file: Option<PathBuf>,
    /// The directory of a private PostgreSQL that `serve` runs, instead of `url`. After loading, it
    /// is absolute, and `url` points to it.
    pub data_dir: Option<PathBuf>,
    /// Where the owner's commands record removals and erasures, so that a restore repeats them.
    #[serde(default = "default_removals_file")]
    pub removals_file: PathBuf,
    /// The URL for LISTEN, if `url` points to a pooler in transaction mode. Defaults to `url` if
    /// empty.
    #[serde(default)]
    pub notify_url: String,
    /// An alternative to `notify_url`: a file that contains that URL.
    pub notify_url_file: Option<PathBuf>,
    /// A PEM file of CAs for the database's certificate. Defaults to the system's trusted CAs.
    pub ca: Option<PathBuf>,
    /// The maximum number of connections, not counting the one for LISTEN.
    #[serde(default = "default_pool_size")]
    pub pool_size: usize,
    /// Whether `serve` applies missing migrations.
    #[serde(default)]
    pub migrate_on_start: bool,
    /// The operator's promise that only a synchronous standby is ever promoted. A failover then
    /// cancels no request.
    #[serde(default)]
    pub synchronous_failover: bool,
}

impl std::fmt::Debug for DatabaseConfig {
    /// Omits the URLs, because they can contain a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DatabaseConfig")
            .field("pool_size", &self.pool_size)
            .field("migrate_on_start", &self.migrate_on_start)
            .field("synchronous_failover", &self.synchronous_failover)
            .finish_non_exhaustive()
    }
}

fn default_removals_file() -> PathBuf {
    PathBuf::from("removals.jsonl")
}

fn default_pool_size() -> usize {
    8
}

/// Removes a URL from the file's settings if the environment overrides it, as either `url` or
/// `url_file`.
pub(super) fn remove_overridden(file: &mut Table, overrides: &[(String, String)]) {
    let Some(Value::Table(database)) = file.get_mut("database") else { return };
    for (key, _) in overrides {
        let key = key.to_lowercase();
        let Some(url) = key.strip_prefix("database__").map(|key| key.trim_end_matches("_file"))
        else {
            continue;
        };
        if url == "url" || url == "notify_url" {
            database.remove(url);
            database.remove(&format!("{url}_file"));
        }
        if url == "url" {
            // Otherwise `migrate` would change a different database from the one in the
            // environment.
            database.remove("owner_url_file");
            database.remove("data_dir");
        }
    }
}

impl DatabaseConfig {
    /// Reads the URLs from their files. All paths are relative to the directory.
    pub(super) fn resolve_paths(mut self, dir: &Path) -> Result<Self, String> {
        for (key, url, file) in [
            ("url", &mut self.url, &mut self.url_file),
            ("notify_url", &mut self.notify_url, &mut self.notify_url_file),
        ] {
            *file = file.take().filter(|it| !it.as_os_str().is_empty()).map(|it| dir.join(it));
            let Some(file) = file else { continue };
            if !url.is_empty() {
                return Err(format!("database.{key} and database.{key}_file are both set"));
            }
            *url = read_url(key, file)?;
        }

        self.removals_file = dir.join(&self.removals_file);
        self.owner_url_file = self.owner_url_file.map(|file| dir.join(file));
        if let Some(data_dir) = &mut self.data_dir {
            if !self.url.is_empty() || !self.notify_url.is_empty() || self.owner_url_file.is_some()
            {
                return Err("database.data_dir and a database URL are both set".to_owned());
            }
            *data_dir = std::path::absolute(dir.join(&*data_dir))
                .map_err(|error| format!("database.data_dir is not a valid path: {error}"))?;
            self.url = socket_url(data_dir, PRIVATE_SERVICE_LOGIN, PRIVATE_DATABASE);
        }

        if self.url.is_empty() {
            return Err("database.url is missing; set it, database.url_file or database.data_dir"
                .to_owned());
        }
        self.ca = self.ca.filter(|ca| !ca.as_os_str().is_empty()).map(|ca| dir.join(ca));
        Ok(self)
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        let files = [&self.url_file, &self.notify_url_file, &self.owner_url_file, &self.ca];
        files.into_iter().flatten().cloned().collect()
    }

    /// The URL for the owner's commands: that of the private PostgreSQL, the one in
    /// `owner_url_file`, or else `url`.
    ///
    /// # Errors
    ///
    /// If `owner_url_file` cannot be read.
    pub fn owner_url(&self) -> Result<String, ConfigError> {
        match (&self.data_dir, &self.owner_url_file) {
            (Some(dir), _) => Ok(socket_url(dir, PRIVATE_OWNER, PRIVATE_DATABASE)),
            (None, Some(file)) => read_url("owner_url", file).map_err(ConfigError),
            (None, None) => Ok(self.url.clone()),
        }
    }
}

fn read_url(key: &str, file: &Path) -> Result<String, String> {
    let text = text_file::read(file)
        .map_err(|error| format!("database.{key}_file cannot be read: {error}"))?;
    match text.trim() {
        "" => Err(format!("database.{key}_file is empty")),
        url => Ok(url.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Config;

    const OTHER_TABLES: &str = "[policy]\nfile = \"p.toml\"\n[auth.tokens]\nfile = \"t.toml\"\n";

    fn read(database: &str) -> Result<Config, String> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("url"), "postgres://u:secret@h/d\n").unwrap();
        std::fs::write(dir.path().join("empty"), "\n").unwrap();
        let file = dir.path().join("a.toml");
        std::fs::write(&file, format!("[database]\n{database}\n{OTHER_TABLES}")).unwrap();
        Config::read(&file, Vec::new())
    }

    #[test]
    fn a_url_can_be_in_a_file_beside_the_configuration() {
        let config = read("url_file = \"url\"\nnotify_url_file = \"url\"").unwrap();
        assert_eq!(config.database.url, "postgres://u:secret@h/d", "without the end of the line");
        assert_eq!(config.database.notify_url, config.database.url);
    }

    #[test]
    fn environment_overrides_both_url_and_url_file() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("url"), "postgres://in-the-file").unwrap();
        let given = |key: &str, value: &str| vec![(format!("DATABASE__{key}"), value.to_owned())];

        for (written, overrides, expected) in [
            ("url = \"x\"", given("URL_FILE", "url"), ["postgres://in-the-file", ""]),
            ("url_file = \"nowhere\"", given("URL", "y"), ["y", ""]),
            ("url_file = \"nowhere\"", given("url", "y"), ["y", ""]),
            ("data_dir = \"postgres\"", given("URL", "y"), ["y", ""]),
            ("url = \"x\"\nowner_url_file = \"url\"", given("URL", "y"), ["y", ""]),
            (
                "url = \"x\"\nnotify_url = \"x\"",
                given("NOTIFY_URL_FILE", "url"),
                ["x", "postgres://in-the-file"],
            ),
            ("url = \"x\"\nnotify_url_file = \"nowhere\"", given("NOTIFY_URL", "y"), ["x", "y"]),
        ] {
            let file = dir.path().join("a.toml");
            std::fs::write(&file, format!("[database]\n{written}\n{OTHER_TABLES}")).unwrap();
            let database = Config::read(&file, overrides).expect(written).database;
            assert_eq!(database.owner_url().as_deref(), Ok(expected[0]), "{written}");
            assert_eq!([database.url, database.notify_url], expected, "{written}");
        }

        let both = [given("URL", "y"), given("URL_FILE", "url")].concat();
        let error = Config::read(&dir.path().join("a.toml"), both).expect_err("which of them?");
        assert!(error.contains("both"), "{error}");
    }

    #[test]
    fn exactly_one_url_is_required_and_errors_omit_it() {
        for (database, why) in [
            ("", "database.url is missing"),
            ("url = \"\"", "database.url is missing"),
            ("url_file = \"empty\"", "database.url_file is empty"),
            ("url_file = \"nowhere\"", "database.url_file cannot be read"),
            ("url_file = \"url\"\ndata_dir = \"postgres\"", "both"),
            ("url = \"postgres://u:secret@h/d\"\nurl_file = \"url\"", "both"),
            ("url_file = \"url\"\nnotify_url = \"x\"\nnotify_url_file = \"url\"", "both"),
        ] {
            let error = read(database).expect_err(database);
            assert!(error.contains(why) && !error.contains("secret"), "{error}");
        }
    }
}
