//! Connects PostgreSQL's own programs, such as `pg_dump`, to the database of a URL.

use std::{ffi::OsStr, io::Write, os::unix::ffi::OsStrExt, path::PathBuf, process::Command};

use anyhow::Result;
use base64::{Engine, prelude::BASE64_STANDARD};
use tempfile::NamedTempFile;

use super::url::Url;

/// The length of a line in a PEM file, before encoding.
const PEM_LINE_BYTES: usize = 48;

/// A URL in the terms of libpq. With the URL as it is, libpq would not verify certificates, and
/// other users could read the password in the process list.
pub struct LibpqSettings {
    url: Url,
    /// The system's CAs, if they are needed. libpq finds them itself only from version 16.
    system_roots: Option<NamedTempFile>,
}

impl LibpqSettings {
    /// `ca` is the file of `database.ca`. Errors never include the URL.
    pub fn new(url: &str, ca: Option<PathBuf>) -> Result<Self> {
        let url = Url::parse("database.url", url, ca)?;
        let needs_roots = url.any_host_needs_tls() && url.ca.is_none();
        Ok(Self { system_roots: needs_roots.then(system_roots).transpose()?, url })
    }

    /// Adds the arguments and variables that connect a program. Keep `self` until it has exited.
    pub fn apply(&self, command: &mut Command) {
        let config = &self.url.config;
        let hosts = config.get_hosts().iter().enumerate();
        let addresses = hosts.map(|(index, host)| self.url.address(index, host));
        let addresses: Vec<String> =
            addresses.map(|ip| ip.map(|ip| ip.to_string()).unwrap_or_default()).collect();
        // The last value of a key counts.
        command.arg("--no-password").arg(format!(
            "--dbname=connect_timeout=10 {} hostaddr='{}' sslmode={} gssencmode=disable \
             target_session_attrs=read-write",
            self.url.for_login(config.get_user().unwrap_or_default(), ""),
            addresses.join(","),
            // libpq has one setting for all hosts, so the strictest counts.
            if self.url.any_host_needs_tls() { "verify-full" } else { "disable" },
        ));
        if let Some(password) = config.get_password() {
            command.env("PGPASSWORD", OsStr::from_bytes(password));
        }
        let system_roots = self.system_roots.as_ref().map(NamedTempFile::path);
        if let Some(roots) = self.url.ca.as_deref().or(system_roots) {
            command.env("PGSSLROOTCERT", roots);
        }
    }
}

fn system_roots() -> Result<NamedTempFile> {
    let mut pem = String::new();
    for certificate in rustls_native_certs::load_native_certs().certs {
        pem += "-----BEGIN CERTIFICATE-----\n";
        for line in certificate.chunks(PEM_LINE_BYTES) {
            BASE64_STANDARD.encode_string(line, &mut pem);
            pem.push('\n');
        }
        pem += "-----END CERTIFICATE-----\n";
    }
    let mut file = NamedTempFile::new()?;
    file.write_all(pem.as_bytes())?;
    Ok(file)
}
