//! Turns the pages of a list into the bytes of a file.

use approval_api::proto::ListApprovalsResponse;
use approval_core::error::Error;
use approval_display::{export, json::JsonList, record::HistoryRecord};

use super::workbook::WorkbookWriter;

/// Marks the file as UTF-8. Otherwise Excel opens it in the computer's legacy encoding.
const BYTE_ORDER_MARK: &str = "\u{feff}";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Csv,
    /// All approvals must come before the first budget use.
    Json,
    Workbook,
}

impl Format {
    pub(super) fn extension(self) -> &'static str {
        match self {
            Self::Csv => "csv",
            Self::Json => "json",
            Self::Workbook => "xlsx",
        }
    }

    pub(super) fn content_type(self) -> &'static str {
        match self {
            Self::Csv => "text/csv; charset=utf-8",
            Self::Json => "application/json",
            Self::Workbook => "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
        }
    }
}

pub(super) enum Encoder {
    Csv,
    Json(JsonList),
    Workbook(Box<WorkbookWriter>),
}

impl Encoder {
    /// An encoder, and the first bytes of its file.
    pub(super) fn start(format: Format) -> Result<(Self, Vec<u8>), Error> {
        Ok(match format {
            Format::Csv => {
                let header = export::header().map_err(Error::internal)?;
                (Self::Csv, [BYTE_ORDER_MARK.as_bytes(), &header].concat())
            }
            Format::Json => (Self::Json(JsonList::default()), JsonList::START.into()),
            Format::Workbook => {
                let writer = WorkbookWriter::new().map_err(Error::internal)?;
                (Self::Workbook(Box::new(writer)), Vec::new())
            }
        })
    }

    pub(super) fn page(&mut self, page: &ListApprovalsResponse) -> Result<Vec<u8>, Error> {
        match self {
            Self::Csv => export::rows(&HistoryRecord::all(page)).map_err(Error::internal),
            Self::Json(list) => {
                let approvals = list.approvals(&page.approvals).map_err(Error::internal)?;
                let uses = list.budget_uses(&page.budget_uses).map_err(Error::internal)?;
                Ok([approvals, uses].concat().into())
            }
            Self::Workbook(writer) => {
                for record in HistoryRecord::all(page) {
                    let cells = export::cells(record).map_err(Error::internal)?;
                    writer.write_row(cells).map_err(Error::internal)?;
                }
                Ok(writer.take_bytes())
            }
        }
    }

    /// The last bytes. `rest` has the list's fields apart from its rows.
    pub(super) fn finish(self, rest: &ListApprovalsResponse) -> Result<Vec<u8>, Error> {
        match self {
            Self::Csv => Ok(Vec::new()),
            Self::Json(list) => list.finish(rest).map(Vec::from).map_err(Error::internal),
            Self::Workbook(writer) => writer.finish().map_err(Error::internal),
        }
    }
}
