//! The notices about a pending request's series.

use approval_api::{
    escape::{Visible, prose},
    proto::{Approval, Notice, NoticeKind, OperationResult, Run, SeriesStatus},
};
use approval_core::approval::history::{Ending, EndingKind};
use prost_types::Timestamp;

use super::{Message, NO_LABEL, history::already_ran, note, warning};

/// Leaves out what the notices about `history` say more precisely.
pub(super) fn notices(approval: &Approval, history: &[Ending]) -> Vec<Notice> {
    let Some(series) = &approval.series else { return Vec::new() };
    let endings: Vec<EndingKind> = history.iter().map(|ending| ending.kind).collect();
    let other_run = series.last_run.as_ref().filter(|run| !run.same_operation);

    let mut notices = Vec::new();
    match series.stale_time {
        Some(since) => notices.push(stale(series, other_run, since)),
        None => notices.extend(other_run.map(|run| last_run(series, run))),
    }

    if let Some(time) = series.restore_time
        && !endings.contains(&EndingKind::Restored)
    {
        notices.push(restored(series, time));
    }

    // A series remembers its last run even after retention has deleted the approval.
    if let Some(run) = &series.last_run
        && run.same_operation
        && !endings.contains(&EndingKind::Ran)
    {
        notices.push(already_ran(approval, run.time.unwrap_or_default(), run.result(), 0));
    }
    notices
}

fn stale(series: &SeriesStatus, run: Option<&Run>, since: Timestamp) -> Notice {
    let time = run.and_then(|run| run.time).unwrap_or(since);
    let first = if series.first_request_time.is_some() { "first " } else { "" };
    let result = run.map_or("", result);
    let rest = format!(", after this was {first}requested.{result}");
    warning(NoticeKind::Stale, "Stale", Message::at(&format!("{} ran", title(run)), time, &rest))
}

fn last_run(series: &SeriesStatus, run: &Run) -> Notice {
    let subject = match series.key_fields.as_slice() {
        [] => "workspace".to_owned(),
        fields => Visible(&fields.join(" and ")).to_string(),
    };
    let event = format!("Last run for this {subject}: {},", title(Some(run)));
    let message = Message::at(&event, run.time.unwrap_or_default(), &format!(".{}", result(run)));
    note(NoticeKind::LastRun, NO_LABEL, message)
}

fn restored(series: &SeriesStatus, time: Timestamp) -> Notice {
    let since = if series.last_run.is_some() { " since the last known run," } else { "" };
    let message = Message::at(
        &format!("The database was restored or failed over{since}"),
        time,
        ". It may have lost the record of a run, so check what really ran last.",
    );
    warning(NoticeKind::Restored, "Runs may be missing", message)
}

fn title(run: Option<&Run>) -> String {
    match run.map_or("", |run| &run.title) {
        "" => "Another operation".to_owned(),
        title => prose(title).replace('\n', " "),
    }
}

fn result(run: &Run) -> &'static str {
    match run.result() {
        OperationResult::Failed => " It failed.",
        OperationResult::Unknown => " Its result is unknown.",
        OperationResult::Succeeded | OperationResult::Unspecified => "",
    }
}
