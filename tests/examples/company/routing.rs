//! Each team's chat, with the endpoints of `examples/company/notify.toml`.

use nix::sys::signal::Signal;
use tempfile::TempDir;
use test_support::{
    documents::read, edit::Edit, notify::until_followed, receiver::Receiver, samples::series::held,
};

use super::{
    fixture::{Company, DANA, SOFIA, policy},
    week::{deploy, export, grant, refund},
};

const TEAMS: [&str; 3] = ["platform", "payments", "security"];

/// The chat's next messages, up to the first that contains some words.
async fn messages_until(chat: &mut Receiver, words: &str) -> String {
    let mut messages = String::new();
    while !messages.contains(words) {
        messages += &chat.next().await.json().to_string();
    }
    messages
}

#[tokio::test]
async fn each_team_hears_only_of_its_own_requests_and_of_stops() {
    let chats = [Receiver::new().await, Receiver::new().await, Receiver::new().await];
    let directory = TempDir::new().unwrap();
    for (team, chat) in TEAMS.iter().zip(&chats) {
        let file = directory.path().join(format!("{team}-chat.url"));
        std::fs::write(file, format!("http://{}", chat.address)).unwrap();
    }
    let in_directory = format!("url_file = \"{}/", directory.path().display());
    let config = read("examples/company/notify.toml").must_replace("url_file = \"", &in_directory);
    let mut company = Company::with(&policy(), &config).await;
    for team in TEAMS {
        until_followed(&company.database, team).await;
    }
    let [mut platform, mut payments, mut security] = chats;

    let granted = held(&company.ops_agent, grant("owner", "A test")).await;
    held(&company.ops_agent, deploy("search", "v1", "A test")).await;
    for call in [refund(1, 9000, "A test"), export(1, "A test")] {
        held(&company.support_agent, call).await;
    }
    let titles = ["Grant", "Deploy", "Refund", "Export"];
    for (chat, expected) in [
        (&mut platform, &["Deploy"][..]),
        (&mut payments, &["Refund", "Export"]),
        (&mut security, &["Grant", "Export"]),
    ] {
        let messages = messages_until(chat, expected.last().unwrap()).await;
        let named: Vec<_> = titles.into_iter().filter(|title| messages.contains(title)).collect();
        assert_eq!(named, expected, "{messages}");
    }

    company.caller(SOFIA).await.approve(&granted).await;
    messages_until(&mut security, "Approved: Grant").await;
    company.database.set_clock_offset("61 minutes").await;
    let reminders = messages_until(&mut security, "Undecided after").await;
    assert!(!reminders.contains("Refund") && !reminders.contains("Deploy"), "{reminders}");
    company.caller(DANA).await.stop("platform", "").await.unwrap();
    messages_until(&mut security, "Stopped").await;
    assert!(!messages_until(&mut platform, "Stopped").await.contains("Grant"));

    company.server.write("policy.toml", &policy().must_replace("corp:security", "corp:infosec"));
    company.server.signal(Signal::SIGHUP);
    company.server.logs("security: no approvers_from has the group corp:security").await;
}
