//! Writes the pages of a list as the JSON of one `ListApprovalsResponse`.

use std::{
    fs::File,
    io::{self, Seek, Write},
};

use approval_client::proto::ListApprovalsResponse;
use prost::Name;

use crate::output::json;

/// Only [`finish`](Self::finish) closes the JSON, so no parser accepts an export that has failed.
pub(super) struct JsonExport<W> {
    out: W,
    has_approvals: bool,
    /// Pages mix approvals and budget uses, but the JSON has an array for each. So the uses wait in
    /// this unnamed file, which the first one creates.
    budget_uses: Option<File>,
}

impl<W: Write> JsonExport<W> {
    pub(super) fn new(mut out: W) -> io::Result<Self> {
        write!(out, "{{")?;
        Ok(Self { out, has_approvals: false, budget_uses: None })
    }

    pub(super) fn write_page(&mut self, page: &ListApprovalsResponse) -> io::Result<()> {
        for approval in &page.approvals {
            let prefix = if self.has_approvals { "," } else { "\n  \"approvals\": [" };
            write_element(&mut self.out, prefix, approval)?;
            self.has_approvals = true;
        }
        for used in &page.budget_uses {
            match &mut self.budget_uses {
                Some(file) => write_element(file, ",", used)?,
                None => {
                    let file = self.budget_uses.insert(tempfile::tempfile()?);
                    write_element(file, "\n  \"budgetUses\": [", used)?;
                }
            }
        }
        self.out.flush()
    }

    /// Closes the arrays, and adds the fields of `rest`, which must have no rows.
    pub(super) fn finish(mut self, rest: &ListApprovalsResponse) -> io::Result<()> {
        let mut separator = "";
        if self.has_approvals {
            write!(self.out, "\n  ]")?;
            separator = ",";
        }
        if let Some(mut file) = self.budget_uses {
            write!(self.out, "{separator}")?;
            file.rewind()?;
            io::copy(&mut file, &mut self.out)?;
            write!(self.out, "\n  ]")?;
            separator = ",";
        }
        let object = json::pretty(rest)?;
        let fields = object.trim_start_matches('{').trim_end_matches(['}', '\n']);
        if !fields.is_empty() {
            write!(self.out, "{separator}{fields}")?;
        }
        writeln!(self.out, "\n}}")?;
        self.out.flush()
    }
}

fn write_element(out: &mut impl Write, prefix: &str, row: &impl Name) -> io::Result<()> {
    let indented = json::pretty(row)?.replace('\n', "\n    ");
    out.write_all(format!("{prefix}\n    {indented}").as_bytes())
}

#[cfg(test)]
mod tests {
    use approval_client::proto::{Approval, BudgetUse};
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
