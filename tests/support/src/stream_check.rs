//! Checks the recorded messages of a subscriber.

use std::collections::{BTreeMap, BTreeSet};

use approval_client::proto::{
    Event, EventType, WatchApprovalsResponse, watch_approvals_response::Message,
};

use crate::{database::connect, watch::event};

/// An error in the messages of a subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// An event that came twice, or too late.
    Back { after: i64, revision: i64 },
    /// Events between these two are missing.
    Gap { after: i64, revision: i64 },
    /// An event came after a bookmark with a later revision.
    BookmarkAhead { bookmark: i64, revision: i64 },
    /// A bookmark with an earlier revision than the message before it.
    BookmarkBack { after: i64, bookmark: i64 },
    /// A message lacks its cursor, or has one and should not.
    Cursor { revision: i64 },
    /// Two cursors for one revision, or one cursor for two.
    CursorsDiffer { revision: i64 },
    /// A pending approval came after the bookmark that ends them.
    PendingLate,
    /// An event of the log did not come, or differs.
    Missing(Entry),
    /// An event came and is not in the log, or differs.
    Unknown(Entry),
}

/// The compared parts of an event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub revision: i64,
    pub kind: EventType,
    pub workspace: String,
    pub approval: String,
    pub version: i32,
}

/// Whether the subscriber asked for all events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventCoverage {
    All,
    Some,
}

/// The revision of the cursor in a response.
fn cursor_revision(response: &WatchApprovalsResponse) -> Option<i64> {
    match response.message.as_ref().unwrap() {
        Message::Event(event) => Some(event.revision),
        Message::Bookmark(bookmark) => Some(bookmark.revision),
        Message::PendingApproval(_) => None,
    }
}

/// The events in the messages.
pub fn entries(history: &[WatchApprovalsResponse]) -> Vec<Entry> {
    let events = history.iter().filter_map(event);
    let entries = events.map(|event| {
        let approval = event.approval().unwrap();
        Entry {
            revision: event.revision,
            kind: event.r#type(),
            workspace: event.workspace_id.clone(),
            approval: approval.id.clone(),
            version: approval.version,
        }
    });
    entries.collect()
}

/// Checks the messages of one subscriber, from one stream or from several that were resumed.
pub fn check_stream(history: &[WatchApprovalsResponse], asked: EventCoverage) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut last_event = None;
    let mut reached = None;
    let mut pending_is_over = false;
    for response in history {
        match response.message.as_ref().unwrap() {
            Message::Event(Event { revision, .. }) => {
                let revision = *revision;
                match (last_event, reached) {
                    (Some(after), _) if revision <= after => {
                        violations.push(Violation::Back { after, revision });
                    }
                    (_, Some(bookmark)) if revision <= bookmark => {
                        violations.push(Violation::BookmarkAhead { bookmark, revision });
                    }
                    (_, Some(after)) if asked == EventCoverage::All && revision > after + 1 => {
                        violations.push(Violation::Gap { after, revision });
                    }
                    _ => {}
                }
                last_event = last_event.max(Some(revision));
                reached = reached.max(Some(revision));
            }
            Message::Bookmark(mark) => {
                let bookmark = mark.revision;
                match reached {
                    Some(after) if bookmark < after => {
                        violations.push(Violation::BookmarkBack { after, bookmark });
                    }
                    Some(after) if asked == EventCoverage::All && bookmark > after => {
                        violations.push(Violation::BookmarkAhead { bookmark, revision: after + 1 });
                    }
                    _ => {}
                }
                reached = reached.max(Some(bookmark));
                pending_is_over |= mark.pending_complete;
            }
            Message::PendingApproval(_) if pending_is_over => {
                violations.push(Violation::PendingLate);
            }
            Message::PendingApproval(_) => {}
        }
    }
    violations.extend(check_cursors(history));
    violations
}

/// Checks that each revision has one cursor.
fn check_cursors(history: &[WatchApprovalsResponse]) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut cursors: BTreeMap<i64, &str> = BTreeMap::new();
    let mut places: BTreeMap<&str, i64> = BTreeMap::new();
    for response in history {
        let cursor = response.cursor.as_str();
        let place = cursor_revision(response);
        if cursor.is_empty() != place.is_none() {
            violations.push(Violation::Cursor { revision: place.unwrap_or_default() });
        }
        let Some(revision) = place else { continue };
        if *cursors.entry(revision).or_insert(cursor) != cursor
            || *places.entry(cursor).or_insert(revision) != revision
        {
            violations.push(Violation::CursorsDiffer { revision });
        }
    }
    violations
}

/// Checks that the messages have exactly the events of the log.
pub fn check_log(history: &[WatchApprovalsResponse], log: &[Entry]) -> Vec<Violation> {
    let sent: BTreeSet<Entry> = entries(history).into_iter().collect();
    let logged: BTreeSet<Entry> = log.iter().cloned().collect();
    let missing = logged.difference(&sent).cloned().map(Violation::Missing);
    missing.chain(sent.difference(&logged).cloned().map(Violation::Unknown)).collect()
}

