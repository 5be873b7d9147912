//! Makes hidden characters visible, so that a string can neither move a terminal's cursor nor
//! impersonate another string.

use std::{fmt, mem};

/// Invisible characters, and characters that change how others are shown: Unicode's format
/// characters (general category Cf), `Default_Ignorable_Code_Point`, line separators, and unusual
/// spaces.
pub fn is_invisible(c: char) -> bool {
    matches!(c, '\u{a0}' | '\u{ad}' | '\u{34f}' | '\u{600}'..='\u{605}' | '\u{61c}' | '\u{6dd}' | '\u{70f}'
        | '\u{890}'..='\u{891}' | '\u{8e2}' | '\u{115f}'..='\u{1160}' | '\u{1680}' | '\u{17b4}'..='\u{17b5}'
        | '\u{180b}'..='\u{180f}' | '\u{2000}'..='\u{200f}' | '\u{2028}'..='\u{202f}' | '\u{205f}'..='\u{206f}'
        | '\u{2800}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}'
        | '\u{110bd}' | '\u{110cd}' | '\u{13430}'..='\u{1343f}' | '\u{1bca0}'..='\u{1bca3}'
        | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}')
}

/// Whether a string has no visible characters.
pub fn is_blank(text: &str) -> bool {
    text.chars().all(|c| c.is_whitespace() || c.is_control() || is_invisible(c))
}

/// The ASCII space and the East Asian full-width space. A run of them could push text onto another
/// line.
const SPACES: [char; 2] = [' ', '\u{3000}'];

/// Displays a string on one line, with escapes as in Rust: `\n`, `\u{1b}`, `\\`. Also escapes
/// spaces at the ends and after another space. Two different strings never look the same.
#[derive(Clone, Copy, Debug)]
pub struct Visible<'a>(pub &'a str);

impl fmt::Display for Visible<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.0.trim_end_matches(SPACES).len();
        // The start of the string counts as a space.
        let mut before = ' ';
        self.0.char_indices().try_for_each(|(at, c)| {
            let follows_space = SPACES.contains(&mem::replace(&mut before, c));
            match c {
                c if SPACES.contains(&c) && (follows_space || at >= end) => {
                    write!(f, "{}", c.escape_unicode())
                }
                '\\' => write!(f, "\\\\"),
                c => write_escaped(f, c),
            }
        })
    }
}

/// Characters that [`is_invisible`] finds and people need: the fixed spaces of French, the joiners
/// of Persian and of emoji, and the selectors of an emoji's style.
pub(crate) fn is_ordinary(c: char) -> bool {
    matches!(c, '\u{a0}' | '\u{202f}' | '\u{200c}' | '\u{200d}' | '\u{fe0e}' | '\u{fe0f}')
}

/// Whether a character could hide something in a person's words or name.
pub fn is_misleading(c: char) -> bool {
    !is_ordinary(c) && (c.is_control() || is_invisible(c))
}

/// More spaces than this in a row are shown as a number.
const MAX_SPACE_RUN: usize = 40;

/// More empty lines than this in a row are shown as a number.
const MAX_EMPTY_LINES: usize = 3;

/// Whether a character in the output of [`exact`] or [`quoted`] is a marker for a hard-to-see
/// character. Markers in the input are escaped. Render them dimmed if possible.
pub fn is_mark(c: char) -> bool {
    "·⇥␍↵¦".contains(c)
}

/// Makes a hidden character visible. Common ones get a marker: spaces, tabs, line endings and the
/// Persian non-joiner.
fn push_visible(c: char, shown: &mut String) {
    match c {
        ' ' => shown.push('·'),
        '\t' => shown.push_str("⇥   "),
        '\n' => shown.push('↵'),
        '\r' => shown.push('␍'),
        '\u{200c}' => shown.push('¦'),
        c => shown.extend(c.escape_unicode()),
    }
}

/// Formats human-written text, preserving lines and indentation. Escapes only what could hide
/// something: control and direction characters. Mark or indent each line where it is shown, so that
/// none looks like your own.
pub fn prose(text: &str) -> String {
    let text = text.replace('\t', "    ");
    let lines = text.split('\n').map(|line| line.trim_end_matches([' ', '\u{3000}', '\r']));
    escape_lines(&lines.collect::<Vec<_>>().join("\n"), is_misleading)
}

