//! Every kind of notice, on every surface.

mod history;
mod order;
mod scenes;
mod titles;

use approval_client::proto::{Approval, Notice, NoticeKind, NoticeScope};
use test_support::{
    database::Database,
    harness::Caller,
    notify::{Endpoint, SHORT_DELAYS, until_followed},
    oidc_inbox::OidcInbox,
    page_reader::Reader,
    program::Person,
    receiver::Receiver,
    requests::for_person,
    samples::series::held,
    server::ServerBuilder,
};
use tonic::Code;

use self::scenes::{Scene, kinds, workspace};
use super::parameters::show;

#[derive(Clone, Copy, Debug)]
enum Surface {
    Get,
    List,
    Page,
    Row,
    Group,
    Show,
    Pending,
    ListCommand,
    Message,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Part {
    Label,
    Sentence,
    Link,
    Quote,
}

/// The parts that a surface shows, if the notice has them. Every omission is listed here.
fn expected_parts(surface: Surface, notice: &Notice) -> &'static [Part] {
    use {Part::*, Surface::*};
    match (surface, notice.kind()) {
        // Checking a diff takes another context for each row.
        (List | Row | Group | Pending | ListCommand | Message, NoticeKind::UnconfirmedBase) => &[],
        // Who may read a stop's reason depends on the stop, which a list doesn't read.
        (List, NoticeKind::StoppedBefore) => &[Label, Sentence, Link],
        // An erased request is closed, and these show only pending ones.
        (Row | Group | Pending | Message, NoticeKind::Erased) => &[],
        (Row, NoticeKind::DangerousCommand) => &[Sentence],
        (Get | List, _) => &[Label, Sentence, Link, Quote],
        (Page | Show, _) => &[Sentence, Link, Quote],
        (Group, _) if notice.scope() == NoticeScope::Action => &[Sentence, Link, Quote],
        (Group, _) if notice.warning || !notice.label.is_empty() => &[Label, Sentence],
        (Row | Group, _) => &[Label],
        (ListCommand, _) if !notice.warning && notice.label.is_empty() => &[],
        (Pending | ListCommand | Message, _) => &[Sentence],
    }
}

fn assert_shows(surface: Surface, scene: &Scene, notice: &Notice, text: &str) {
    let expected = expected_parts(surface, notice);
    for (part, words) in [
        (Part::Label, scene.label),
        (Part::Sentence, scene.words),
        (Part::Link, &scene.earlier_id),
        (Part::Quote, scene.quote),
    ] {
        let is_expected = expected.contains(&part);
        // A heading can have the same words as a label.
        let is_optional = part == Part::Label && !is_expected && !expected.is_empty();
        if !words.is_empty() && !is_optional {
            let kind = scene.kind;
            assert_eq!(
                text.contains(words),
                is_expected,
                "{kind:?}, {surface:?}, {part:?}: {text}"
            );
        }
    }
}

/// A group also quotes the questions of the other scenes, which have the same requester. Those are
/// no notices, and `group_questions` tests them.
fn without_questions(page: &str) -> String {
    let Some((before, panel)) = page.split_once("Earlier requests were sent back") else {
        return page.to_owned();
    };
    let ends = ["<div class=\"card", "<div class=\"decide", "</form>"].map(|next| panel.find(next));
    let end = ends.into_iter().flatten().min().unwrap();
    format!("{before}{}", &panel[end..])
}

fn find(approval: &Approval, kind: NoticeKind) -> Option<Notice> {
    approval.notices().iter().find(|notice| notice.kind() == kind).cloned()
}

/// Skips the messages about a stop and its end.
async fn next_request(chat: &mut Receiver) -> String {
    loop {
        let text = chat.next().await.json()["blocks"].to_string();
        if text.contains("Requested by") {
            return text;
        }
    }
}

/// A chat for the workspace of each kind, and their configuration. No notifier runs until a server
/// has that configuration, so each chat then gets one message.
async fn paused_chats(
    database: &Database,
    kinds: &[NoticeKind],
) -> (Vec<(Receiver, Endpoint)>, String) {
    let mut chats = Vec::new();
    for workspace in kinds.iter().copied().map(workspace) {
        let chat = Receiver::new().await;
        let filter = format!(
            r#"
            events = ['REQUESTED']
            workspaces = ['{workspace}']
"#
        );
        let url = format!("http://{}/", chat.address);
        chats.push((chat, Endpoint::new(&workspace, "slack", &url, &filter)));
    }

    let endpoints: String = chats.iter().map(|(_, endpoint)| endpoint.config.as_str()).collect();
    let notifier = ServerBuilder::new(&database.url).policy(&scenes::policy());
    let notifier = notifier.notify(&endpoints, SHORT_DELAYS).start().await;
    for workspace in kinds.iter().copied().map(workspace) {
        until_followed(database, &workspace).await;
    }
    notifier.drain().await;
    (chats, endpoints)
}