/// Reads the log from the database.
pub async fn log(url: &str) -> Vec<Entry> {
    let read = "SELECT revision, type, workspace_id, approval_id::text, version
        FROM approval_authority.events WHERE namespace = 'default' AND approval_id IS NOT NULL
        ORDER BY revision";
    let rows = connect(url).await.query(read, &[]).await.unwrap();
    let entries = rows.iter().map(|row| {
        let kind = format!("EVENT_TYPE_{}", row.get::<_, &str>(1));
        Entry {
            revision: row.get(0),
            kind: EventType::from_str_name(&kind).unwrap(),
            workspace: row.get(2),
            approval: row.get(3),
            version: row.get(4),
        }
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    //! Each fault is found in messages that have it, and in no others.

    use approval_client::proto::{Approval, Bookmark, event::Subject};

    use super::*;

    fn sent(revision: i64) -> WatchApprovalsResponse {
        let approval = Approval { id: format!("a{revision}"), version: 1, ..Default::default() };
        let subject = Some(Subject::Approval(approval));
        let kind = EventType::Requested.into();
        let event = Event { revision, r#type: kind, subject, ..Default::default() };
        let message = Some(Message::Event(event));
        WatchApprovalsResponse { message, cursor: format!("c{revision}") }
    }

    fn marked(revision: i64) -> WatchApprovalsResponse {
        let message = Some(Message::Bookmark(Bookmark { revision, pending_complete: false }));
        WatchApprovalsResponse { message, cursor: format!("c{revision}") }
    }

    /// Events 3 to 8, with a bookmark before them and one in the middle.
    fn valid_messages() -> Vec<WatchApprovalsResponse> {
        vec![marked(2), sent(3), sent(4), sent(5), marked(5), sent(6), sent(7), sent(8)]
    }

    fn found(history: &[WatchApprovalsResponse]) -> Vec<Violation> {
        check_stream(history, EventCoverage::All)
    }

    #[test]
    fn valid_messages_have_no_violation() {
        assert_eq!(found(&valid_messages()), []);
        assert_eq!(check_log(&valid_messages(), &entries(&valid_messages())), []);
        let filtered = [marked(2), sent(4), marked(6), sent(8), marked(8)];
        assert_eq!(check_stream(&filtered, EventCoverage::Some), []);
    }

    #[test]
    fn lost_repeated_and_late_events_are_found() {
        for at in 1..valid_messages().len() {
            let Some(Message::Event(event)) = &valid_messages()[at].message else { continue };
            let revision = event.revision;
            let mut history = valid_messages();
            let repeated = history[at].clone();
            history.push(repeated);
            assert_eq!(found(&history), [Violation::Back { after: 8, revision }]);

            let mut history = valid_messages();
            let lost = entries(&[history.remove(at)]).remove(0);
            assert_eq!(
                check_log(&history, &entries(&valid_messages())),
                [Violation::Missing(lost)]
            );
            assert_eq!(found(&history).is_empty(), revision == 8, "{revision} is lost");
        }
        let mut swapped = valid_messages();
        swapped.swap(1, 2);
        let gap = Violation::Gap { after: 2, revision: 4 };
        let back = Violation::Back { after: 4, revision: 3 };
        assert_eq!(found(&swapped), [gap, back]);
        let mut altered = valid_messages();
        altered[2] = sent(40);
        altered[2].cursor = "c4".to_owned();
        assert_eq!(
            check_log(&altered, &entries(&valid_messages())).len(),
            2,
            "one lost, one unknown"
        );
    }

    #[test]
    fn early_and_late_bookmarks_are_found() {
        let mut ahead = valid_messages();
        ahead[4] = marked(6);
        let violation = Violation::BookmarkAhead { bookmark: 6, revision: 6 };
        assert_eq!(check_stream(&ahead, EventCoverage::Some), std::slice::from_ref(&violation));
        assert_eq!(found(&ahead), [violation.clone(), violation]);
        let mut back = valid_messages();
        back[4] = marked(4);
        for asked in [EventCoverage::All, EventCoverage::Some] {
            let violation = Violation::BookmarkBack { after: 5, bookmark: 4 };
            assert_eq!(check_stream(&back, asked), [violation]);
        }
    }

    #[test]
    fn missing_and_wrong_cursors_are_found() {
        let mut without = valid_messages();
        without[3].cursor.clear();
        assert!(found(&without).contains(&Violation::Cursor { revision: 5 }));
        let mut another = valid_messages();
        another[5].cursor = "c5".to_owned();
        assert_eq!(found(&another), [Violation::CursorsDiffer { revision: 6 }]);
    }

    #[test]
    fn a_late_pending_approval_is_found() {
        let message = Some(Message::PendingApproval(Approval::default()));
        let pending = WatchApprovalsResponse { message, cursor: String::new() };
        let message = Some(Message::Bookmark(Bookmark { revision: 2, pending_complete: true }));
        let complete = WatchApprovalsResponse { message, cursor: "c2".to_owned() };
        assert_eq!(found(&[pending.clone(), complete.clone(), sent(3)]), []);
        assert_eq!(found(&[complete, pending.clone()]), [Violation::PendingLate]);
        let with_cursor = WatchApprovalsResponse { cursor: "c2".to_owned(), ..pending };
        assert_eq!(found(&[with_cursor]), [Violation::Cursor { revision: 0 }]);
    }
}
