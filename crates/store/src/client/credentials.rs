//! Reads the login and the CAs again for each new connection, because providers rotate both while a
//! server runs. While a file is unusable, its last good value applies.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use approval_api::text_file;
use parking_lot::Mutex;
use tokio_postgres::Config;
use tokio_postgres_rustls_improved::MakeRustlsConnect;

use super::{libpq_options, tls, url::Url};

/// A file on a hanging network mount must not use up the connection's timeout.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// All hosts of one URL share these credentials.
pub(super) struct Credentials {
    login: FromFile<Config>,
    /// `None` if no host uses TLS.
    tls: Option<FromFile<MakeRustlsConnect>>,
}

impl Credentials {
    pub(super) fn new(url: &Url) -> Result<Self, String> {
        let ca = url.ca.as_deref();
        let tls = url.any_host_needs_tls().then(|| tls::connector(ca)).transpose()?;
        Ok(Self {
            login: FromFile::new(url.file.as_deref(), url.config.clone()),
            tls: tls.map(|tls| FromFile::new(ca, tls)),
        })
    }

    /// Adds the current user and password to the settings of a host.
    pub(super) async fn add_login(&self, host: &mut Config) {
        let login = self.login.read(parse_login).await;
        login.get_user().map(|user| host.user(user));
        login.get_password().map(|password| host.password(password));
    }

    /// A connector that trusts the current CAs. `None` if no host uses TLS.
    pub(super) async fn tls(&self) -> Option<MakeRustlsConnect> {
        Some(self.tls.as_ref()?.read(|pem, _| tls::connector_for(pem)).await)
    }
}

/// Refuses the login of another database, whose password this one must not receive.
fn parse_login(content: &[u8], previous: &Config) -> Result<Config, String> {
    // The parser's errors can include parts of the password.
    let parsed =
        text_file::decode(content).ok().and_then(|url| libpq_options::parse(url.trim()).ok());
    let (new, _) =
        parsed.filter(|(new, _)| !new.get_hosts().is_empty()).ok_or("has no valid URL")?;
    // Without a database name, PostgreSQL uses the user name.
    let is_same_database = new.get_hosts() == previous.get_hosts()
        && new.get_hostaddrs() == previous.get_hostaddrs()
        && new.get_ports() == previous.get_ports()
        && new.get_dbname().or(new.get_user()) == previous.get_dbname().or(previous.get_user());
    if !is_same_database {
        return Err("names another host, port or database, which needs a restart".to_owned());
    }
    Ok(new)
}

/// A value that follows a file, if it has one.
struct FromFile<T> {
    file: Option<PathBuf>,
    last_good: Mutex<T>,
    has_warned: AtomicBool,
}

impl<T: Clone> FromFile<T> {
    fn new(file: Option<&Path>, value: T) -> Self {
        // A pipe can be read only once.
        let is_pipe =
            file.is_some_and(|file| file.metadata().is_ok_and(|metadata| !metadata.is_file()));
        let file = if is_pipe { None } else { file.map(Path::to_owned) };
        Self { file, last_good: Mutex::new(value), has_warned: AtomicBool::new(false) }
    }

    /// `parse` gets the content and the last good value. Its error continues a sentence about the
    /// file.
    async fn read(&self, parse: fn(&[u8], &T) -> Result<T, String>) -> T {
        let Some(file) = &self.file else { return self.last_good.lock().clone() };
        let content = tokio::time::timeout(READ_TIMEOUT, tokio::fs::read(file)).await;
        let content = content.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let content = content.map_err(|error| format!("cannot be read: {error}"));
        let mut last_good = self.last_good.lock();
        let parsed = content.and_then(|content| parse(&content, &last_good));
        let has_warned = self.has_warned.swap(parsed.is_err(), Ordering::Relaxed);
        match parsed {
            Ok(value) => *last_good = value,
            Err(_) if has_warned => {}
            Err(why) => tracing::warn!("{} {why}; using its last good value", file.display()),
        }
        last_good.clone()
    }
}
