//! Untrusted text within a page. Each piece is bidi-isolated, so it cannot reorder the words around
//! it. Two different names never look the same, because the stylesheet marks right-to-left ones.

use approval_api::escape::{exact_line, is_mark, quoted};
use approval_display::{ActorName, subject};
use approval_policy::title::{Description, Style, short_uuid, workspace_label};
use askama::filters::HtmlSafeOutput;

/// HTML that was escaped here.
pub(crate) type Html = HtmlSafeOutput<String>;

/// Unicode isolates that surround a name in a sentence. A name cannot contain them, because
/// [`quoted`] escapes them.
const ISOLATE_START: char = '\u{2068}';
const ISOLATE_END: char = '\u{2069}';

/// Markers around a command, until its title is HTML. Escaped text has no control characters.
const CODE_START: char = '\u{3}';
const CODE_END: char = '\u{4}';

/// The maximum length of an option that stays on one line. A longer one might not fit on a phone.
const MAX_OPTION_BYTES: usize = 16;

/// A longer command's lines are joined, so that it cannot push other requests off the screen.
const MAX_TITLE_LINES: usize = 5;

/// `None` for an empty string, which is how protobuf messages represent absent text.
pub(crate) fn non_empty(text: String) -> Option<String> {
    if text.is_empty() { None } else { Some(text) }
}

/// A name for a [`sentence`].
pub(crate) fn name(name: &str) -> String {
    isolated(&quoted(name))
}

/// A name outside a sentence.
pub(crate) fn name_html(text: &str) -> Html {
    sentence(&name(text))
}

/// A workspace as titles name it, for a [`sentence`]: `#bb13c5af (Payments)`.
pub(crate) fn workspace(id: &str, display_name: &str) -> String {
    workspace_label(id, display_name, name)
}

/// A workspace's id for a [`sentence`], or only the last digits of a random UUID.
pub(crate) fn short_workspace_id(id: &str) -> String {
    name(short_uuid(id).as_deref().unwrap_or(id))
}

/// A [`sentence`] where markup is not allowed, as in the window's title.
pub(crate) fn plain(sentence: &str) -> String {
    sentence.replace([ISOLATE_START, ISOLATE_END], "")
}

/// Isolates an already escaped string for a [`sentence`].
pub(crate) fn isolated(text: &str) -> String {
    match text {
        "" => String::new(),
        text => format!("{ISOLATE_START}{text}{ISOLATE_END}"),
    }
}

/// Renders one of our sentences that contains untrusted names.
pub(crate) fn sentence(text: &str) -> Html {
    let mut html = String::with_capacity(text.len());
    let mut is_isolated = false;
    for c in text.chars() {
        match c {
            ISOLATE_START => html.push_str("<bdi>"),
            ISOLATE_END => html.push_str("</bdi>"),
            '&' => html.push_str("&amp;"),
            '<' => html.push_str("&lt;"),
            '>' => html.push_str("&gt;"),
            '"' => html.push_str("&quot;"),
            '\'' => html.push_str("&#39;"),
            c if is_isolated && is_mark(c) => {
                html.extend(["<i>", c.encode_utf8(&mut [0; 4]), "</i>"])
            }
            c => html.push(c),
        }
        is_isolated = c == ISOLATE_START || is_isolated && c != ISOLATE_END;
    }
    HtmlSafeOutput(html)
}

/// A [`sentence`] that may quote a command. Browsers would break `--force` after a hyphen.
pub(crate) fn with_options(text: &str) -> Html {
    HtmlSafeOutput(sentence(text).0.split(' ').map(mark_option).collect::<Vec<_>>().join(" "))
}

/// Marks the option at the start of an escaped word, if there is one.
fn mark_option(word: &str) -> String {
    let length = word
        .bytes()
        .take(MAX_OPTION_BYTES)
        .take_while(|byte| byte.is_ascii_lowercase() || *byte == b'-')
        .count();
    match word.split_at(length) {
        (option, rest) if length > 1 && option.starts_with('-') => {
            format!("<span class=\"option\">{option}</span>{rest}")
        }
        _ => word.to_owned(),
    }
}

/// An operation's title. A command is set as code, so it needs no quotes.
pub(crate) fn title(description: &Description<'_>, workspace_name: &str) -> Html {
    let title = description.title(workspace_name, Style { name, command: Some(mark_as_code) });
    let html = with_options(&title).0;
    HtmlSafeOutput(
        html.replace(CODE_START, "<code class=\"command\">").replace(CODE_END, "</code>"),
    )
}

fn mark_as_code(source: &str) -> String {
    format!("{CODE_START}{}{CODE_END}", command_lines(source))
}

/// Marks each line break, so that it differs from the wrapping of a long line.
fn command_lines(source: &str) -> String {
    let lines: Vec<String> = source.split('\n').map(|line| isolated(&exact_line(line))).collect();
    lines.join(if lines.len() <= MAX_TITLE_LINES { "↵\n" } else { "↵ " })
}

/// Renders a name outside a sentence.
pub(crate) fn isolated_html(text: &str) -> Html {
    sentence(&isolated(text))
}

/// A person's alias, or else their principal without its authenticator. The tooltip has the whole
/// principal.
pub(crate) fn person(actor: &ActorName) -> Html {
    let name = isolated_html(&actor.short_name());
    HtmlSafeOutput(format!("<span title=\"{}\">{}</span>", sentence(&actor.principal).0, name.0))
}

/// `backend for agent-7`, for a [`sentence`]. The principal is shown without its authenticator.
pub(super) fn requester(principal: &str, on_behalf_of: &str) -> String {
    match on_behalf_of {
        "" => name(subject(principal)),
        person => format!("{} for {}", name(subject(principal)), name(person)),
    }
}

/// The letter in an avatar.
pub(crate) fn initial(name: &str) -> String {
    name.chars().find(|c| c.is_alphanumeric()).unwrap_or('?').to_uppercase().collect()
}

/// A value, which can have several lines. Each has its own direction.
pub(crate) fn value(text: &str) -> Html {
    let lines = text.split('\n');
    // ASCII lines need no markup, and are the most common.
    let lines = lines.map(|line| if line.is_ascii() { line.to_owned() } else { isolated(line) });
    sentence(&lines.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_cannot_imitate_the_mark_of_a_line_break() {
        assert_eq!(sentence(&command_lines("a\nb↵")).0, "<bdi>a</bdi>↵\n<bdi>b\\u{21b5}</bdi>");
    }

    #[test]
    fn options_are_marked_and_still_escaped() {
        let expected = "rm <span class=\"option\">--force</span>=&lt;é a-b - c";
        assert_eq!(with_options("rm --force=<é a-b - c").0, expected);
    }

    #[test]
    fn names_are_escaped_and_bidi_isolated() {
        let html = |text: &str| sentence(&format!("Delete {} · now", name(text))).0;
        assert_eq!(html("w1"), "Delete <bdi>w1</bdi> · now");
        assert_eq!(html("<b>&"), "Delete <bdi>&lt;b&gt;&amp;</bdi> · now");
        assert_eq!(html("a\u{2069}b "), "Delete <bdi>a\\u{2069}b<i>·</i></bdi> · now");
        assert_eq!(value("a\nא").0, "a\n<bdi>א</bdi>");
    }
}
