//! The CSV export (RFC 4180), and the cells of a workbook: one row for each approval or budget use.
//!
//! Requesters choose most of the text, and auditors open the file in a spreadsheet. So no cell may
//! start a formula (CWE-1236), even if the spreadsheet splits lines at semicolons, as it does in
//! much of Europe. There, the quotes no longer enclose cells. So line breaks and tabs are escaped,
//! and the text after a semicolon is treated like the start of a cell.

use std::{fmt::Write, io};

use approval_api::{
    escape::{is_invisible, is_misleading, quoted},
    proto::{Approval, ApprovalState, BudgetUse, Decision, FollowUp, OperationResult, Struct},
};
use csv::{QuoteStyle, Terminator, WriterBuilder};
use jiff::civil::DateTime;

use super::record::{HistoryRecord, context_json, is_erased, utc};

macro_rules! columns {
    ($($column:ident)+) => {
        /// The cells of a row. Those that do not apply are empty.
        #[derive(Default)]
        struct Row { $($column: String),+ }

        const HEADER: &[&str] = &[$(stringify!($column)),+];

        impl Row {
            fn cells(&self) -> impl Iterator<Item = &str> {
                [$(self.$column.as_str()),+].into_iter()
            }
        }
    };
}

columns! {
    id requested_utc decided_utc ran_utc closed_utc workspace action title context requester person
    reason approvers approver_reasons outcome result closed_by close_reason budget amount
    request_hash policy_digest result_reported_by result_note lifted_utc lifted_by lift_reason
    erased_utc stop_id cancellation approver_aliases approver_groups requester_alias
    change_requested by_reviewer
}

/// The first line of an export.
///
/// # Errors
///
/// If the CSV writer fails.
pub fn header() -> io::Result<Vec<u8>> {
    let mut writer = writer();
    writer.write_record(HEADER)?;
    writer.into_inner().map_err(|error| error.into_error())
}

/// One line for each record, in UTF-8.
///
/// # Errors
///
/// Fails if a context is invalid.
pub fn rows(records: &[HistoryRecord<'_>]) -> io::Result<Vec<u8>> {
    let mut writer = writer();
    for record in records {
        writer.write_record(row(*record)?.cells().map(text_cell))?;
    }
    writer.into_inner().map_err(|error| error.into_error())
}

/// A cell of a workbook. A spreadsheet guesses the types of a CSV file, and reads the name `007` as
/// a number.
#[derive(Debug, PartialEq)]
pub enum Cell {
    /// With its invisible characters escaped. Empty if the column does not apply.
    Text(String),
    /// In UTC.
    Time(DateTime),
    Number(f64),
}

/// The index of `result_reported_utc`, which only a workbook has. Newer columns follow it, so that
/// no column of either format moves.
const REPORTED_COLUMN: usize = 33;

/// The columns of [`cells`].
pub fn columns() -> impl Iterator<Item = &'static str> {
    let (before, after) = HEADER.split_at(REPORTED_COLUMN);
    before.iter().chain(&["result_reported_utc"]).chain(after).copied()
}

/// A record's row in a workbook.
///
/// # Errors
///
/// Fails if its context is invalid.
pub fn cells(record: HistoryRecord<'_>) -> io::Result<Vec<Cell>> {
    let row = row(record)?;
    let reported = match record {
        HistoryRecord::Approval(approval) => {
            utc(follow_up_in_state(approval, ApprovalState::Consumed).time)
        }
        HistoryRecord::BudgetUse(_) => String::new(),
    };

    let mut texts: Vec<&str> = row.cells().collect();
    texts.insert(REPORTED_COLUMN, &reported);
    Ok(columns().zip(texts).map(|(column, text)| typed_cell(column, text)).collect())
}

fn typed_cell(column: &str, text: &str) -> Cell {
    /// A spreadsheet would round a number with more digits.
    const MAX_DIGITS: usize = f64::DIGITS as usize;

    if column.ends_with("_utc")
        && let Ok(time) = text.parse()
    {
        Cell::Time(time)
    } else if column == "amount"
        && text.bytes().filter(u8::is_ascii_digit).count() <= MAX_DIGITS
        && let Ok(amount) = text.parse()
    {
        Cell::Number(amount)
    } else {
        Cell::Text(escaped(text))
    }
}

fn row(record: HistoryRecord<'_>) -> io::Result<Row> {
    match record {
        HistoryRecord::Approval(approval) => approval_row(approval),
        HistoryRecord::BudgetUse(used) => use_row(used),
    }
    .map_err(|why| io::Error::other(format!("the context of {} {why}", record.id())))
}

fn writer() -> csv::Writer<Vec<u8>> {
    let mut builder = WriterBuilder::new();
    builder.quote_style(QuoteStyle::Always).terminator(Terminator::CRLF).from_writer(Vec::new())
}

