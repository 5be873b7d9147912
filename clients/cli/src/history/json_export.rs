//! Writes the pages of a list as the JSON of one `ListApprovalsResponse`.

use std::{
    fs::File,
    io::{self, Read, Seek, Write},
};

use approval_client::proto::ListApprovalsResponse;
use approval_display::json::JsonList;
use prost::Message;

/// Pages mix approvals and budget uses, but the JSON has an array for each. So the uses wait in a
/// file until [`finish`](Self::finish).
pub(super) struct JsonExport<W> {
    out: W,
    list: JsonList,
    /// An unnamed file of encoded pages, which the first budget use creates.
    budget_uses: Option<File>,
    /// The size of each page in that file.
    page_bytes: Vec<usize>,
}

impl<W: Write> JsonExport<W> {
    pub(super) fn new(mut out: W) -> io::Result<Self> {
        out.write_all(JsonList::START.as_bytes())?;
        Ok(Self { out, list: JsonList::default(), budget_uses: None, page_bytes: Vec::new() })
    }

    pub(super) fn write_page(&mut self, page: &ListApprovalsResponse) -> io::Result<()> {
        self.out.write_all(self.list.approvals(&page.approvals)?.as_bytes())?;

        if !page.budget_uses.is_empty() {
            let file = match &mut self.budget_uses {
                Some(file) => file,
                None => self.budget_uses.insert(tempfile::tempfile()?),
            };
            let budget_uses = page.budget_uses.clone();
            let bytes = ListApprovalsResponse { budget_uses, ..Default::default() }.encode_to_vec();
            file.write_all(&bytes)?;
            self.page_bytes.push(bytes.len());
        }
        self.out.flush()
    }

    /// Writes the budget uses, and the fields of `rest`, which must have no rows.
    pub(super) fn finish(mut self, rest: &ListApprovalsResponse) -> io::Result<()> {
        if let Some(mut file) = self.budget_uses {
            file.rewind()?;
            for size in self.page_bytes {
                let mut bytes = vec![0; size];
                file.read_exact(&mut bytes)?;
                let page = ListApprovalsResponse::decode(&*bytes)?;
                self.out.write_all(self.list.budget_uses(&page.budget_uses)?.as_bytes())?;
            }
        }

        self.out.write_all(self.list.finish(rest)?.as_bytes())?;
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use approval_client::proto::{Approval, BudgetUse};
    use approval_display::json;
    use serde_json::Value;

    use super::*;

    fn page(approvals: usize, uses: usize, token: &str) -> ListApprovalsResponse {
        ListApprovalsResponse {
            approvals: vec![
                Approval { reason: "a\n}".to_owned(), ..Default::default() };
                approvals
            ],
            budget_uses: vec![BudgetUse { amount: "1".to_owned(), ..Default::default() }; uses],
            next_page_token: token.to_owned(),
            ..Default::default()
        }
    }

    #[test]
    fn pages_add_up_to_one_response_that_is_invalid_until_it_is_finished() {
        for (approvals, uses) in [(0, 0), (2, 0), (0, 2), (1, 1)] {
            for token in ["", "next"] {
                let mut written = Vec::new();
                let mut export = JsonExport::new(&mut written).unwrap();
                for _ in 0..3 {
                    export.write_page(&page(approvals, uses, "ignored")).unwrap();
                    assert!(serde_json::from_slice::<Value>(export.out).is_err());
                }
                export.finish(&page(0, 0, token)).unwrap();

                let expected = json::pretty(&page(3 * approvals, 3 * uses, token)).unwrap();
                assert_eq!(
                    serde_json::from_slice::<Value>(&written).unwrap(),
                    serde_json::from_str::<Value>(&expected).unwrap()
                );
            }
        }
    }
}
