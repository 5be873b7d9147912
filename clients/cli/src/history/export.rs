//! `list --output csv` and `--output json`. Both write each page as it arrives, so memory does not
//! grow with the export. Rows go to stdout, and progress and warnings to stderr.

use std::io::{self, IsTerminal, Write};

use approval_client::proto::{ListApprovalsRequest, ListApprovalsResponse};
use approval_core::approval::category::Category;
use approval_display::{
    export,
    record::{HistoryRecord, retention_warning},
};

use super::json_export::JsonExport;
use crate::{authority::Authority, exit::CommandFailure, output::print_stderr};

/// The pages of a list, up to a limit of rows.
pub(super) struct Export<'a> {
    authority: &'a Authority,
    request: ListApprovalsRequest,
    category: Option<Category>,
    limit: usize,
    /// The page that was read last.
    page: ListApprovalsResponse,
    /// The number of rows written so far.
    written: usize,
}

impl<'a> Export<'a> {
    /// Reads the first page, so that a refused call writes nothing.
    pub(super) async fn start(
        authority: &'a Authority,
        request: ListApprovalsRequest,
        category: Option<Category>,
        limit: usize,
    ) -> Result<Self, CommandFailure> {
        let page = authority.page_of(&request, category, limit).await?;
        Ok(Self { authority, request, category, limit, page, written: 0 })
    }

    pub(super) async fn write_csv(mut self) -> Result<(), CommandFailure> {
        write(&export::header()?)?;
        self.write_pages(
            |page| write(&export::rows(&HistoryRecord::all(page))?),
            |token| format!("for the rest, add --page-token {token}"),
        )
        .await?;
        if self.written == 0 {
            print_stderr(&format!("no matching approvals {}", self.authority.in_namespace()));
        }
        Ok(())
    }

    pub(super) async fn write_json(mut self) -> Result<(), CommandFailure> {
        let watch_cursor = self.page.watch_cursor.clone();
        let mut json = JsonExport::new(io::stdout())?;
        self.write_pages(|page| json.write_page(page), |_| "run it again".to_owned()).await?;
        Ok(json.finish(&ListApprovalsResponse {
            approvals: Vec::new(),
            budget_uses: Vec::new(),
            watch_cursor,
            ..self.page
        })?)
    }

    /// If a page cannot be read, `advice` gets its token, and tells the user how to continue.
    async fn write_pages(
        &mut self,
        mut write_page: impl FnMut(&ListApprovalsResponse) -> io::Result<()>,
        advice: fn(&str) -> String,
    ) -> Result<(), CommandFailure> {
        // If the rows go to the terminal too, they show the progress themselves.
        let shows_progress = io::stderr().is_terminal()
            && !io::stdout().is_terminal()
            && !self.page.next_page_token.is_empty();
        let progress = |text: &str| {
            if shows_progress {
                // Ignore errors, because stderr may be closed.
                let _ = write!(io::stderr(), "{text}");
            }
        };

        loop {
            write_page(&self.page)?;
            self.written += self.page.approvals.len() + self.page.budget_uses.len();
            progress(&format!("\rrows exported: {}", self.written));
            if self.page.next_page_token.is_empty() || self.written >= self.limit {
                break;
            }

            self.request.page_token.clone_from(&self.page.next_page_token);
            let left = self.limit - self.written;
            let next = self.authority.page_of(&self.request, self.category, left).await;
            self.page = next.inspect_err(|_| {
                progress("\n");
                print_stderr(&format!(
                    "the export is incomplete; {}",
                    advice(&self.request.page_token)
                ));
            })?;
        }
        progress("\n");

        // The last page has the oldest rows, and retention may have run since the first.
        let has_period = self.request.start_time.or(self.request.end_time).is_some();
        if let Some(time) = self.page.deleted_until_time
            && (has_period || self.page.next_page_token.is_empty())
        {
            print_stderr(&retention_warning(time));
        }
        Ok(())
    }
}

fn write(lines: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(lines)?;
    stdout.flush()
}
