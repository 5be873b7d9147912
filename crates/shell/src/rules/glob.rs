//! Compares words with globs, whose only wildcard is `*`.

/// Joins globs without their wildcards.
pub(crate) fn literal_words<'g>(globs: impl IntoIterator<Item = &'g str>) -> String {
    let parts = globs.into_iter().flat_map(|glob| glob.split('*'));
    let words = parts.map(|part| part.trim_end_matches(['-', '_', ':']));
    words.filter(|word| word.contains(char::is_alphanumeric)).collect::<Vec<_>>().join(" ")
}

pub(crate) fn any_glob(globs: &[impl AsRef<str>], text: &str) -> bool {
    find_glob(globs, text).is_some()
}

pub(crate) fn find_glob<'g>(globs: &'g [impl AsRef<str>], text: &str) -> Option<&'g str> {
    globs.iter().map(AsRef::as_ref).find(|pattern| glob(pattern, text))
}

/// `*` matches any text. Takes linear time.
pub(super) fn glob(pattern: &str, text: &str) -> bool {
    // Most comparisons end here.
    if !pattern.starts_with('*') && pattern.as_bytes().first() != text.as_bytes().first() {
        return false;
    }
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let text = text.strip_prefix(prefix).and_then(|text| text.strip_suffix(suffix));
    text.and_then(|text| {
        middle.split('*').try_fold(text, |text, part| text.split_once(part).map(|(_, rest)| rest))
    })
    .is_some()
}