async fn notice_from_get(reader: &Caller, scene: &Scene) -> Notice {
    let approval = reader.get(&scene.id).await.unwrap();
    let notice =
        find(&approval, scene.kind).unwrap_or_else(|| panic!("{:?}: {approval:#?}", scene.kind));
    assert!(notice.message.contains(scene.words), "{notice:?}");
    assert_eq!(notice.scope(), scenes::scope(scene.kind), "{notice:?}");
    assert_eq!(
        [&notice.label, &notice.approval_id, &notice.quote],
        [scene.label, &scene.earlier_id, scene.quote]
    );
    notice
}

#[tokio::test]
#[ignore = "slow"]
async fn every_notice_reaches_every_surface() {
    let (database, cancelled) = scenes::restored_database().await;
    let (mut chats, endpoints) = paused_chats(&database, &kinds().collect::<Vec<_>>()).await;
    let scenes = scenes::play(&database, &cancelled).await;

    let site = OidcInbox::on(database, &scenes::policy(), &endpoints).await;
    let api = site.process.caller("alice").await;
    let listed = api.listed().await;
    let browser = Reader::new(&site, "alice", &["approvers"]).await;
    let terminal = Person::of("alice", site.process.address);
    for (scene, (chat, _)) in scenes.iter().zip(&mut chats) {
        let notice = notice_from_get(&api, scene).await;
        let in_list = listed.iter().find(|approval| approval.id == scene.id).unwrap();
        let page = browser.read(&format!("/approvals/{}", scene.id)).await;
        let (page_without_sidebar, _) = page.split_once("</main>").unwrap();
        let row = format!("/?workspace={}", scene.call.workspace_id);
        let group = format!("{row}&action={}&requester=tokens:backend", scene.call.action);
        let group = browser.read(&group).await;
        assert!(scene.label.is_empty() || !group.contains("Select all"), "{group}");
        let pending = terminal.runs(&["pending", "--workspace", &scene.call.workspace_id]).await;
        let list = terminal
            .runs(&["list", "--state", "pending", "--workspace", &scene.call.workspace_id])
            .await;
        let message = match scene.kind {
            NoticeKind::Erased => format!("{:?}", chat.received()),
            _ => next_request(chat).await,
        };
        for (surface, text) in [
            (Surface::Get, format!("{notice:?}")),
            (Surface::List, format!("{:?}", find(in_list, scene.kind))),
            (Surface::Page, page_without_sidebar.to_owned()),
            (Surface::Row, browser.read(&row).await),
            (Surface::Group, without_questions(&group)),
            (Surface::Show, show(&site, &[&scene.id]).await),
            (Surface::Pending, pending.out),
            (Surface::ListCommand, list.out),
            (Surface::Message, message),
        ] {
            assert_shows(surface, scene, &notice, &text);
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn only_an_erasure_hides_an_ending_and_only_listers_see_one() {
    let (database, cancelled) = scenes::restored_database().await;
    let scenes = scenes::play(&database, &cancelled).await;
    let server = ServerBuilder::new(&database.url).policy(&scenes::policy()).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let elsewhere = server.caller("tree-approver").await;
    let endings: Vec<&Scene> = scenes.iter().filter(|one| !one.earlier_id.is_empty()).collect();
    assert_eq!(endings.len(), 12);

    for scene in &endings {
        assert_eq!(backend.get(&scene.id).await.unwrap().notices(), []);
        let copy = held(&backend, for_person("sam", scene.call.clone())).await;
        let notice = notice_from_get(&alice, scene).await;
        assert_eq!(find(&alice.get(&copy).await.unwrap(), scene.kind), Some(notice));
        backend.withdraw(&copy).await.unwrap();
        notice_from_get(&alice, scene).await;
        for number in 10..30 {
            let flood = held(&backend, scenes::call(scene.kind, number)).await;
            backend.withdraw(&flood).await.unwrap();
        }
        notice_from_get(&alice, scene).await;
        alice.approve(&held(&backend, for_person("sam", scene.call.clone())).await).await;
        notice_from_get(&alice, scene).await;
    }

    database.set_clock_offset("26 hours").await;
    for scene in &scenes {
        notice_from_get(&alice, scene).await;
        assert_eq!(elsewhere.get(&scene.id).await.unwrap_err().code(), Code::NotFound);
    }
    for scene in endings {
        let kind = scene.kind;
        let lasts_a_day = matches!(kind, NoticeKind::RecentDenials | NoticeKind::RecentRevocation);
        let repeated = held(&backend, for_person("kim", scene.call.clone())).await;
        let notice = find(&alice.get(&repeated).await.unwrap(), kind);
        assert_eq!(notice.is_none(), lasts_a_day, "{kind:?}");

        // An erased request keeps its action and its workspace, but neither its operation nor the
        // names that mark a revocation.
        scenes::erase(&database, &scene.earlier_id).await;
        let approval = alice.get(&scene.id).await.unwrap();
        let is_about_action = matches!(
            kind,
            NoticeKind::RecentDenials
                | NoticeKind::ActionChangeRequested
                | NoticeKind::EarlierRunFailed
        );
        assert_eq!(find(&approval, kind).is_some(), is_about_action, "{kind:?}");
        assert!(approval.notices().iter().all(|notice| notice.quote.is_empty()), "{kind:?}");
    }
}
