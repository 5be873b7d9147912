//! Tables for people: plain columns, in a terminal and in a pipe.

use std::fmt;

use approval_api::escape::Visible;
use comfy_table::presets::NOTHING;

/// Spaces between two columns.
const COLUMN_GAP: u16 = 2;

/// Rows below headings. Each cell is printed on one line, with hidden characters escaped.
pub struct Table<const COLUMNS: usize>(comfy_table::Table);

impl<const COLUMNS: usize> Table<COLUMNS> {
    pub fn new(headings: [&str; COLUMNS]) -> Self {
        let mut table = comfy_table::Table::new();
        table.load_style(NOTHING).set_header(headings);
        for column in table.column_iter_mut() {
            column.set_padding((0, COLUMN_GAP));
        }
        Self(table)
    }

    pub fn row(&mut self, cells: [String; COLUMNS]) {
        self.0.add_row(cells.map(|cell| Visible(&cell).to_string()));
    }
}

impl<const COLUMNS: usize> fmt::Display for Table<COLUMNS> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.0.trim_fmt())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_whatever_is_in_them() {
        let mut table = Table::new(["A", "B"]);
        for cell in ["削除削除削除削除", "e\u{301}", "a\nb\u{202e}"] {
            table.row([cell.to_owned(), "x".to_owned()]);
        }
        let expected = "\
A                 B
削除削除削除削除  x
e\u{301}                 x
a\\nb\\u{202e}      x
";
        assert_eq!(table.to_string(), expected);
    }
}