/// A value with its lines and indentation. Two different values never look the same.
pub fn exact(text: &str) -> String {
    if text.contains('\n') {
        escape_lines(text, is_inexact)
    } else {
        escape_line(text, is_inexact, true)
    }
}

/// One line of a multi-line value, as [`exact`] shows it.
pub fn exact_line(line: &str) -> String {
    escape_line(line, is_inexact, false)
}

/// Whether a character could make two different values look the same.
fn is_inexact(c: char) -> bool {
    c.is_control() || is_invisible(c) || is_mark(c) || c == '⟨'
}

fn escape_lines(text: &str, is_hidden: impl Fn(char) -> bool) -> String {
    let mut lines = Vec::new();
    let mut empty = 0;
    for line in text.split('\n') {
        if line.is_empty() {
            empty += 1;
            continue;
        }
        push_empty_lines(&mut lines, mem::take(&mut empty));
        lines.push(escape_line(line, &is_hidden, false));
    }
    push_empty_lines(&mut lines, empty);
    lines.join("\n")
}

/// Adds `count` empty lines, or one line with their number if there are too many.
fn push_empty_lines(lines: &mut Vec<String>, count: usize) {
    match count {
        0..=MAX_EMPTY_LINES => lines.extend(std::iter::repeat_n(String::new(), count)),
        _ => lines.push(format!("⟨{count} empty lines⟩")),
    }
}

/// `is_single_line` means that this is the value's only line. Its leading spaces are then not
/// indentation, and wrapping could hide a repeated space.
fn escape_line(line: &str, is_hidden: impl Fn(char) -> bool, is_single_line: bool) -> String {
    let end = line.trim_end_matches(SPACES).len();
    let mut shown = String::with_capacity(line.len());
    let mut rest = line;
    let mut follows_space = is_single_line;
    while let Some(c) = rest.chars().next() {
        let spaces = rest.len() - rest.trim_start_matches(' ').len();
        if spaces > MAX_SPACE_RUN {
            shown += &format!("⟨{spaces} spaces⟩");
            rest = &rest[spaces..];
            continue;
        }
        let is_space = SPACES.contains(&c);
        let is_at_end = line.len() - rest.len() >= end;
        rest = &rest[c.len_utf8()..];
        match c {
            c if is_hidden(c) || is_at_end || is_space && follows_space => {
                push_visible(c, &mut shown);
            }
            // It would look like one of our escapes.
            '\\' if rest.starts_with("u{") => shown.push_str("\\\\"),
            c => shown.push(c),
        }
        follows_space = is_single_line && is_space;
    }
    shown
}

/// Displays a sentence on one line, and escapes control and invisible characters. Backslashes and
/// spaces stay: quoted parts were escaped before.
#[derive(Clone, Copy, Debug)]
pub struct Sentence<'a>(pub &'a str);

impl fmt::Display for Sentence<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| write_escaped(f, c))
    }
}

/// A name within a sentence. It is quoted if it could look like a part of the sentence. Two
/// different names never look the same.
pub fn quoted(name: &str) -> String {
    let escaped = escape_line(name, is_inexact, true);
    if escaped.contains(|c: char| c.is_whitespace() || ",;?\"".contains(c)) {
        return format!("\"{}\"", escaped.replace('"', "\\\""));
    }
    escaped
}

fn write_escaped(f: &mut fmt::Formatter<'_>, c: char) -> fmt::Result {
    match c {
        c if c.is_control() || is_invisible(c) => write!(f, "{}", c.escape_default()),
        c => write!(f, "{c}"),
    }
}

#[cfg(test)]
mod tests {
    use icu_properties::{
        CodePointMapData, CodePointSetData,
        props::{DefaultIgnorableCodePoint, GeneralCategory},
    };

    use super::*;

