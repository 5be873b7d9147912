//! Names as people type and paste them. The page and the terminal get the same inputs.

use reqwest::{StatusCode, header::RETRY_AFTER};
use test_support::{
    harness::assert_error,
    notify::Endpoint,
    oidc_inbox::OidcInbox,
    page_reader::{Reader, check},
    program::{CommandOutput, Person},
    receiver::Receiver,
    requests::{delete_workspace, for_person, ungated},
};
use tonic::Code;

use super::{SAM, active_stops, heading, start, submit, text_of};

/// The field, the text as typed, and all names that end up stopped. The last one is what was meant.
const CORRECTED: [(&str, &str, &[&str]); 10] = [
    (
        "requester",
        "tokens:backend for sam@corp.example",
        &["tokens:backend for sam@corp.example", SAM],
    ),
    ("requester", "mailto:sam@corp.example", &["mailto:sam@corp.example", SAM]),
    ("requester", "sam@corp.example.", &["sam@corp.example.", SAM]),
    // The API refuses these spaces, so there is no stop of the text as typed.
    ("requester", " sam@corp.example ", &[SAM]),
    (
        "requester",
        "tokens:backend for \"Doe, Jane\"",
        &["tokens:backend for \"Doe, Jane\"", "Doe, Jane"],
    ),
    // These are real users.
    ("requester", "Doe, Jane", &["Doe, Jane"]),
    ("requester", "all", &["all"]),
    ("workspace", "payments ", &["payments ", "payments"]),
    ("workspace", "PAYMENTS", &["PAYMENTS", "payments"]),
    ("workspace", "payments.", &["payments.", "payments"]),
];

/// The field, the text as typed, the advice on the page and in the terminal, and the exit code.
const UNMATCHED: [(&str, &str, &str, &str, i32); 6] = [
    ("requester", "Everyone", "Stop everything that I can stop", "leave out --requester", 1),
    ("requester", "*", "Stop everything that I can stop", "leave out --requester", 1),
    ("requester", "sam, kim", "one after the other", "once for each", 1),
    (
        "requester",
        "sma@corp.example",
        "Did you mean sam@corp.example?",
        "Did you mean sam@corp.example?",
        0,
    ),
    ("workspace", "All workspaces", "Stop everything that I can stop", "leave out --workspace", 1),
    ("workspace", "paymnets", "Did you mean payments?", "Did you mean payments?", 0),
];

/// A stop reads only the address in angle brackets.
const PARTLY_READ_LIST: &str = "kim, Sam Lee <sam@corp.example>";

async fn start_with_users() -> OidcInbox {
    let site = start().await;
    for person in [SAM, "Doe, Jane", "all"] {
        site.backend.require_pending(for_person(person, delete_workspace("payments-eu"))).await;
    }
    site
}

fn preview(field: &str, typed: &str) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).append_pair(field, typed).finish();
    format!("/stop/check?{query}")
}

async fn run_stop(terminal: &Person, field: &str, typed: &str) -> CommandOutput {
    terminal.runs(&["stop", &format!("--{field}"), typed, "--reason", "it runs wild"]).await
}

/// Asserts that exactly these names are stopped and that Kim's agent still runs, and resumes them.
async fn assert_stops_and_resume(site: &OidcInbox, field: &str, names: &[&str]) {
    let stop_of = |name: &&str| match field {
        "workspace" => ((*name).to_owned(), String::new()),
        _ => (String::new(), (*name).to_owned()),
    };
    let mut expected: Vec<_> = names.iter().map(stop_of).collect();
    expected.sort();
    assert_eq!(active_stops(site).await, expected);
    site.backend.require_not_gated(for_person("kim", ungated("legal"))).await;

    let admin = site.process.caller("admin").await;
    for stop in admin.stops().await {
        admin.resume(&stop.id).await.unwrap();
    }
}

async fn assert_blocked(site: &OidcInbox, field: &str, name: &str) {
    let person = if field == "requester" { name } else { SAM };
    assert_error(
        site.backend.ask(for_person(person, delete_workspace("payments-eu"))).await,
        Code::FailedPrecondition,
        "STOPPED",
    );
}

#[tokio::test]
async fn terminal_stops_the_name_that_was_meant() {
    let site = start_with_users().await;
    let terminal = Person::of("alice", site.process.address);

    for (field, typed, stopped) in CORRECTED {
        let meant = stopped[stopped.len() - 1];

        let ran = run_stop(&terminal, field, typed).await;

        assert_eq!(ran.code, Some(0), "{ran:?}");
        check(&ran.out, &["stopped: ", meant], &["matches nobody"]);
        assert_eq!(ran.err.contains("corrected"), typed != meant, "{ran:?}");
        assert_blocked(&site, field, meant).await;
        assert_stops_and_resume(&site, field, stopped).await;
    }
}

