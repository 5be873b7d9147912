//! Loads an API description from a file or a URL.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use approval_api::{escape::Sentence, text_file};
use reqwest::{
    Client, Url,
    header::{self, HeaderMap, HeaderName, HeaderValue},
    redirect,
};
use serde_json::Value;
use tokio::{fs::File, io::AsyncReadExt};

use super::MAX_INPUT_BYTES;

const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum number of nodes in a YAML document, with its aliases expanded. The parser's default
/// is too low for large APIs.
const MAX_YAML_NODES: usize = 4_000_000;

/// Parses `NAME: VALUE`, or `@FILE` with such lines. Errors never include a header.
pub(super) fn headers(arguments: &[String]) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for argument in arguments {
        let text = match argument.strip_prefix('@') {
            Some(file) => {
                text_file::read(file).with_context(|| format!("cannot read {}", Sentence(file)))?
            }
            None => argument.clone(),
        };
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let parsed = line.split_once(':').and_then(|(name, value)| {
                HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value.trim()).ok())
            });
            let (name, mut value) = parsed.context("a header must have the form NAME: VALUE")?;
            value.set_sensitive(true);
            headers.try_append(name, value).context("there are too many headers")?;
        }
    }
    Ok(headers)
}

/// Errors never include the URL, which can hold a credential.
pub(super) async fn load(location: &str, headers: HeaderMap) -> Result<Value> {
    let bytes = if location.starts_with("http://") || location.starts_with("https://") {
        download(Url::parse(location).context("invalid URL")?, headers).await?
    } else {
        read(location).await.with_context(|| format!("cannot read {}", Sentence(location)))?
    };
    ensure!(
        bytes.len() <= MAX_INPUT_BYTES,
        "the description exceeds {} MiB",
        MAX_INPUT_BYTES >> 20
    );
    parse(&text_file::decode(&bytes).context("cannot read the description")?)
}

/// Stops after the first byte beyond the limit.
async fn read(path: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path).await?.take(MAX_INPUT_BYTES as u64 + 1).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

/// Stops after the first chunk beyond the limit.
async fn download(url: Url, headers: HeaderMap) -> Result<Vec<u8>> {
    let mut client = Client::builder()
        .redirect(redirect::Policy::none())
        .user_agent(concat!("approvalctl/", env!("CARGO_PKG_VERSION")));
    if url.scheme() == "http" {
        // The URL is usually local, and root certificates may not be installed.
        client = client.no_proxy().tls_certs_only([]);
    }
    let request = client.build()?.get(url).headers(headers).timeout(DOWNLOAD_TIMEOUT);
    let mut response = request.send().await.map_err(reqwest::Error::without_url)?;
    let status = response.status();
    if status.is_redirection() && response.headers().contains_key(header::LOCATION) {
        bail!("the server answered {status}; redirects are not followed, so pass the final URL");
    }
    ensure!(status.is_success(), "the server answered {status}");
    let mut bytes = Vec::new();
    while bytes.len() <= MAX_INPUT_BYTES
        && let Some(chunk) = response.chunk().await.map_err(reqwest::Error::without_url)?
    {
        bytes.extend(chunk);
    }
    Ok(bytes)
}

fn parse(text: &str) -> Result<Value> {
    match text.trim_start().chars().next() {
        Some('{') => return serde_json::from_str(text).context("the description is invalid JSON"),
        Some('<') => bail!("this is HTML or XML; pass the JSON or YAML document that it displays"),
        _ => {}
    }
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_nodes: MAX_YAML_NODES,
            max_events: 2 * MAX_YAML_NODES,
            // All operations of an API may share one anchor, such as their error response.
            enforce_alias_anchor_ratio: false,
        },
        strict_booleans: true,
        with_snippet: false,
    };
    // The error can quote the document.
    serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        anyhow!("the description is invalid YAML: {}", Sentence(&error.to_string()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By default, serde-saphyr 3 refuses 100 aliases of one anchor.
    #[test]
    fn many_operations_can_share_one_anchor() {
        let mut text = "error: &error {description: failed}\n".to_owned();
        for number in 0..500 {
            text += &format!("operation{number}: *error\n");
        }
        assert_eq!(parse(&text).unwrap()["operation499"]["description"], "failed");
    }
}
