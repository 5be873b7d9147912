//! The notices that a group says once. In every row, they would hide the row that stands out.

use std::collections::HashMap;

use approval_api::proto::{Approval, Notice, NoticeKind};

use super::is_about_others;

/// A notice about another operation, which some requests in one workspace have.
pub struct SharedNotice<'a> {
    pub notice: &'a Notice,
    first_request: &'a Approval,
    request_count: usize,
}

impl SharedNotice<'_> {
    /// `This warning concerns 19 pending requests in ops.` `workspace` formats and escapes an id
    /// and a display name.
    pub fn applies_to(&self, workspace: fn(&str, &str) -> String) -> String {
        let first = self.first_request;
        let workspace = workspace(&first.workspace_id, first.workspace_name());
        match self.request_count {
            1 => format!(
                "This warning concerns 1 pending request in {workspace}: {}",
                crate::title_line(&first.title)
            ),
            count => format!("This warning concerns {count} pending requests in {workspace}."),
        }
    }
}

/// A group's notices about other operations, once for each workspace. Denials and revocations come
/// first, and then the other warnings. Only identical notices are merged, so none is lost.
pub fn shared<'a>(group: impl Iterator<Item = &'a Approval>) -> Vec<SharedNotice<'a>> {
    let mut shared: Vec<SharedNotice<'a>> = Vec::new();
    let mut positions = HashMap::new();
    for approval in group {
        for notice in approval.notices().iter().filter(|notice| is_about_others(notice)) {
            let time = notice.time.map(|time| (time.seconds, time.nanos));
            let key = (&approval.workspace_id, &notice.message, &notice.approval_id, time);
            let position = *positions.entry(key).or_insert(shared.len());
            if position == shared.len() {
                shared.push(SharedNotice { notice, first_request: approval, request_count: 0 });
            }
            shared[position].request_count += 1;
        }
    }

    // A digest lists only the first few, and the requester chooses the order of the requests.
    shared.sort_by_key(|one| (!one.notice.warning, !is_objection(one.notice)));
    shared
}

fn is_objection(notice: &Notice) -> bool {
    matches!(notice.kind(), NoticeKind::RecentDenials | NoticeKind::RecentRevocation)
}

#[cfg(test)]
mod tests {
    use approval_api::proto::ReaderView;

    use super::{super::warning, *};

    fn request(workspace: &str, kind: NoticeKind, earlier_id: &str) -> Approval {
        let notice = Notice { approval_id: earlier_id.into(), ..warning(kind, "Label", "Text") };
        Approval {
            title: "Pay".into(),
            workspace_id: workspace.into(),
            reader_view: Some(ReaderView { notices: vec![notice], ..Default::default() }),
            ..Default::default()
        }
    }

    #[test]
    fn only_identical_notices_in_one_workspace_are_merged() {
        let group = [
            request("w1", NoticeKind::VariantRan, "a"),
            request("w2", NoticeKind::VariantRan, "a"),
            request("w1", NoticeKind::VariantRan, "a"),
            request("w1", NoticeKind::VariantRan, "b"),
            request("w1", NoticeKind::DeniedBefore, "c"),
        ];

        let lines: Vec<String> =
            shared(group.iter()).iter().map(|one| one.applies_to(|id, _| id.to_owned())).collect();

        let expected = [
            "This warning concerns 2 pending requests in w1.",
            "This warning concerns 1 pending request in w2: Pay",
            "This warning concerns 1 pending request in w1: Pay",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn earlier_requests_cannot_push_a_denial_or_a_revocation_down() {
        let group = [
            request("w1", NoticeKind::VariantRan, "a"),
            request("w2", NoticeKind::RecentDenials, "b"),
            request("w3", NoticeKind::RecentRevocation, "c"),
        ];

        let kinds: Vec<_> = shared(group.iter()).iter().map(|one| one.notice.kind()).collect();

        let expected =
            [NoticeKind::RecentDenials, NoticeKind::RecentRevocation, NoticeKind::VariantRan];
        assert_eq!(kinds, expected);
    }
}
