//! The static files. Anyone may read them. Their addresses contain a hash of their content, so
//! browsers can keep them.

use std::sync::LazyLock;

use approval_api::digest::sha256_hex;
use axum::{
    Extension,
    extract::Path,
    http::header,
    response::{IntoResponse, Response},
};

use crate::view::layout::unknown_path;

/// Marks a response that browsers may keep. All others get `no-store`.
#[derive(Clone, Copy)]
pub(crate) struct Immutable;

struct Asset {
    name: &'static str,
    content_type: &'static str,
    content: &'static [u8],
}

macro_rules! asset {
    ($name:literal, $content_type:literal) => {
        Asset {
            name: $name,
            content_type: $content_type,
            content: include_bytes!(concat!("../templates/", $name)),
        }
    };
}

/// The order matters, because later rules override earlier ones.
const STYLESHEET: &str = concat!(
    include_str!("../templates/styles/base.css"),
    include_str!("../templates/styles/header.css"),
    include_str!("../templates/styles/lists.css"),
    include_str!("../templates/styles/history_and_groups.css"),
    include_str!("../templates/styles/request.css"),
    include_str!("../templates/styles/status.css"),
    include_str!("../templates/styles/stop.css"),
    include_str!("../templates/styles/responsive.css"),
);

static ASSETS: &[Asset] = &[
    Asset { name: "inbox.css", content_type: "text/css", content: STYLESHEET.as_bytes() },
    asset!("parameters.css", "text/css"),
    asset!("insights.css", "text/css"),
    asset!("forms.js", "text/javascript"),
    asset!("inbox.js", "text/javascript"),
    asset!("passkeys.js", "text/javascript"),
    asset!("manifest.webmanifest", "application/manifest+json"),
    asset!("icon.svg", "image/svg+xml"),
    asset!("icon-192.png", "image/png"),
    asset!("icon-512.png", "image/png"),
];

/// One hash covers all files, so that the manifest can refer to its icons by their names alone.
static HASH: LazyLock<String> = LazyLock::new(|| {
    let hashes: String = ASSETS.iter().map(|asset| sha256_hex(asset.content)).collect();
    sha256_hex(hashes)[..16].to_owned()
});

/// The address of a file, for templates.
pub(crate) fn path(name: &str) -> String {
    format!("/static/{}/{name}", *HASH)
}

pub(crate) async fn serve(Path((hash, name)): Path<(String, String)>) -> Response {
    let Some(asset) = ASSETS.iter().find(|asset| asset.name == name) else {
        return unknown_path().into_response();
    };
    // During a rolling upgrade, the page can come from a server with other files. Ours are better
    // than none, but the browser must not keep them under that server's hash.
    let immutable = (hash == *HASH).then_some(Extension(Immutable));
    (immutable, [(header::CONTENT_TYPE, asset.content_type)], asset.content).into_response()
}
