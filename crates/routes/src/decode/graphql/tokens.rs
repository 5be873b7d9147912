//! The checks that precede parsing: limits, and text that servers split into different tokens.

use apollo_parser::{Lexer, TokenKind};

const MAX_DOCUMENT_BYTES: usize = 256 << 10;

/// The maximum number of tokens in a document, not counting white space, commas and comments.
const MAX_TOKENS: usize = 20_000;

/// Maximum nesting of brackets, and of fragments.
pub(super) const MAX_DEPTH: usize = 64;

/// Names are limited because error messages quote them.
const MAX_NAME_BYTES: usize = 256;

/// Some parsers end a comment at these, and so would run what follows them.
const UNICODE_LINE_BREAKS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];

/// Returns the document with a space for each comma between tokens. Such commas mean nothing, but
/// `apollo-parser` 0.8 rejects one after `...` or an alias. Takes linear time.
pub(super) fn checked(document: &str) -> Result<String, String> {
    if document.len() > MAX_DOCUMENT_BYTES {
        return Err(too_large(MAX_DOCUMENT_BYTES, "bytes"));
    }
    check_control_characters(document)?;

    let mut tokens = 0_usize;
    let mut depth = 0_usize;
    let mut spaced = String::with_capacity(document.len());
    for token in Lexer::new(document) {
        let token = token.map_err(|error| syntax_error(document, error.index()))?;
        let text = token.data();
        let start = token.index();
        spaced += if token.kind() == TokenKind::Comma { " " } else { text };

        match token.kind() {
            TokenKind::Comment if text.contains(UNICODE_LINE_BREAKS) => {
                return Err(ambiguous("comment", &place(document, start), "remove it"));
            }
            TokenKind::Whitespace | TokenKind::Comma | TokenKind::Comment | TokenKind::Eof => {
                continue;
            }
            TokenKind::StringValue if !has_clear_end(text, document.get(start + text.len()..)) => {
                return Err(ambiguous("string", &place(document, start), "send it in a variable"));
            }
            TokenKind::Name if text.len() > MAX_NAME_BYTES => {
                return Err(format!("a name has more than {MAX_NAME_BYTES} bytes: shorten it"));
            }
            TokenKind::LCurly | TokenKind::LBracket | TokenKind::LParen => depth += 1,
            TokenKind::RCurly | TokenKind::RBracket | TokenKind::RParen => {
                depth = depth.saturating_sub(1);
            }
            _ => {}
        }

        tokens += 1;
        if tokens > MAX_TOKENS {
            return Err(too_large(MAX_TOKENS, "tokens"));
        } else if depth > MAX_DEPTH {
            return Err(too_large(MAX_DEPTH, "levels"));
        }
    }

    Ok(spaced)
}

fn check_control_characters(document: &str) -> Result<(), String> {
    let found = document.char_indices().find(|(at, c)| {
        c.is_ascii_control() && !['\t', '\n'].contains(c) && !document[*at..].starts_with("\r\n")
    });
    if let Some((at, _)) = found {
        let place = place(document, at);
        return Err(format!(
            "the document has a control character at {place}: escape or remove it"
        ));
    }
    Ok(())
}

fn too_large(limit: usize, unit: &str) -> String {
    format!("the document has more than {limit} {unit}: split it")
}

fn ambiguous(token: &str, place: &str, remedy: &str) -> String {
    format!("servers disagree about the {token} at {place}: {remedy}")
}

/// Whether parsers agree on where a string token ends. Some don't know the escape `\"""` in a block
/// string, and some take a quote that follows the string as part of it. `rest` is the document
/// after the token.
fn has_clear_end(string: &str, rest: Option<&str>) -> bool {
    let is_unusual =
        if string.starts_with("\"\"\"") { string.contains("\\\"") } else { string.contains('\n') };
    !is_unusual && rest.is_some_and(|rest| !rest.starts_with('"'))
}

/// The parser's own messages can quote a value.
pub(super) fn syntax_error(document: &str, at: usize) -> String {
    format!("the document has a syntax error at {}", place(document, at))
}

fn place(document: &str, at: usize) -> String {
    let before = &document[..document.floor_char_boundary(at)];
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    format!("line {}, column {column}", before.matches('\n').count() + 1)
}
