//! The history as an Excel workbook. It is sent while it is written, because a server may have no
//! writable directory.
//!
//! The limits are from Microsoft's "Excel specifications and limits".

use std::{
    io::{self, Write},
    mem,
    sync::Arc,
};

use approval_display::export::{Cell, columns};
use jiff::{civil::DateTime, tz::Offset};
use parking_lot::Mutex;
use rust_xlsxwriter::{ColNum, ExcelDateTime, Format, RowNum, Workbook, XlsxError};

/// The rows of a sheet, including its header.
const MAX_SHEET_ROWS: RowNum = 1_048_576;

/// A cell holds 32,767 UTF-16 code units. This leaves room for the note about a continuation.
const MAX_TEXT_UNITS: usize = 32_700;

/// In characters. It is enough for a time, which a narrower column would show as `###`.
const COLUMN_WIDTH: u8 = 20;

/// The bytes that have not been sent yet.
#[derive(Clone, Default)]
struct Unsent(Arc<Mutex<Vec<u8>>>);

impl Write for Unsent {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct WorkbookWriter {
    workbook: Workbook,
    unsent: Unsent,
    time_format: Format,
    /// The next row of the last sheet.
    row: RowNum,
}

impl WorkbookWriter {
    pub(super) fn new() -> Result<Self, XlsxError> {
        let unsent = Unsent::default();
        let mut workbook = Workbook::new();
        workbook.save_to_writer_start(unsent.clone())?;

        let time_format = Format::new().set_num_format("yyyy-mm-dd hh:mm:ss");
        let mut writer = Self { workbook, unsent, time_format, row: 0 };
        writer.add_sheet()?;
        Ok(writer)
    }

    /// Text that is too long for its cell continues in further cells at the end of the row.
    pub(super) fn write_row(&mut self, mut cells: Vec<Cell>) -> Result<(), XlsxError> {
        if self.row == MAX_SHEET_ROWS {
            self.add_sheet()?;
        }
        move_overflow_to_end(&mut cells);

        let last_sheet = self.workbook.worksheets().len() - 1;
        let sheet = self.workbook.worksheet_from_index(last_sheet)?;
        for (column, cell) in (0..=ColNum::MAX).zip(cells) {
            match cell {
                Cell::Text(text) => sheet.write_string(self.row, column, text)?,
                Cell::Number(number) => sheet.write_number(self.row, column, number)?,
                Cell::Time(time) => {
                    let time = excel_time(time)?;
                    sheet.write_datetime_with_format(self.row, column, time, &self.time_format)?
                }
            };
        }
        self.row += 1;
        Ok(())
    }

    /// The bytes of the file since the last call.
    pub(super) fn take_bytes(&self) -> Vec<u8> {
        mem::take(&mut self.unsent.0.lock())
    }

    /// The last bytes. No program opens the file without them.
    pub(super) fn finish(mut self) -> Result<Vec<u8>, XlsxError> {
        self.workbook.save_to_writer_finish()?;
        Ok(self.take_bytes())
    }

    fn add_sheet(&mut self) -> Result<(), XlsxError> {
        let sheet = self.workbook.add_worksheet_with_streaming()?;
        sheet.set_freeze_panes(1, 0)?;
        for (column, _) in (0..=ColNum::MAX).zip(columns()) {
            sheet.set_column_width(column, COLUMN_WIDTH)?;
        }

        sheet.write_row_with_format(0, 0, columns(), &Format::new().set_bold())?;
        self.row = 1;
        Ok(())
    }
}

fn excel_time(time: DateTime) -> Result<ExcelDateTime, XlsxError> {
    let time = Offset::UTC.to_timestamp(time).map_err(io::Error::other)?;
    ExcelDateTime::from_timestamp(time.as_second())
}

fn move_overflow_to_end(cells: &mut Vec<Cell>) {
    let mut overflow = Vec::new();
    for (column, cell) in columns().zip(cells.iter_mut()) {
        let Cell::Text(text) = cell else { continue };
        let mut rest = text.split_off(fitting_bytes(text));
        if !rest.is_empty() {
            text.push_str("… (continued at the end of this row)");
        }

        while !rest.is_empty() {
            let after = rest.split_off(fitting_bytes(&rest));
            overflow.push(Cell::Text(format!("{column}, continued: {rest}")));
            rest = after;
        }
    }
    cells.extend(overflow);
}

/// The length of the longest prefix that fits into a cell.
fn fitting_bytes(text: &str) -> usize {
    let mut units = 0;
    for (at, c) in text.char_indices() {
        units += c.len_utf16();
        if units > MAX_TEXT_UNITS {
            return at;
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_continues_at_the_end_of_the_row() {
        let emoji = "😀".repeat(MAX_TEXT_UNITS / 2);
        let text = format!("{emoji}{emoji}end");
        let mut cells = vec![Cell::Text(text.clone()), Cell::Number(1.0)];

        move_overflow_to_end(&mut cells);

        let expected = [
            Cell::Text(format!("{emoji}… (continued at the end of this row)")),
            Cell::Number(1.0),
            Cell::Text(format!("id, continued: {emoji}")),
            Cell::Text("id, continued: end".to_owned()),
        ];
        assert!(cells == expected);
        let longest_row = columns().map(|_| Cell::Text(text.clone())).collect();
        WorkbookWriter::new().unwrap().write_row(longest_row).unwrap();
    }

    #[test]
    fn full_sheet_is_followed_by_another() {
        let mut writer = WorkbookWriter::new().unwrap();
        writer.row = MAX_SHEET_ROWS - 1;

        writer.write_row(vec![Cell::Number(1.0)]).unwrap();
        assert_eq!(writer.workbook.worksheets().len(), 1);
        writer.write_row(vec![Cell::Number(2.0)]).unwrap();
        assert_eq!(writer.workbook.worksheets().len(), 2);

        writer.finish().unwrap();
    }
}