#[tokio::test]
async fn page_stops_the_name_that_was_meant() {
    let site = start_with_users().await;
    let olga = Reader::new(&site, "olga", &["on-call"]).await;

    for (field, typed, stopped) in CORRECTED {
        let meant = stopped[stopped.len() - 1];

        let page = olga.read(&preview(field, typed)).await;
        assert_eq!(submit(&site, &olga, &page, "it runs wild").await.0, StatusCode::SEE_OTHER);

        check(&heading(&page), &["Stop ", meant], &["matches nobody"]);
        assert_eq!(page.contains("corrected"), typed != meant, "{page}");
        assert_blocked(&site, field, meant).await;
        assert_stops_and_resume(&site, field, stopped).await;
    }
}

#[tokio::test]
async fn terminal_says_in_its_headline_that_nobody_matched() {
    let site = start_with_users().await;
    let terminal = Person::of("alice", site.process.address);

    for (field, typed, _, advice, code) in UNMATCHED {
        let ran = run_stop(&terminal, field, typed).await;

        assert_eq!(ran.code, Some(code), "{ran:?}");
        assert!(ran.out.starts_with("stop matches nobody so far: "), "{ran:?}");
        assert!(ran.err.contains(advice), "{ran:?}");
        assert_stops_and_resume(&site, field, &[typed]).await;
    }
}

#[tokio::test]
async fn preview_result_and_banner_say_in_their_headlines_that_nobody_matched() {
    let site = start_with_users().await;
    let olga = Reader::new(&site, "olga", &["on-call"]).await;
    let auditor = Reader::new(&site, "arjun", &["auditors"]).await;

    for (field, typed, advice, ..) in UNMATCHED {
        let page = olga.read(&preview(field, typed)).await;
        submit(&site, &olga, &page, "it runs wild").await;
        let id = site.process.caller("alice").await.stops().await.remove(0).id;
        let result = format!("/stopped?stop={id}");

        for page in [page, olga.read(&result).await] {
            check(&heading(&page), &["This stop matches nobody so far", typed], &[]);
            check(&text_of(&page), &[advice], &["Stopped:"]);
        }
        for path in ["/", "/stops", &result] {
            let text = text_of(&auditor.read(path).await);
            check(&text, &["Stop matches nobody so far", typed], &["Stopped:", "Did you mean"]);
        }
        assert_stops_and_resume(&site, field, &[typed]).await;
    }
}

#[tokio::test]
async fn terminal_names_the_only_requester_that_a_list_stops() {
    let site = start_with_users().await;
    let terminal = Person::of("alice", site.process.address);

    let ran = run_stop(&terminal, "requester", PARTLY_READ_LIST).await;

    check(&ran.out, &["stopped: everything for only sam@corp.example, out of "], &[]);
    check(&ran.err, &["This stop covers only sam@corp.example", "once for each"], &[]);
    assert_blocked(&site, "requester", SAM).await;
    assert_stops_and_resume(&site, "requester", &[PARTLY_READ_LIST]).await;
}

#[tokio::test]
async fn preview_result_and_banner_name_the_only_requester_that_a_list_stops() {
    let site = start_with_users().await;
    let olga = Reader::new(&site, "olga", &["on-call"]).await;
    let only_sam = ["only sam@corp.example, out of "];

    let page = olga.read(&preview("requester", PARTLY_READ_LIST)).await;
    submit(&site, &olga, &page, "it runs wild").await;
    let id = site.process.caller("alice").await.stops().await.remove(0).id;

    check(&heading(&page), &only_sam, &[]);
    check(&heading(&olga.read(&format!("/stopped?stop={id}")).await), &only_sam, &[]);
    check(&text_of(&olga.read("/").await), &only_sam, &[]);
    assert_stops_and_resume(&site, "requester", &[PARTLY_READ_LIST]).await;
}

#[tokio::test]
async fn result_says_in_its_headline_that_the_name_was_not_checked() {
    let site = start_with_users().await;
    let olga = Reader::new(&site, "olga", &["on-call"]).await;
    let id = site.process.caller("alice").await.stop("", "Everyone").await.unwrap();
    site.database.execute("ALTER TABLE approval_authority.budget_uses RENAME TO hidden").await;

    let page = olga.read(&format!("/stopped?stop={id}")).await;

    check(&heading(&page), &["Stopped, but not checked", "Everyone"], &[]);
}

#[tokio::test]
async fn preview_and_terminal_say_that_the_name_was_not_checked() {
    let site = start_with_users().await;
    let olga = Reader::new(&site, "olga", &["on-call"]).await;
    // Creating a stop reads this table too, but only the search for a name reads this column.
    let break_search = "ALTER TABLE approval_authority.budget_uses RENAME principal TO hidden";
    site.database.execute(break_search).await;

    let page = olga.read(&preview("requester", "Everyone")).await;
    let ran = run_stop(&Person::of("alice", site.process.address), "requester", "Everyone").await;

    check(
        &page,
        &["action=\"/stop\"", "It is unknown whether this matches anybody"],
        &["matches nobody"],
    );
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(ran.out.starts_with("stopped, but not checked"), "{ran:?}");
    assert_eq!(active_stops(&site).await, [(String::new(), "Everyone".to_owned())]);
}