/// `PRINCIPAL: ALIAS` for everybody who gave a verdict, closed the approval or changed it later.
fn approver_aliases(approval: &Approval) -> Vec<String> {
    let approvers = approval.verdicts.iter().map(|one| (&one.approver, &one.approver_alias));
    let closer = (&approval.closed_by, &approval.closed_by_alias);
    let follow_up = approval.follow_up.iter().map(|change| (&change.actor, &change.actor_alias));
    let mut entries = Vec::new();
    for (principal, alias) in approvers.chain([closer]).chain(follow_up) {
        let entry = format!("{}: {}", quoted(principal), quoted(alias));
        if !alias.is_empty() && !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    entries
}

/// `PRINCIPAL: GROUP` for each group of each verdict.
fn approver_groups(approval: &Approval) -> Vec<String> {
    let mut entries = Vec::new();
    for verdict in &approval.verdicts {
        for group in &verdict.groups {
            entries.push(format!("{}: {}", quoted(&verdict.approver), quoted(group)));
        }
    }
    entries
}

/// The approval's follow-up, or an empty one if the approval is in another state.
fn follow_up_in_state(approval: &Approval, state: ApprovalState) -> FollowUp {
    if approval.state() == state {
        approval.follow_up.clone().unwrap_or_default()
    } else {
        FollowUp::default()
    }
}

fn approval_row(approval: &Approval) -> Result<Row, String> {
    let approving: Vec<_> =
        approval.verdicts.iter().filter(|one| one.decision() == Decision::Approve).collect();
    let approvers: Vec<String> =
        approving.iter().map(|verdict| quoted(&verdict.approver)).collect();
    // Quoted, so that a reason cannot pass for the reason of another approver.
    let approver_reasons: Vec<String> = approving
        .iter()
        .filter(|verdict| !verdict.reason.is_empty())
        .map(|verdict| format!("{}: {}", quoted(&verdict.approver), quoted(&verdict.reason)))
        .collect();

    let report = follow_up_in_state(approval, ApprovalState::Consumed);
    let lift = follow_up_in_state(approval, ApprovalState::Denied);

    Ok(Row {
        id: approval.id.clone(),
        requested_utc: utc(approval.create_time),
        decided_utc: utc(approval.decide_time),
        ran_utc: utc(approval.consume_time),
        closed_utc: utc(crate::outcome::close_time(approval)),
        workspace: approval.workspace_id.clone(),
        action: approval.action.clone(),
        title: approval.title.clone(),
        context: context_cell(approval.context.as_ref(), approval.erase_time.is_some())?,
        requester: approval.requested_by.clone(),
        person: approval.on_behalf_of.clone(),
        reason: super::reasons(approval).collect::<Vec<_>>().join("\n"),
        approvers: approvers.join(", "),
        approver_reasons: approver_reasons.join(", "),
        approver_aliases: approver_aliases(approval).join(", "),
        approver_groups: approver_groups(approval).join(", "),
        requester_alias: approval.requester_alias.clone(),
        outcome: enum_cell(approval.state().as_str_name(), "APPROVAL_STATE_"),
        result: match approval.result() {
            OperationResult::Unspecified => String::new(),
            result => enum_cell(result.as_str_name(), "OPERATION_RESULT_"),
        },
        closed_by: approval.closed_by.clone(),
        close_reason: approval.close_reason.clone(),
        request_hash: approval.request_hash.clone(),
        policy_digest: approval.policy_digest.clone(),
        result_reported_by: report.actor,
        result_note: report.note,
        lifted_utc: utc(lift.time),
        lifted_by: lift.actor,
        lift_reason: lift.note,
        erased_utc: utc(approval.erase_time),
        stop_id: approval.cancellation.clone().unwrap_or_default().stop_id,
        cancellation: crate::why_cancelled(approval).to_owned(),
        change_requested: match approval.state() {
            ApprovalState::Denied => approval.change_requested.to_string(),
            _ => String::new(),
        },
        by_reviewer: match approval.decide_time {
            Some(_) => approval.is_decided_by_reviewer().to_string(),
            None => String::new(),
        },
        ..Row::default()
    })
}

fn use_row(used: &BudgetUse) -> Result<Row, String> {
    Ok(Row {
        id: used.id.clone(),
        requested_utc: utc(used.use_time),
        ran_utc: utc(used.use_time),
        workspace: used.workspace_id.clone(),
        action: used.action.clone(),
        title: used.title.clone(),
        context: context_cell(used.context.as_ref(), is_erased(used))?,
        requester: used.requested_by.clone(),
        person: used.on_behalf_of.clone(),
        reason: used.reason.clone(),
        outcome: "allowed".to_owned(),
        budget: used.budget.clone(),
        amount: used.amount.clone(),
        request_hash: used.request_hash.clone(),
        policy_digest: used.policy_digest.clone(),
        erased_utc: utc(used.erase_time),
        ..Row::default()
    })
}

/// `denied` for `APPROVAL_STATE_DENIED`.
fn enum_cell(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_ascii_lowercase()
}

/// The context as JSON. Empty if it was erased, because `{}` would say that there were no
/// parameters.
fn context_cell(context: Option<&Struct>, is_erased: bool) -> Result<String, String> {
    Ok(if is_erased {
        String::new()
    } else {
        json_cell(&context_json(context).map_err(|error| error.to_string())?)
    })
}

/// Whether a spreadsheet could read the text as a formula. It may drop leading spaces and quotes.
fn starts_formula(text: &str) -> bool {
    let text = text.trim_start_matches(|c: char| c.is_whitespace() || is_invisible(c) || c == '"');
    text.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

/// Escapes control and invisible characters, and puts an apostrophe before a formula.
fn text_cell(text: &str) -> String {
    let mut cell = String::with_capacity(text.len());
    for part in text.split_inclusive(';') {
        if starts_formula(part) {
            cell.push('\'');
        }
        cell.push_str(&escaped(part));
    }
    cell
}

fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_misleading(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Uses JSON's own escapes for everything that [`text_cell`] would change. So the cell keeps its
/// value, and the request hash can be computed from it.
fn json_cell(json: &str) -> String {
    let mut cell = String::with_capacity(json.len());
    for (at, c) in json.char_indices() {
        if is_misleading(c) || c == ';' && starts_formula(&json[at + 1..]) {
            for unit in c.encode_utf16(&mut [0; 2]) {
                // Writing to a string cannot fail.
                let _ = write!(cell, "\\u{unit:04x}");
            }
        } else {
            cell.push(c);
        }
    }
    cell
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn no_cell_starts_a_formula_wherever_the_line_is_split() {
        for (text, cell) in [
            ("=1+1", "'=1+1"),
            (" +1", "' +1"),
            ("-1", "'-1"),
            ("@SUM(1)", "'@SUM(1)"),
            ("＝1+1", "'＝1+1"),
            ("\t=1+1", r"'\t=1+1"),
            ("a\r\n=1+1", r"a\r\n=1+1"),
            ("a;=1+1;b", "a;'=1+1;b"),
            ("a; \"=1+1", "a;' \"=1+1"),
            ("a\u{202e}b", r"a\u{202e}b"),
            ("1+1=2; Grüße, 削除", "1+1=2; Grüße, 削除"),
        ] {
            assert_eq!(text_cell(text), cell);
        }
    }

    #[test]
    fn last_columns_tell_a_question_from_a_denial() {
        let last: Vec<_> = columns().skip(REPORTED_COLUMN - 1).collect();
        assert_eq!(
            last,
            ["requester_alias", "result_reported_utc", "change_requested", "by_reviewer"]
        );

        for (state, change_requested, expected) in [
            (ApprovalState::Denied, true, "true"),
            (ApprovalState::Denied, false, "false"),
            (ApprovalState::Expired, false, ""),
        ] {
            let approval = Approval { state: state.into(), change_requested, ..Default::default() };
            let record = HistoryRecord::Approval(&approval);
            let line = String::from_utf8(rows(&[record]).unwrap()).unwrap();
            assert!(line.ends_with(&format!(",\"{expected}\",\"\"\r\n")), "{line}");
            assert_eq!(
                cells(record).unwrap()[REPORTED_COLUMN + 1],
                Cell::Text(expected.to_owned())
            );
        }
    }

    #[test]
    fn only_times_and_exact_amounts_are_values() {
        let time = DateTime::constant(2027, 1, 3, 16, 5, 9, 0);
        assert_eq!(typed_cell("ran_utc", "2027-01-03 16:05:09"), Cell::Time(time));
        assert_eq!(typed_cell("amount", "14.99"), Cell::Number(14.99));

        for (column, text) in [
            ("person", "007"),
            ("workspace", "1e5"),
            ("reason", "2027-01-03 16:05:09"),
            ("reason", "=1+1"),
            ("amount", "9007199254740993"),
            ("amount", ""),
            ("ran_utc", ""),
        ] {
            assert_eq!(typed_cell(column, text), Cell::Text(text.to_owned()));
        }
        assert_eq!(typed_cell("reason", "a\u{202e}b"), Cell::Text(r"a\u{202e}b".to_owned()));
    }

    #[test]
    fn context_keeps_its_value() {
        let context = json!({ "a;=1": "b; -1;\n\u{7f}\u{e0041}", "c": "d;", "e": "\\;+1" });
        let cell = text_cell(&json_cell(&context.to_string()));
        assert_eq!(serde_json::from_str::<Value>(&cell).unwrap(), context);
        assert!(cell.is_ascii() && !cell.split(';').any(starts_formula), "{cell}");
    }
}
