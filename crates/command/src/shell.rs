//! Commands for a POSIX shell.

/// Quotes a word for `sh`. Gemini CLI 0.72.0 and Qwen Code 0.24.4 expand `$HOME` in their settings
/// even between single quotes, so the quotes are closed and reopened after each `$`.
pub fn quote(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:@=".contains(c));
    if !word.is_empty() && is_plain {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''").replace('$', "$''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_word_is_read_back_unchanged() {
        for word in ["", "/usr/bin/a-b", "two words", "it's", "$HOME", "a\nb", "~", r"\b(a|b)"] {
            assert_eq!(shlex::split(&quote(word)), Some(vec![word.to_owned()]));
        }
        assert_eq!(quote("/usr/bin/a-b"), "/usr/bin/a-b");
        assert!(!quote("$HOME").contains("$HOME"));
    }
}