    #[test]
    fn is_invisible_matches_unicode_properties() {
        let ignorable = CodePointSetData::new::<DefaultIgnorableCodePoint>();
        let categories = CodePointMapData::<GeneralCategory>::new();
        for c in '\0'..=char::MAX {
            let unseen = match categories.get(c) {
                GeneralCategory::Format
                | GeneralCategory::LineSeparator
                | GeneralCategory::ParagraphSeparator => true,
                GeneralCategory::SpaceSeparator => !matches!(c, ' ' | '\u{3000}'),
                // Unicode does not classify the blank Braille pattern as white space.
                _ => c == '\u{2800}',
            };
            let unseen = unseen || ignorable.contains(c);
            assert_eq!(is_invisible(c), unseen, "U+{:04X}", u32::from(c));
        }
    }

    #[test]
    fn name_is_escaped_once_and_quoted_if_ambiguous() {
        for (name, shown) in [
            ("CORP\\sam", "CORP\\sam"),
            ("Sam S", "\"Sam S\""),
            ("a\"?", "\"a\\\"?\""),
            ("a\nb", "a↵b"),
            ("a↵b", "a\\u{21b5}b"),
            ("w1 ", "w1·"),
            ("w\u{a0}1", "w\\u{a0}1"),
        ] {
            assert_eq!(quoted(name), shown);
        }
    }

    #[test]
    fn lines_and_indentation_stay() {
        let sql = "DELETE FROM a\n    WHERE id = 1";
        assert_eq!((prose(sql).as_str(), exact(sql).as_str()), (sql, sql));

        for (text, in_prose, as_value) in [
            (
                "⚠️ l'été : 100\u{202f}%",
                "⚠️ l'été : 100\u{202f}%",
                "⚠\\u{fe0f} l'été : 100\\u{202f}%",
            ),
            ("می\u{200c}خواهم", "می\u{200c}خواهم", "می¦خواهم"),
            ("a \n\tb\r\n", "a\n    b\n", "a·\n⇥   b␍\n"),
            (" a  b ", " a  b", "·a ·b·"),
            ("col·lecció", "col·lecció", "col\\u{b7}lecció"),
            ("C:\\temp \\u{20}", "C:\\temp \\\\u{20}", "C:\\temp \\\\u{20}"),
            ("\u{202e}x\u{1b}[2J", "\\u{202e}x\\u{1b}[2J", "\\u{202e}x\\u{1b}[2J"),
            ("⇥⟨", "⇥⟨", "\\u{21e5}\\u{27e8}"),
        ] {
            assert_eq!((prose(text).as_str(), exact(text).as_str()), (in_prose, as_value));
        }

        let padded = format!("a{}b{}c", " ".repeat(50), "\n".repeat(10));
        assert_eq!(exact(&padded), "a⟨50 spaces⟩b\n⟨9 empty lines⟩\nc");
    }

    #[test]
    fn only_invisible_characters_are_escaped() {
        for (text, shown) in [
            ("Löscht “alles”, 削除　する", "Löscht “alles”, 削除　する"),
            ("a\nb\tc\r", "a\\nb\\tc\\r"),
            ("\u{1b}[2J\u{7f}\u{9b}2J", "\\u{1b}[2J\\u{7f}\\u{9b}2J"),
            ("\u{202e}ecilA\u{2069}", "\\u{202e}ecilA\\u{2069}"),
            ("a\u{200b}b\u{2028}c\u{3164}", "a\\u{200b}b\\u{2028}c\\u{3164}"),
            ("\u{e0041}\u{e0100}\u{fe0f}", "\\u{e0041}\\u{e0100}\\u{fe0f}"),
            ("w1\\u{200b}", "w1\\\\u{200b}"),
            ("a b\u{a0}c", "a b\\u{a0}c"),
            ("a   b", "a \\u{20}\\u{20}b"),
            (" w1  ", "\\u{20}w1\\u{20}\\u{20}"),
            ("  ", "\\u{20}\\u{20}"),
            ("a\u{3000}\u{3000} b\u{3000}", "a\u{3000}\\u{3000}\\u{20}b\\u{3000}"),
        ] {
            assert_eq!(Visible(text).to_string(), shown);
            assert_eq!(Sentence(shown).to_string(), shown);
        }

        assert_eq!(Sentence(" \u{1b}\\ ").to_string(), " \\u{1b}\\ ");
    }
}
