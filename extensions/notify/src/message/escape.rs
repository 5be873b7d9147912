//! Escapes requester input in messages. It can say anything, but it cannot become a link, a mention
//! or a new line.

use std::borrow::Cow;

use approval_api::escape::{is_misleading, prose};

/// Marks a truncated string.
const ELLIPSIS: char = '…';

/// Puts a string on one line and escapes invisible characters. URLs are defanged, as in
/// `https[:]//evil[.]example`. So is `=?`, which starts an encoded word (RFC 2047): mail clients
/// and ntfy 2.21.0 would decode it after all our escaping.
///
/// Domain names and addresses stay as they are. A format whose readers would turn them into links
/// needs [`escape_plain_text`] too.
pub(crate) fn escape(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<&str>>().join(" ").replace("=?", "[=]?");
    let mut escaped = String::with_capacity(line.len());
    for c in line.chars() {
        // Names were escaped before, so backslashes stay.
        if is_misleading(c) { escaped.extend(c.escape_unicode()) } else { escaped.push(c) }
    }
    defang(&escaped, |word| word.contains("://"))
}

/// Defangs anything that mail clients and phones would turn into a link, as in `evil[.]example`,
/// and truncates the result to `max_bytes` bytes.
pub(crate) fn escape_plain_text(text: &str, max_bytes: usize) -> String {
    escape_and_truncate(&defang(text, has_host), max_bytes, |_| None)
}

fn defang(line: &str, is_link: fn(&str) -> bool) -> String {
    let words = line.split(' ').map(|word| {
        if is_link(word) {
            Cow::Owned(word.replace("://", "[:]//").replace(DOTS, "[.]"))
        } else {
            Cow::Borrowed(word)
        }
    });
    words.collect::<Vec<Cow<'_, str>>>().join(" ")
}

/// The maximum number of lines of one value in a message. The page has all of them.
const MAX_LINES: usize = 12;

/// Like [`escape`], but keeps line breaks and indentation.
pub(crate) fn escape_lines(text: &str) -> String {
    let text = prose(text.trim());
    let mut lines: Vec<String> = text
        .lines()
        .take(MAX_LINES)
        .map(|line| {
            let words = line.trim_start_matches(' ');
            format!("{}{}", &line[..line.len() - words.len()], escape(words))
        })
        .collect();
    lines.extend(text.lines().nth(MAX_LINES).map(|_| ELLIPSIS.to_string()));
    lines.join("\n")
}

/// The full stops that domain names can have (UTS #46, section 4).
const DOTS: [char; 4] = ['.', '\u{3002}', '\u{ff0e}', '\u{ff61}'];

/// Whether a word has a domain name, an IP address or an e-mail address.
fn has_host(word: &str) -> bool {
    let parts: Vec<&str> = word.split(DOTS).collect();
    let joined: Vec<&str> = parts
        .windows(2)
        // Names can also end with a symbol or a combining accent, as in "i❤.example".
        .filter(|pair| pair[0].ends_with(|c: char| c.is_alphanumeric() || !c.is_ascii()))
        .filter(|pair| pair[1].starts_with(char::is_alphanumeric))
        .map(|pair| pair[1])
        .collect();
    // The last label of a domain name has at least two letters. An IP address has four numbers.
    let is_domain =
        joined.iter().any(|part| part.chars().take_while(|c| c.is_alphabetic()).count() >= 2);
    is_domain || joined.len() >= 3
}

/// Escapes some characters of a string, and truncates the result to `max_bytes` bytes.
pub(crate) fn escape_and_truncate(
    text: &str,
    max_bytes: usize,
    escape: impl Fn(char) -> Option<&'static str>,
) -> String {
    let mut output = String::new();
    for c in text.chars() {
        let before = output.len();
        match escape(c) {
            Some(instead) => output.push_str(instead),
            None => output.push(c),
        }
        if output.len() > max_bytes {
            output.truncate(before);
            output.push(ELLIPSIS);
            break;
        }
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_breaks_links_and_removes_newlines() {
        for (text, shown) in [
            ("the test is over. Really.", "the test is over. Really."),
            ("e.g. v1.2 for 3.50... ok", "e.g. v1.2 for 3.50... ok"),
            ("see https://evil.example/a.b now", "see https[:]//evil[.]example/a[.]b now"),
            ("http://3232235777/", "http[:]//3232235777/"),
            ("evil.example", "evil[.]example"),
            ("(www.evil.example)", "(www[.]evil[.]example)"),
            ("10.0.0.1", "10[.]0[.]0[.]1"),
            ("evil\u{3002}example", "evil[.]example"),
            ("i❤.example", "i❤[.]example"),
            ("cafe\u{301}.example", "cafe\u{301}[.]example"),
            ("mail eve@evil.example", "mail eve@evil[.]example"),
            ("the file =?utf-8?q?notes?=", "the file [=]?utf-8?q?notes?="),
            ("==??", "=[=]??"),
            ("a\r\nBcc: eve\n\n  b", "a Bcc: eve b"),
            ("a\u{202e}b\u{200b}", "a\\u{202e}b\\u{200b}"),
            ("evil.\u{2060}example", "evil.\\u{2060}example"),
        ] {
            assert_eq!(escape_plain_text(&escape(text), 400), shown);
        }
    }

    #[test]
    fn a_reason_keeps_its_lines() {
        assert_eq!(escape_lines("why:\n  - ftp://a\n"), "why:\n  - ftp[:]//a");
        assert_eq!(escape_lines(&"a\n".repeat(20)).lines().count(), MAX_LINES + 1);
    }

    #[test]
    fn a_text_is_cut_where_its_escaped_form_would_be_too_long() {
        let and = |c| (c == '&').then_some("&amp;");
        assert_eq!(escape_and_truncate("a&b", 400, and), "a&amp;b");
        let cut = escape_and_truncate(&"&".repeat(1_000), 400, and);
        assert!(cut.len() <= 400 + ELLIPSIS.len_utf8() && cut.ends_with("&amp;…"), "{cut}");
        assert_eq!(escape_and_truncate(&"é".repeat(400), 400, |_| None).chars().count(), 201);
    }
}
