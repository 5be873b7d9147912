//! Drafts a gRPC backend, from a descriptor set or from a server.

use std::{fs, io, path::Path};

use anyhow::{Context, Error, Result, anyhow, bail};
use approval_api::escape::Sentence;
use approval_routes::decode::grpc::Descriptors;
use http::HeaderMap;

use super::reflection;
use crate::draft::{self, Draft, Options};

/// Fetched descriptors are saved as `BACKEND.binpb`, because the policy needs them in a file.
pub(super) async fn draft(location: &str, headers: HeaderMap, options: &Options) -> Result<Draft> {
    let is_address = location.contains(':') && !Path::new(location).exists();
    let (file, bytes) = if is_address {
        (format!("{}.binpb", options.backend), reflection::fetch(location, headers).await?)
    } else {
        let bytes = fs::read(location);
        (location.to_owned(), bytes.with_context(|| format!("cannot read {}", Sentence(location)))?)
    };
    let descriptors = Descriptors::parse(&bytes)
        .map_err(|why| anyhow!("{} {}", Sentence(&file), Sentence(&why.to_string())))?;
    let draft = draft::from_descriptors(&descriptors, &file, options).map_err(Error::msg)?;
    if is_address {
        save(&file, &bytes)?;
        eprintln!("Saved the descriptors as {file}. Keep that file beside the policy.");
    }
    Ok(draft)
}

/// Never changes a file, because a running server may use it.
fn save(file: &str, bytes: &[u8]) -> Result<()> {
    match fs::read(file) {
        Ok(saved) if saved == bytes => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::write(file, bytes).with_context(|| format!("cannot write {file}"))
        }
        Ok(_) | Err(_) => bail!("{file} exists with other content; remove it to replace it"),
    }
}
