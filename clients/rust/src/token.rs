//! The caller's token. It usually comes from a file that is replaced while the backend runs.

use std::{
    fmt,
    path::{Path, PathBuf},
    pin::Pin,
    time::{Duration, Instant},
};

use approval_api::text_file;
use parking_lot::Mutex;
use tonic::{
    Status,
    metadata::{Ascii, MetadataValue},
};

/// A bearer token, as a header value.
pub(super) type Credential = MetadataValue<Ascii>;

/// How long [`Token::recent`] relies on the last read of the file.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The authority's limit for all headers of a call. It rejects longer ones without a reason.
const MAX_TOKEN_BYTES: usize = 16 * 1024;

/// The length of the tokens that `approval-authority token new` generates.
const GENERATED_TOKEN_BYTES: usize = 46;

/// Why a token is unusable. The message never includes the token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TokenError(String);

/// A bearer token, or the file or function that provides it.
pub struct Token(Source);

enum Source {
    Fixed(Credential),
    File(TokenFile),
    Function(Box<dyn Fn() -> Fetching + Send + Sync>),
}

type Fetching = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

struct TokenFile {
    path: PathBuf,
    /// The last valid token, and when the file was last read.
    last: Mutex<(Credential, Instant)>,
}

impl Token {
    /// Reads a file that holds a token and nothing else but white space.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or as for [`Token::fixed`].
    pub async fn open(path: PathBuf) -> Result<Self, TokenError> {
        if is_misplaced_token(&path) {
            let why = "the token file's path looks like a token: pass a file's path, or pass the \
                       token with Builder::token and Token::fixed";
            return Err(TokenError(why.to_owned()));
        }
        let last = Mutex::new((read(&path).await.map_err(TokenError)?, Instant::now()));
        Ok(Self(Source::File(TokenFile { path, last })))
    }

    /// A token without a file.
    ///
    /// # Errors
    ///
    /// If the token is empty, longer than 16 KiB, or not valid in a header.
    pub fn fixed(text: &str) -> Result<Self, TokenError> {
        let credential = credential(text).map_err(|why| TokenError(why.to_owned()))?;
        Ok(Self(Source::Fixed(credential)))
    }

    /// Calls a function for each attempt. If it fails, nothing is sent, and the attempt fails as in
    /// an outage.
    pub fn from_fn<Fetch, E>(fetch: impl Fn() -> Fetch + Send + Sync + 'static) -> Self
    where
        Fetch: Future<Output = Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        Self(Source::Function(Box::new(move || {
            let fetching = fetch();
            Box::pin(async move { fetching.await.map_err(|error| error.to_string()) })
        })))
    }

    pub(super) async fn current(&self) -> Result<Credential, Status> {
        match &self.0 {
            Source::Fixed(credential) => Ok(credential.clone()),
            Source::File(file) => Ok(file.current().await),
            Source::Function(fetch) => fetch()
                .await
                .and_then(|text| credential(&text).map_err(|why| format!("its result {why}")))
                .map_err(|why| Status::unavailable(format!("the token function failed: {why}"))),
        }
    }

    /// Like [`current`](Self::current), but reads a file only about once a second.
    pub(super) async fn recent(&self) -> Result<Credential, Status> {
        if let Source::File(file) = &self.0
            && let Some(token) = file.cached()
        {
            return Ok(token);
        }
        self.current().await
    }
}

impl TokenFile {
    /// The file's current token. If the file cannot be read, for example while it is being
    /// replaced, returns the last token.
    async fn current(&self) -> Credential {
        let read = read(&self.path).await;
        let mut last = self.last.lock();
        match read {
            Ok(token) => last.0 = token,
            Err(error) => {
                tracing::warn!(%error, "cannot read the token file; using the last token")
            }
        }
        last.1 = Instant::now();
        last.0.clone()
    }

    /// `None` tells one caller to read the file. The others keep the last token meanwhile, because
    /// each concurrent read would occupy a thread.
    fn cached(&self) -> Option<Credential> {
        let mut last = self.last.lock();
        if last.1.elapsed() < MAX_AGE {
            return Some(last.0.clone());
        }
        last.1 = Instant::now();
        None
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").finish_non_exhaustive()
    }
}

/// Whether a path names no file, and contains one of the authority's tokens or a JWT. An error must
/// not quote such a path.
pub fn is_misplaced_token(path: &Path) -> bool {
    path.to_string_lossy().split(is_separator).any(looks_like_token) && !path.exists()
}

fn is_separator(c: char) -> bool {
    !c.is_ascii_alphanumeric() && !"_-.".contains(c)
}

fn looks_like_token(word: &str) -> bool {
    let is_generated = word.starts_with("aa_") && word.len() >= GENERATED_TOKEN_BYTES;
    let is_jwt = word.starts_with("eyJ") && word.matches('.').count() >= 2;
    is_generated || is_jwt
}

async fn read(path: &PathBuf) -> Result<Credential, String> {
    let text =
        tokio::fs::read(path).await.and_then(|bytes| Ok(text_file::decode(&bytes)?.into_owned()));
    let text = text.map_err(|error| format!("{}: {error}", path.display()))?;
    credential(&text).map_err(|problem| format!("{} {problem}", path.display()))
}

fn credential(text: &str) -> Result<Credential, &'static str> {
    const INVALID: &str = "does not contain a token";
    let token = text.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(INVALID);
    }
    if token.len() > MAX_TOKEN_BYTES {
        return Err("contains a token that is too long: a call's headers are limited to 16 KiB");
    }
    let mut credential = format!("Bearer {token}").parse::<Credential>().map_err(|_| INVALID)?;
    credential.set_sensitive(true);
    Ok(credential)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_caller_reloads_an_old_token() {
        let last = Mutex::new((credential("one").unwrap(), Instant::now()));
        let token = TokenFile { path: PathBuf::new(), last };
        token.last.lock().1 -= MAX_AGE;
        assert!(token.cached().is_none());
        assert!(token.cached().is_some());
    }

    #[tokio::test]
    async fn token_file_is_reloaded_and_invalid_content_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let write = |text: &str| std::fs::write(&path, text).unwrap();

        for bad in ["", " \n", "two words", "t\u{e9}"] {
            write(bad);
            Token::open(path.clone()).await.expect_err(bad);
        }

        write("one\n");
        let file = Token::open(path.clone()).await.unwrap();
        assert_eq!(file.current().await.unwrap(), "Bearer one");

        write("two");
        assert_eq!(file.current().await.unwrap(), "Bearer two");

        write("");
        assert_eq!(file.current().await.unwrap(), "Bearer two");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(file.current().await.unwrap(), "Bearer two");
        assert!(!format!("{file:?}").contains("two"));
    }
}
