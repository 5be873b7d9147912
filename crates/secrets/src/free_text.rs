//! Masks the secrets in text that never runs, such as a reason or a log line.

use std::convert::Infallible;

use crate::{
    commands,
    encoding::without_colours,
    shapes,
    text::{Encoding, find, replace, search},
};

const MASK: &str = "***";

/// Replaces each secret and each JWT in a text with `***`, even if it is percent-encoded. The
/// result can be longer than the text.
pub fn mask(text: &str) -> String {
    let secrets = search(text, Encoding::Percent, |text, _| {
        let secrets = find(text).into_iter().chain(commands::in_script(text));
        secrets.map(|secret| secret.range).chain(shapes::jwts(&without_colours(text))).collect()
    });
    let Ok(masked) = replace(text, secrets, |_| Ok::<_, Infallible>(MASK.to_owned()));
    masked
}
