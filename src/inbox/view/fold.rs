//! Long values. Their first and last lines stay, and the rest is folded.

use askama::filters::HtmlSafeOutput;
use reqwest::Url;

use super::text::{Html, value};

/// A value with more lines is folded.
const MAX_UNFOLDED_LINES: usize = 14;

/// The lines that stay.
const HEAD_LINES: usize = 6;
const TAIL_LINES: usize = 3;

/// A longer value is folded, too, even if it has few lines.
const MAX_UNFOLDED_CHARS: usize = 2_000;

/// A value in three parts, and the size of the second.
struct Folded<'a> {
    first: &'a str,
    rest: &'a str,
    last: &'a str,
    size: String,
}

impl<'a> Folded<'a> {
    /// None: the value is short.
    fn new(text: &'a str) -> Option<Self> {
        let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let (from, to, size) = if line_ends.len() >= MAX_UNFOLDED_LINES {
            let (from, to) = (line_ends[HEAD_LINES - 1], line_ends[line_ends.len() - TAIL_LINES]);
            (from + 1, to + 1, format!("{} lines", line_ends.len() + 1 - HEAD_LINES - TAIL_LINES))
        } else {
            let count = text.chars().count();
            let at = |index: usize| text.char_indices().nth(index).map(|(at, _)| at);
            let from = at(MAX_UNFOLDED_CHARS / 4).filter(|_| count > MAX_UNFOLDED_CHARS)?;
            let to = at(count - MAX_UNFOLDED_CHARS / 8)?;
            (
                from,
                to,
                format!("{} characters", count - MAX_UNFOLDED_CHARS / 4 - MAX_UNFOLDED_CHARS / 8),
            )
        };
        Some(Self { first: &text[..from], rest: &text[from..to], last: &text[to..], size })
    }
}

/// A value for the page. An address on one of the policy's hosts is a link.
pub(in crate::inbox) fn render_value(text: &str, link_hosts: &[String]) -> Html {
    if is_link(text, link_hosts) {
        let text = value(text);
        return HtmlSafeOutput(format!("<a href=\"{text}\" target=\"_blank\">{text}</a>"));
    }
    let Some(Folded { first, rest, last, size }) = Folded::new(text) else { return value(text) };
    // The fold begins a line of its own.
    let [first, rest, last] = [first, rest, last].map(|part| value(part.trim_end_matches('\n')));
    HtmlSafeOutput(format!("{first}<details><summary>{size} more</summary>{rest}</details>{last}"))
}

/// What is folded in a value: `52 lines`.
pub(in crate::inbox) fn size(text: &str) -> Option<String> {
    Folded::new(text).map(|folded| folded.size)
}

/// Only an address that browsers would not change: what people read is what they open.
fn is_link(text: &str, link_hosts: &[String]) -> bool {
    let Some(url) = text.starts_with("https://").then(|| Url::parse(text).ok()).flatten() else {
        return false;
    };
    let is_known = url.host_str().is_some_and(|host| link_hosts.iter().any(|known| known == host));
    is_known && url.port().is_none() && url.username().is_empty() && url.as_str() == text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folding_keeps_the_first_and_last_lines() {
        let lines = |count: usize| (1..=count).map(|line| line.to_string()).collect::<Vec<_>>();
        assert_eq!(render_value(&lines(14).join("\n"), &[]).0, lines(14).join("\n"));
        let folded = "1\n2\n3\n4\n5\n6<details><summary>51 lines more</summary>";
        let long = render_value(&lines(60).join("\n"), &[]).0;
        assert!(long.starts_with(&format!("{folded}7\n")), "{long}");
        assert!(long.ends_with("57</details>58\n59\n60"), "{long}");
        assert_eq!(size(&"é".repeat(3_000)).as_deref(), Some("2250 characters"));
    }

    #[test]
    fn only_addresses_on_hosts_of_the_policy_are_links() {
        let hosts = ["git.example.com".to_owned()];
        assert!(is_link("https://git.example.com/a?b=1#c", &hosts));
        for text in [
            "https://git.example.com.evil.example/",
            "https://git.example.com:8443/",
            "https://git.example.com@evil.example/",
            "https://user@git.example.com/",
            "http://git.example.com/",
            "javascript:alert(1)",
            "https://git.example.com/a b",
            "https://git.example.com\\@evil.example/",
        ] {
            assert!(!is_link(text, &hosts), "{text}");
        }
    }
}
