//! Tables for people: plain columns, or records in a terminal that is too narrow.

use std::{fmt, io, os::fd::AsFd};

use approval_api::escape::Visible;
use comfy_table::presets::NOTHING;

use super::wrap::wrapped;

/// Spaces between two columns.
const COLUMN_GAP: u16 = 2;

/// Rows below headings, with hidden characters escaped. `Display` formats it for stdout.
pub struct Table<const COLUMNS: usize> {
    headings: [String; COLUMNS],
    rows: Vec<[String; COLUMNS]>,
}

impl<const COLUMNS: usize> Table<COLUMNS> {
    pub fn new(headings: [&str; COLUMNS]) -> Self {
        Self { headings: headings.map(str::to_owned), rows: Vec::new() }
    }

    pub fn row(&mut self, cells: [String; COLUMNS]) {
        self.rows.push(cells.map(|cell| Visible(&cell).to_string()));
    }

    /// Columns, or records if the stream is a terminal that would wrap a row.
    pub fn for_stream(&self, stream: impl AsFd) -> String {
        let columns = self.as_columns();
        if wrapped(&columns, stream) == columns { columns } else { self.as_records() }
    }

    fn as_columns(&self) -> String {
        let mut table = comfy_table::Table::new();
        table.load_style(NOTHING).set_header(&self.headings).add_rows(&self.rows);
        for column in table.column_iter_mut() {
            column.set_padding((0, COLUMN_GAP));
        }
        table.trim_fmt() + "\n"
    }

    /// Formats each row as a paragraph, with one line per non-empty cell.
    fn as_records(&self) -> String {
        let width = self.headings.iter().map(String::len).max().unwrap_or_default();
        let mut records = Vec::new();
        for row in &self.rows {
            let mut record = String::new();
            for (heading, cell) in self.headings.iter().zip(row) {
                if !cell.is_empty() {
                    let heading = heading.to_lowercase().replace('\n', " ");
                    record += &format!("{heading:width$}  {cell}\n");
                }
            }
            records.push(record);
        }
        records.join("\n")
    }
}

impl<const COLUMNS: usize> fmt::Display for Table<COLUMNS> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.for_stream(io::stdout()))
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
        assert_eq!(table.as_columns(), expected);
    }

    #[test]
    fn cell_cannot_add_a_line_to_a_record() {
        let mut table = Table::new(["ID", "REASON"]);
        table.row(["1".to_owned(), "a\nid".to_owned()]);
        table.row(["2".to_owned(), String::new()]);
        assert_eq!(table.as_records(), "id      1\nreason  a\\nid\n\nid      2\n");
    }
}
