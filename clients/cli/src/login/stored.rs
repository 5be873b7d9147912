//! The last login: its token and the page that issued it. The token has its own file, so that
//! running commands notice a new one.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use approval_command::files::write_private;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use serde::Deserialize;

use super::page::InboxOrigin;
use crate::{
    environment::state_dir,
    exit::{CommandFailure, Exit},
};

const TOKEN_FILE: &str = "token";
/// The file that holds the page's URL.
const ORIGIN_FILE: &str = "page";

/// The page of the last login.
pub(super) fn page() -> Option<InboxOrigin> {
    let url = fs::read_to_string(state_dir()?.join(ORIGIN_FILE)).ok()?;
    InboxOrigin::parse(url.trim()).ok()
}

/// Replaces the last login.
pub(super) fn write(page: &InboxOrigin, token: &str) -> io::Result<()> {
    let directory = state_dir().ok_or_else(|| io::Error::other("HOME is not set"))?;
    DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    write_private(&directory.join(ORIGIN_FILE), &page.to_string())?;
    write_private(&directory.join(TOKEN_FILE), token)
}

/// Deletes the token, and returns whether there was one. The page stays, for the next `login`.
pub(super) fn remove() -> io::Result<bool> {
    let Some(file) = state_dir().map(|directory| directory.join(TOKEN_FILE)) else {
        return Ok(false);
    };
    match fs::remove_file(&file) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(io::Error::other(format!("cannot delete {}: {error}", file.display()))),
    }
}

/// The file with the token of the last login, unless it has expired.
pub(crate) fn token_file() -> Result<PathBuf, CommandFailure> {
    let stored = state_dir().map(|directory| directory.join(TOKEN_FILE)).and_then(|file| {
        let token = fs::read_to_string(&file).ok()?;
        Some((file, token))
    });
    let Some((file, token)) = stored else {
        // An installation from `init` has passkeys, which cannot sign in a terminal.
        let why = if Path::new("viewer.token").is_file() {
            "you have given no credential: in this directory, add --token-file viewer.token"
        } else {
            "you are not logged in: run `approvalctl login URL`, or set --token-file"
        };
        return Err(CommandFailure::new(Exit::Credential, why));
    };
    if expire_time(&token).is_some_and(|time| time.seconds <= Timestamp::now().as_second()) {
        let url = page().map_or_else(|| "URL".to_owned(), |page| page.to_string());
        let why = format!("your login has expired: run `approvalctl login {url}`");
        return Err(CommandFailure::new(Exit::Credential, why));
    }
    Ok(file)
}

#[derive(Deserialize)]
struct Claims {
    /// Seconds since 1970, perhaps with a fraction (RFC 7519, section 2).
    exp: f64,
}

/// When a JWT expires. The authority verifies the token, so this only saves a call.
pub(super) fn expire_time(token: &str) -> Option<prost_types::Timestamp> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let Claims { exp } = serde_json::from_slice(&claims).ok()?;
    Some(prost_types::Timestamp { seconds: exp as i64, nanos: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_read_from_the_jwt() {
        let seconds = |claims: &str| {
            let token = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims));
            expire_time(&token).map(|time| time.seconds)
        };
        assert_eq!(seconds(r#"{"sub": "alice", "exp": 1790000000}"#), Some(1_790_000_000));
        assert_eq!(seconds(r#"{"exp": 1790000000.5}"#), Some(1_790_000_000));
        assert_eq!(seconds("{}"), None);
        assert_eq!(expire_time("aa_token"), None);
    }
}
