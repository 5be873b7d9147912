//! Reads the descriptor sets that backends name.

use std::{collections::BTreeMap, io};

use approval_api::{digest::sha256_hex, names::BackendName};
use approval_routes::{backend::Backends, decode::grpc::Descriptors};
use serde::Deserialize;
use toml::Spanned;

use super::backends::BackendTable;
use crate::parse::document::{self, FileErrors};

/// Reads a file that the policy names, by the path that the policy has.
pub type ReadFile<'a> = &'a dyn Fn(&str) -> io::Result<Vec<u8>>;

/// The paths of the files that a policy names, even if it has other errors.
pub fn named_files(text: &str) -> Vec<String> {
    #[derive(Deserialize)]
    struct Policy {
        #[serde(default)]
        backends: BTreeMap<String, Backend>,
        shell_rules: Option<String>,
    }
    #[derive(Deserialize)]
    struct Backend {
        descriptors: Option<String>,
    }

    let Ok(policy) = document::parse::<Policy>(text) else { return Vec::new() };
    let descriptors = policy.backends.into_values().filter_map(|backend| backend.descriptors);
    descriptors.chain(policy.shell_rules).collect()
}

pub(super) fn paths(
    tables: &BTreeMap<Spanned<BackendName>, BackendTable>,
) -> Vec<(BackendName, Spanned<String>)> {
    let paths = tables.iter().map(|(name, table)| (name.get_ref(), table.descriptors.clone()));
    paths.filter_map(|(name, path)| Some((name.clone(), path?))).collect()
}

/// Gives the backends their descriptors, and checks their routes against them.
pub(super) fn load(
    paths: Vec<(BackendName, Spanned<String>)>,
    backends: &mut Backends,
    read: ReadFile<'_>,
    errors: &mut FileErrors<'_>,
) {
    for (name, path) in paths {
        let Some(backend) = backends.get_mut(&name) else { continue };
        let bytes = read(path.get_ref()).map_err(|error| format!("cannot be read: {error}"));
        match bytes.and_then(|bytes| Descriptors::parse(&bytes).map_err(|error| error.to_string()))
        {
            Ok(descriptors) => {
                for missing in backend.routes.missing_from(&descriptors) {
                    errors.add(&path.span(), format!("the descriptors lack {missing}"));
                }
                backend.routes.descriptors = Some(descriptors);
            }
            Err(why) => errors.add(&path.span(), format!("the file in descriptors {why}")),
        }
    }
}

/// Chains the hash of each descriptor set to the digest of the policy's text.
pub(super) fn digest(of_text: String, backends: &Backends) -> String {
    let sets = backends.iter().filter_map(|backend| backend.routes.descriptors.as_ref());
    sets.fold(of_text, |digest, set| sha256_hex(digest + set.sha256()))
}
