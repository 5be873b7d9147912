//! The HTML for an operation's parameters. `approval_layout` decides what to mark.

use std::ops::Range;

use approval_layout::parameters::{Change, Excerpt, ValueLine};
use askama::filters::HtmlSafeOutput;
use reqwest::Url;

use crate::view::text::{Html, value};

/// A browser lays out a block in chunks of this many lines, as they come near the screen.
const CHUNK_LINES: usize = 100;

/// A block's first chunk has a multiple of this many lines, and `parameters.css` has an estimated
/// height for each multiple. The last chunk has the remaining lines, and is always laid out.
const CHUNK_STEP_LINES: usize = 25;

/// Markers around the emphasised part of a line, until it is converted to HTML. A line has no
/// control characters.
const EMPHASIS_START: char = '\u{1}';
const EMPHASIS_END: char = '\u{2}';

/// The text of a line. A URL on one of the policy's hosts is a link.
pub(crate) fn render(line: &ValueLine, link_hosts: &[String]) -> Html {
    let mut html = emphasised(line);
    if is_link(&line.text, link_hosts) {
        html = format!("<a href=\"{}\" target=\"_blank\">{html}</a>", value(&line.text));
    }
    with_change(html, line.change)
}

pub(crate) fn render_excerpt(excerpt: &Excerpt) -> Html {
    with_change(to_html(&with_emphasis(&excerpt.text, &excerpt.marks)), excerpt.change)
}

fn with_change(html: String, change: Change) -> Html {
    HtmlSafeOutput(match change {
        Change::Same => html,
        Change::Removed => format!("<del>{html}</del>"),
        Change::Added => format!("<ins>{html}</ins>"),
    })
}

/// Each line with the number for its gutter. Of the commands on one line, only the first has it.
pub(crate) fn numbered_chunks(lines: &[ValueLine]) -> Vec<Vec<(Option<usize>, &ValueLine)>> {
    // A command of a single line needs no number.
    let mut previous = lines.iter().all(|line| line.number == Some(1)).then_some(1);
    let mut numbered = Vec::new();
    for line in lines {
        let continues = line.is_command && line.number == previous;
        let number = if continues { None } else { line.number };
        numbered.push((number, line));
        previous = line.number;
    }

    chunks(&numbered).map(<[_]>::to_vec).collect()
}

/// A link lays out only the chunk above its target, and that chunk must fill the screen above it.
/// So the short deferred chunk comes first.
fn chunks<T>(lines: &[T]) -> impl Iterator<Item = &[T]> {
    let steps = lines.len().saturating_sub(1) / CHUNK_STEP_LINES;
    let (deferred, last) = lines.split_at(steps * CHUNK_STEP_LINES);
    deferred.rchunks(CHUNK_LINES).rev().chain(last.chunks(CHUNK_STEP_LINES))
}

/// The number of digits in the highest line number.
pub(crate) fn digits(lines: &[ValueLine]) -> usize {
    lines.iter().filter_map(|line| line.number).max().map_or(0, |number| number.to_string().len())
}

/// The class of a line in the stylesheet, and its diff mark.
pub(crate) fn change(change: &Change) -> (&'static str, &'static str) {
    match change {
        Change::Same => ("", ""),
        Change::Removed => ("removed", "−"),
        Change::Added => ("added", "+"),
    }
}

fn emphasised(line: &ValueLine) -> String {
    let marks = line.marks();
    // Browsers would break `-auto-approve` at a hyphen. Other scripts need the line's direction.
    if line.is_command && marks.is_empty() && line.text.is_ascii() {
        return line.text.split(' ').map(unbreakable_word).collect::<Vec<_>>().join(" ");
    }
    to_html(&with_emphasis(&line.text, &marks))
}

fn unbreakable_word(word: &str) -> String {
    format!("<span class=\"word\">{}</span>", to_html(word))
}

fn with_emphasis(text: &str, marks: &[Range<usize>]) -> String {
    let mut marked = String::with_capacity(text.len());
    let mut end = 0;
    for mark in marks {
        marked.push_str(&text[end..mark.start]);
        marked.push(EMPHASIS_START);
        marked.push_str(&text[mark.clone()]);
        marked.push(EMPHASIS_END);
        end = mark.end;
    }
    marked + &text[end..]
}

/// Escapes the line as a whole, so that it keeps one direction.
fn to_html(text: &str) -> String {
    value(text).0.replace(EMPHASIS_START, "<mark>").replace(EMPHASIS_END, "</mark>")
}

/// Only URLs that browsers would not normalise become links, so people open exactly what they read.
fn is_link(text: &str, link_hosts: &[String]) -> bool {
    let Some(url) = text.starts_with("https://").then(|| Url::parse(text).ok()).flatten() else {
        return false;
    };
    let is_known = url.host_str().is_some_and(|host| link_hosts.iter().any(|known| known == host));
    is_known && url.port().is_none() && url.username().is_empty() && url.as_str() == text
}

#[cfg(test)]
mod tests {
    use approval_api::{digest::Context, proto::ActionPolicy};
    use approval_layout::parameters::Parameters;

    use super::*;

    #[test]
    fn long_line_is_complete_and_its_excerpt_is_short() {
        let text = format!("{0}<drop>{0}", "é".repeat(1_497));
        let context = Context::from_canonical(&serde_json::json!({ "sql": text }).to_string());
        let plain = Parameters::new(&context, &ActionPolicy::default());
        assert_eq!(render(&plain.rows[0].line, &[]).0, value(&text).0);

        let rule = ActionPolicy { highlight: vec!["DROP".to_owned()], ..ActionPolicy::default() };
        let marked = Parameters::new(&context, &rule);
        let html = render(&marked.rows[0].line, &[]).0;
        assert!(html.contains("é&lt;<mark>drop</mark>&gt;é"));
        let excerpt = render_excerpt(&marked.highlight_groups()[0].excerpts[0]).0;
        assert!(excerpt.contains("<mark>drop</mark>") && excerpt.len() < 200, "{excerpt}");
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
