//! The HTML for an operation's parameters. `approval_display` decides what to mark or fold.

use approval_display::parameters::{Change, Line, Parameters};
use askama::filters::HtmlSafeOutput;
use reqwest::Url;

use super::text::{Html, isolated, sentence, value};

/// The middle of a longer line is folded, unless the line is changed or highlighted.
const MAX_UNFOLDED_CHARS: usize = 2_000;

/// The characters that stay visible at the ends of such a line.
const HEAD_CHARS: usize = 500;
const TAIL_CHARS: usize = 250;

/// The maximum number of highlighted lines that the top of the page repeats.
const MAX_EXCERPTS: usize = 5;

/// The bytes that an excerpt keeps on each side of its match.
const EXCERPT_MARGIN_BYTES: usize = 60;

/// These mark the emphasised part of a line until it is converted to HTML. A line has no control
/// characters.
const EMPHASIS_START: char = '\u{1}';
const EMPHASIS_END: char = '\u{2}';

/// The text of a line. A URL on one of the policy's hosts is a link.
pub(crate) fn render(line: &Line, link_hosts: &[String]) -> Html {
    let html = match fold(line) {
        _ if is_link(&line.text, link_hosts) => {
            format!("<a href=\"{}\" target=\"_blank\">{}</a>", value(&line.text), emphasised(line))
        }
        Some(parts) => {
            let count = parts[1].chars().count();
            let [head, middle, tail] = parts.map(value);
            format!(
                "{head}<details><summary>{count} more characters</summary>{middle}</details>{tail}"
            )
        }
        None => emphasised(line),
    };
    HtmlSafeOutput(match line.change {
        Change::Same => html,
        Change::Removed => format!("<del>{html}</del>"),
        Change::Added => format!("<ins>{html}</ins>"),
    })
}

/// Each line with the number for its gutter. Of the commands on one line, only the first has it.
pub(crate) fn numbered(lines: &[Line]) -> Vec<(Option<usize>, &Line)> {
    // A command of a single line needs no number.
    let mut previous = lines.iter().all(|line| line.number == Some(1)).then_some(1);
    let mut numbered = Vec::new();
    for line in lines {
        let continues = line.is_command && line.number == previous;
        numbered.push((line.number.filter(|_| !continues), line));
        previous = line.number;
    }
    numbered
}

/// The class of a line in the stylesheet, and its diff mark.
pub(crate) fn change(line: &Line) -> (&'static str, &'static str) {
    match line.change {
        Change::Same => ("", ""),
        Change::Removed => ("removed", "−"),
        Change::Added => ("added", "+"),
    }
}

/// The first highlighted lines, each with its place and shortened around its match.
pub(crate) fn excerpts(parameters: &Parameters) -> Vec<(String, Html)> {
    let excerpts = parameters.highlighted().take(MAX_EXCERPTS).map(|(name, line)| {
        let text = with_emphasis(line);
        let from =
            text.floor_char_boundary(line.emphasis.start.saturating_sub(EXCERPT_MARGIN_BYTES));
        let to = text.ceil_char_boundary(line.emphasis.end + EXCERPT_MARGIN_BYTES);
        let [head, tail] = [from > 0, to < text.len()].map(|is_cut| if is_cut { "…" } else { "" });
        let name = match line.change {
            Change::Same => name,
            Change::Removed => format!("{name}, removed"),
            Change::Added => format!("{name}, added"),
        };
        (name, HtmlSafeOutput(format!("{head}{}{tail}", to_html(text[from..to].trim_start()))))
    });
    excerpts.collect()
}

/// What is folded: `52 lines of sql`. Empty if nothing is.
pub(crate) fn folded(parameters: &Parameters) -> Html {
    let mut parts = Vec::new();
    let mut add = |count: usize, unit: &str, name: &str| {
        parts.extend((count > 0).then(|| format!("{count} {unit} of {}", isolated(name))));
    };
    let folded_chars = |line: &Line| fold(line).map_or(0, |[_, middle, _]| middle.chars().count());
    for (name, block) in parameters.blocks() {
        add(block.folded_lines(), if block.is_diff { "unchanged lines" } else { "lines" }, name);
        add(block.lines().map(folded_chars).sum(), "characters", name);
    }
    for row in &parameters.rows {
        add(folded_chars(&row.line), "characters", &row.name);
    }
    sentence(&parts.join(", "))
}

/// A long line in three parts, of which the second is folded. `None` if it is shown in full.
fn fold(line: &Line) -> Option<[&str; 3]> {
    let text = &line.text;
    if line.is_highlighted
        || line.change != Change::Same
        || text.chars().count() <= MAX_UNFOLDED_CHARS
    {
        return None;
    }
    let (from, _) = text.char_indices().nth(HEAD_CHARS)?;
    let (to, _) = text.char_indices().nth_back(TAIL_CHARS - 1)?;
    Some([&text[..from], &text[from..to], &text[to..]])
}

fn emphasised(line: &Line) -> String {
    // Browsers would break `-auto-approve` at a hyphen. Other scripts need the line's direction.
    if line.is_command && line.emphasis.is_empty() && line.text.is_ascii() {
        let word = |word: &str| format!("<span class=\"word\">{}</span>", to_html(word));
        return line.text.split(' ').map(word).collect::<Vec<_>>().join(" ");
    }
    to_html(&with_emphasis(line))
}

fn with_emphasis(line: &Line) -> String {
    let mut text = line.text.clone();
    if !line.emphasis.is_empty() {
        text.insert(line.emphasis.end, EMPHASIS_END);
        text.insert(line.emphasis.start, EMPHASIS_START);
    }
    text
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

    use super::*;

    #[test]
    fn long_line_is_folded_unless_it_is_highlighted() {
        let text = format!("{0}<drop>{0}", "é".repeat(1_497));
        let context = Context::from_canonical(&serde_json::json!({ "sql": text }).to_string());
        let plain = Parameters::new(&context, &ActionPolicy::default());
        assert!(render(&plain.rows[0].line, &[]).0.contains("<summary>2250 more characters"));
        assert_eq!(folded(&plain).0, "2250 characters of <bdi>sql</bdi>");

        let rule = ActionPolicy { highlight: vec!["DROP".to_owned()], ..ActionPolicy::default() };
        let marked = Parameters::new(&context, &rule);
        let html = render(&marked.rows[0].line, &[]).0;
        assert!(html.contains("é&lt;<mark>drop</mark>&gt;é") && !html.contains("<details>"));
        let excerpt = &excerpts(&marked)[0].1.0;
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
