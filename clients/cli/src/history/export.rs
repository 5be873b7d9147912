//! `list --output csv`: writes each page as it arrives, so memory does not grow with the
//! export.

use std::io::{self, IsTerminal, Write};

use approval_client::proto::ListApprovalsRequest;
use approval_display::{
    export,
    record::{HistoryRecord, retention_warning},
};

use crate::{authority::Authority, exit::CommandFailure, output::print_stderr};

/// Writes at most `limit` rows to stdout. Progress and warnings go to stderr.
pub(crate) async fn run(
    authority: &Authority,
    mut request: ListApprovalsRequest,
    limit: usize,
) -> Result<(), CommandFailure> {
    // If the rows go to the terminal too, they show the progress themselves.
    let shows_progress = io::stderr().is_terminal() && !io::stdout().is_terminal();
    let progress = |text: &str| {
        if shows_progress {
            // Ignore errors, because stderr may be closed.
            let _ = write!(io::stderr(), "{text}");
        }
    };
    // Before the header, so that a refused call writes nothing.
    let mut page = authority.page(&request, limit).await?;
    write(&export::header()?)?;
    let mut written = 0;
    loop {
        let records = HistoryRecord::all(&page);
        write(&export::rows(&records)?)?;
        written += records.len();
        progress(&format!("\rrows exported: {written}"));
        if page.next_page_token.is_empty() || written >= limit {
            break;
        }
        request.page_token = page.next_page_token;
        page = authority.page(&request, limit - written).await.inspect_err(|_| {
            progress("\n");
            let token = &request.page_token;
            print_stderr(&format!(
                "the export is incomplete; for the rest, add --page-token {token}"
            ));
        })?;
    }
    progress("\n");
    if written == 0 {
        print_stderr(&format!("no matching approvals {}", authority.in_namespace()));
    }
    // The last page has the oldest rows, and retention may have run since the first.
    if let Some(warning) = page.deleted_until_time.map(retention_warning) {
        print_stderr(&warning);
    }
    Ok(())
}

fn write(lines: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(lines)?;
    stdout.flush()
}