#[tokio::test]
async fn banner_says_that_the_name_was_not_checked() {
    let site = start_with_users().await;
    let olga = Reader::new(&site, "olga", &["on-call"]).await;
    site.process.caller("alice").await.stop("", "Everyone").await.unwrap();
    site.database.execute("ALTER TABLE approval_authority.budget_uses RENAME TO hidden").await;

    // The second page gets the cached failure.
    for _ in 0..2 {
        let text = text_of(&olga.read("/stops").await);
        check(&text, &["Stopped, but not checked", "Everyone", "Show this stop"], &["Stopped:"]);
    }
}

#[tokio::test]
async fn blank_name_stops_nothing() {
    let site = start_with_users().await;
    let olga = Reader::new(&site, "olga", &["on-call"]).await;

    for (field, typed) in
        [("requester", ""), ("requester", " "), ("workspace", ""), ("workspace", "*")]
    {
        let page = olga.read(&preview(field, typed)).await;
        check(&page, &["This would stop nobody"], &["action=\"/stop\""]);
    }
    let ran = run_stop(&Person::of("alice", site.process.address), "requester", " ").await;

    assert_eq!(ran.code, Some(2), "{ran:?}");
    assert_eq!(active_stops(&site).await, []);
}

#[tokio::test]
async fn terminal_refuses_the_wildcard_as_a_workspace() {
    let site = start().await;

    let ran = run_stop(&Person::of("alice", site.process.address), "workspace", "*").await;

    assert_eq!(ran.code, Some(2), "{ran:?}");
    check(&ran.err, &["nothing was stopped", "leave out --workspace"], &[]);
    assert_eq!(active_stops(&site).await, []);
}

#[tokio::test]
async fn refused_workspace_is_corrected_within_the_role() {
    let site = start_with_users().await;
    site.process.caller("admin").await.put_tree(&[("tree", ""), ("branch", "tree")]).await;
    let terminal = Person::of("tree-approver", site.process.address);
    let lead = Reader::new(&site, "leila", &["leads"]).await;

    let ran = run_stop(&terminal, "workspace", "Branch ").await;
    submit(&site, &lead, &lead.read(&preview("workspace", "payments-eu ")).await, "wild").await;

    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(run_stop(&terminal, "workspace", "legal ").await.code, Some(5));
    check(
        &lead.read(&preview("workspace", "legal ")).await,
        &["does not allow"],
        &["action=\"/stop\""],
    );
    assert_stops_and_resume(&site, "workspace", &["branch", "payments-eu"]).await;
}

#[tokio::test]
async fn suggestions_have_no_names_from_other_teams() {
    let site = start_with_users().await;
    site.backend
        .require_pending(for_person("counsel@corp.example", delete_workspace("legal")))
        .await;
    let lead = Reader::new(&site, "leila", &["leads"]).await;

    check(&lead.read("/stop").await, &[SAM], &["counsel", "legal"]);
    for typed in ["counsle", "mailto:counsel@corp.example", "counsel@corp.example"] {
        let page = lead.read(&preview("requester", typed)).await;
        check(&page, &["matches nobody so far"], &["Did you mean", "corrected"]);
    }
}

#[tokio::test]
async fn chat_says_in_its_headline_that_nobody_matched_and_suggests_nothing() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}", chat.address), "");
    let fixture = endpoint.start().await;
    fixture.backend.require_pending(for_person(SAM, delete_workspace("w1"))).await;
    chat.next().await;

    fixture.alice.stop("", "sma@corp.example").await.unwrap();
    let message = chat.next().await.json().to_string();
    check(&message, &["Stop matches nobody so far"], &["Stopped", "sam@"]);

    fixture.alice.stop("", SAM).await.unwrap();
    check(&chat.next().await.json().to_string(), &["Stopped: "], &["matches nobody"]);
}

#[tokio::test]
async fn chat_names_the_only_requester_that_a_list_stops() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}", chat.address), "");
    let fixture = endpoint.start().await;
    fixture.backend.require_pending(for_person(SAM, delete_workspace("w1"))).await;
    chat.next().await;

    fixture.alice.stop("", PARTLY_READ_LIST).await.unwrap();

    let message = chat.next().await.json().to_string();
    check(&message, &["Stopped: ", "only sam@corp.example, out of "], &[]);
}

#[tokio::test]
async fn chat_says_in_its_headline_that_the_name_was_not_checked() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}", chat.address), "");
    let fixture = endpoint.start().await;
    chat.answers(StatusCode::TOO_MANY_REQUESTS, Some((RETRY_AFTER, "0")));
    fixture.alice.stop("", "Everyone").await.unwrap();

    // Each attempt repeats the check, but the next one may have started before this change.
    fixture.database.execute("ALTER TABLE approval_authority.budget_uses RENAME TO hidden").await;
    chat.received();
    chat.next().await;

    let message = chat.next().await.json().to_string();
    check(&message, &["Stopped, but not checked", "Everyone"], &["Stopped:"]);
}
