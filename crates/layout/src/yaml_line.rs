//! Finds the lines of YAML after which indentation no longer shows the structure.

use std::str::Chars;

/// Whether a line may leave a quotation or a bracket open. If in doubt, it says yes, because a
/// wrong path of keys would mislead an approver.
pub(super) fn may_stay_open(line: &str) -> bool {
    // Some parsers take these for line breaks.
    if line.trim_end_matches('\r').contains(['\r', '\u{85}', '\u{2028}', '\u{2029}']) {
        return true;
    }

    let after_marker = line.strip_prefix("---").filter(|rest| rest.starts_with([' ', '\t']));
    let mut chars = after_marker.unwrap_or(line).chars();

    let mut open_brackets = 0;
    // Within an unquoted scalar, quotation marks have no meaning.
    let mut is_in_scalar = false;
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        let precedes_space = rest.starts_with([' ', '\t']);
        match c {
            ' ' | '\t' if rest.starts_with('#') => break,
            ' ' | '\t' => {}
            ':' if precedes_space => is_in_scalar = false,
            ',' if open_brackets > 0 => is_in_scalar = false,
            '[' | '{' if open_brackets > 0 || !is_in_scalar => {
                open_brackets += 1;
                is_in_scalar = false;
            }
            ']' | '}' if open_brackets > 0 => {
                open_brackets -= 1;
                is_in_scalar = false;
            }
            _ if is_in_scalar => {}
            '#' => break,
            '-' if precedes_space => {}
            '"' | '\'' => {
                if !skip_quotation(&mut chars, c) {
                    return true;
                }
                // As in JSON, the colon after a quoted key needs no space.
                if chars.as_str().starts_with(':') {
                    chars.next();
                }
            }
            // Parsers disagree about where a tag or an anchor ends.
            '!' | '&' | '*' | '?' | ':' | '\u{feff}' => {
                return open_brackets > 0 || rest.contains(['"', '\'', '[', '{']);
            }
            _ => is_in_scalar = true,
        }
    }
    open_brackets > 0
}

/// Returns whether it found the closing `mark`.
fn skip_quotation(chars: &mut Chars<'_>, mark: char) -> bool {
    while let Some(c) = chars.next() {
        if c == mark {
            return true;
        }
        if c == '\\' && mark == '"' {
            chars.next();
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotation_or_bracket_is_found_wherever_a_value_can_start() {
        for line in [
            r#"a: "x\""#,
            "a: 'it''s",
            "a: !!str 'x",
            "a: &anchor [",
            "a:\t'x",
            "a: [']',",
            "a: [ # ]",
            "a 'b: 'x",
            "- - 'x",
            "---\t[",
            "a: b\rc: d",
        ] {
            assert!(may_stay_open(line), "{line}");
        }
    }

    #[test]
    fn ordinary_line_is_closed() {
        for line in [
            "a: it's",
            "a: b # 'c",
            "a: &defaults",
            "a: [{b: '['}, {c: d}]\r",
            "- --name='x",
            r#"{"a":{"b":[1]}}"#,
            r#""a b": "{{ c }}""#,
            "url: https://example.com/?q=[",
        ] {
            assert!(!may_stay_open(line), "{line}");
        }
    }
}
