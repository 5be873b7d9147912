//! Wraps long lines to the terminal's width.
//!
//! A terminal would continue a long line at its left edge, where a requester's text could look like
//! ours. So we wrap it, and indent the rest more than any line of ours.

use std::os::fd::AsFd;

use terminal_size::{Width, terminal_size_of};

/// The column where values begin.
pub(crate) const INDENT: &str = "           ";

/// The column where long lines continue.
const HANGING_INDENT: &str = "             ";

/// The smallest width to wrap for, even in a narrower terminal.
const MIN_COLUMNS: usize = 2 * INDENT.len();

/// The terminal's width. `None` without a terminal.
pub(crate) fn columns(stream: impl AsFd) -> Option<usize> {
    terminal_size_of(stream).map(|(Width(columns), _)| columns.into())
}

/// Wraps text for this stream. Without a terminal, the text is unchanged.
pub(crate) fn wrapped(text: &str, stream: impl AsFd) -> String {
    columns(stream).map_or_else(|| text.to_owned(), |columns| wrap(text, columns))
}

/// Wraps text to a number of columns, between words if they are short. The text holds no control
/// characters except line breaks and styles.
fn wrap(text: &str, columns: usize) -> String {
    let mut output = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        if is_suggested_command(line) {
            output += line;
        } else {
            output += &wrap_line(line, columns);
        }
    }
    output
}

/// Whether a line is only a command such as `approvalctl resume 2233aabb --namespace acme`. If we
/// wrapped it, a shell would run its first half. The pattern is narrow, so that a requester's
/// sentence cannot match it.
fn is_suggested_command(line: &str) -> bool {
    let words: Vec<&str> = line.split(' ').collect();
    matches!(words[..], ["approvalctl", "deny" | "resume" | "revoke", _, "--namespace", _])
}

fn wrap_line(text: &str, columns: usize) -> String {
    let columns = columns.max(MIN_COLUMNS);
    let mut output = String::with_capacity(text.len());
    let mut column = 0;
    let mut in_style = false;
    // The position after the last space of the line, and its column.
    let mut space = None;

    for c in text.chars() {
        match c {
            '\n' => {}
            '\u{1b}' => in_style = true,
            _ if in_style => in_style = c != 'm',
            _ => {
                let width = max_width(c);
                if column + width > columns {
                    // A long word is broken rather than leave most of a line empty.
                    let (at, before) = space
                        .filter(|(_, before)| 3 * before > 2 * columns)
                        .unwrap_or((output.len(), column));
                    output.insert_str(at, &format!("\n{HANGING_INDENT}"));
                    (column, space) = (HANGING_INDENT.len() + column - before, None);
                }

                column += width;
                if c == ' ' {
                    space = Some((output.len() + 1, column));
                }
            }
        }
        output.push(c);
    }
    output
}

/// The maximum number of columns that a visible character can occupy. Terminals disagree about many
/// characters, and some use a column for characters without a width in Unicode, but none use more
/// than this.
fn max_width(c: char) -> usize {
    if c.is_ascii() { 1 } else { 2 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Unicode gives U+FF9E no width, but terminals draw a column for it.
    #[test]
    fn no_line_is_wider_than_the_terminal_whatever_is_in_it() {
        for c in ['\u{ff9e}', '\u{301}', '削', 'é'] {
            let text = String::from(c).repeat(100);
            let most = wrap(&text, 40).lines().map(|line| line.trim_start().chars().count()).max();
            assert_eq!(most, Some(20), "{c:?}");
        }
    }

    #[test]
    fn long_lines_wrap_with_a_hanging_indent() {
        let sixteen = "x".repeat(16);
        for (text, expected) in [
            (format!("{sixteen}123456"), format!("{sixteen}123456")),
            (
                format!("{sixteen}1234567\nnext"),
                format!("{sixteen}123456\n{HANGING_INDENT}7\nnext"),
            ),
            (format!("{sixteen}12345削"), format!("{sixteen}12345\n{HANGING_INDENT}削")),
            (format!("{sixteen}12345…"), format!("{sixteen}12345\n{HANGING_INDENT}…")),
            (format!("{sixteen}123e\u{301}"), format!("{sixteen}123e\u{301}")),
            (
                format!("\u{1b}[33m{sixteen}123456\u{1b}[0m7"),
                format!("\u{1b}[33m{sixteen}123456\u{1b}[0m\n{HANGING_INDENT}7"),
            ),
            (format!("{sixteen} 1234567"), format!("{sixteen} \n{HANGING_INDENT}1234567")),
            (
                format!("{sixteen} \u{1b}[33m12345\u{1b}[0m67"),
                format!("{sixteen} \n{HANGING_INDENT}\u{1b}[33m12345\u{1b}[0m67"),
            ),
            (format!("{sixteen} 12345 6"), format!("{sixteen} \n{HANGING_INDENT}12345 6")),
            (format!("{sixteen}123456 7"), format!("{sixteen}123456\n{HANGING_INDENT} 7")),
            (format!("short {sixteen}7"), format!("short {sixteen}\n{HANGING_INDENT}7")),
        ] {
            assert_eq!(wrap(&text, 22), expected);
            assert_eq!(wrap(&text, 3), expected, "no narrower than that");
        }

        let long = wrap(&"x".repeat(100), 40);
        let widths: Vec<usize> = long.lines().map(str::len).collect();
        assert_eq!(widths, [40, 40, 40, 19]);
    }
}
