//! Everyday questions, in a terminal, in a chat and through the API.

use std::fmt::Write;

use approval_client::proto::{OperationResult, WatchApprovalsRequest, WatchStart};
use test_support::{
    edit::Edit,
    export::rows,
    notify::{Endpoint, until_followed},
    program::Terminal,
    receiver::Receiver,
    requests::for_person,
    snapshot,
};

use super::{
    fixture::{AUDITOR, Company, DANA, Employee, MANAGER, PRIYA, SOFIA, TOMAS, policy},
    week::{SUSPICIOUS_REASON, deploy, export, refund},
};

#[tokio::test]
async fn approver_manager_and_auditor_get_their_answers() {
    let company = Company::new().await;
    let week = company.play_week().await;
    let groups = &["Payments", "berlin", "chess", "everyone", "lunch", "vpn", "wiki"];
    let newcomer = Employee { name: "nina.kowalski", groups };
    let mut transcript = String::new();
    for (employee, question) in [
        (TOMAS, "pending"),
        (TOMAS, &format!("show {}", week.suspicious_refund)),
        (MANAGER, "pending --workspace payments --action export_customers"),
        (MANAGER, "pending --workspace payments --no-descendants"),
        (MANAGER, "pending --workspace paymnets-eu"),
        (MANAGER, "pending --action deploy"),
        (MANAGER, &format!("show {}", week.danas_deploy)),
        (AUDITOR, "list --workspace payments --state used"),
        (AUDITOR, "list --state denied --state revoked --state cancelled"),
        (AUDITOR, &format!("show {}", week.export)),
        (AUDITOR, "list --workspace payments --state used --limit 1 --output csv"),
        (newcomer, "status"),
    ] {
        let words: Vec<&str> = question.split(' ').collect();
        let person = company.terminal(employee);
        let mut command = person.command(&words);
        command.env("NO_COLOR", "1");
        let (_, answer) = Terminal::start(command).ends().await;
        writeln!(transcript, "{}$ approvalctl {question}\n{answer}", employee.name).unwrap();
    }
    assert!(transcript.contains(SUSPICIOUS_REASON), "{transcript}");

    let mut settings = snapshot::settings();
    settings.add_filter(r"\r", "");
    settings.add_filter(
        r"(\d{4}-\d\d-\d\d|\d+ [A-Z][a-z]{2}( \d{4})?|[A-Z][a-z]{2} +\d+) [\d:]{5,8}",
        "DAY TIME",
    );
    settings.add_filter(r"\d\d:\d\d \S+ on \d+ \w+ \d{4}", "DAY TIME");
    settings.add_filter(r"/\S+/token", "FILE");
    settings.bind(|| insta::assert_snapshot!("questions", transcript));
}

#[tokio::test]
async fn watch_and_stats_include_descendants() {
    let company = Company::new().await;
    company.request(&company.support_agent, export(1, "A test"), &[PRIYA, SOFIA]).await;
    let manager = company.terminal(MANAGER);
    let stats = manager.runs(&["stats", "--workspace", "payments"]).await;
    assert!(stats.out.contains("requests: 1 "), "{stats:?}");
    let mut watch = manager.types(&["watch", "--workspace", "payments", "--from", "oldest"]);
    watch.shows(&SOFIA.address()).await;
}

#[tokio::test]
async fn empty_answer_names_its_workspace() {
    let company = Company::new().await;
    for command in ["stats", "pending"] {
        let ran = company.terminal(MANAGER).runs(&[command, "--workspace", "platform"]).await;
        assert!(ran.out.ends_with(" for platform in the namespace default\n"), "{ran:?}");
    }
}

#[tokio::test]
async fn teams_approver_learns_which_role_resumes_a_wider_stop() {
    let policy = policy().must_replace(r#"["grant_role", "export_customers"]"#, r#"["*"]"#);
    let company = Company::with(&policy, "").await;
    let stop = company.caller(SOFIA).await.stop("", "").await.unwrap();
    let priya = company.terminal(PRIYA);
    let status = priya.runs(&["status"]).await.out;
    let refusal = priya.runs(&["resume", &stop, "--reason", "It is over"]).await.err;
    for text in [status, refusal] {
        assert!(text.contains("for all actions in all workspaces"), "{text}");
    }
}

#[tokio::test]
async fn chat_names_every_approver() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}", chat.address), "");
    let company = Company::with(&policy(), &endpoint.config).await;
    until_followed(&company.database, "chat").await;
    let held = company.request(&company.support_agent, export(1, "A test"), &[PRIYA]).await;
    chat.next().await;
    company.caller(SOFIA).await.approve(&held).await;
    let message = chat.next().await.json().to_string();
    assert!(message.contains("priya") && message.contains("sofia"), "{message}");
}

#[tokio::test]
async fn chat_and_export_have_the_requesters_alias_after_the_principal() {
    let mut chat = Receiver::new().await;
    let endpoint = Endpoint::new("chat", "slack", &format!("http://{}", chat.address), "");
    let company = Company::with(&policy(), &endpoint.config).await;
    until_followed(&company.database, "chat").await;
    let call = for_person("kim", deploy("gateway", "v3", "A test"));
    company.request(&company.caller(DANA).await, call, &[]).await;
    let message = chat.next().await.json().to_string();
    assert!(message.contains(&format!("{} (dana", DANA.subject())), "{message}");
    assert!(message.contains("For: `kim`"), "{message}");
    let csv = company.terminal(AUDITOR).runs(&["list", "--output", "csv"]).await.out;
    assert_eq!(rows(&csv)[0]["requester_alias"], DANA.address());
}

#[tokio::test]
async fn agent_never_learns_an_approvers_address() {
    let company = Company::new().await;
    let agent = &company.support_agent;
    let large_refund = refund(1, 200_000, "A test");
    let used = company.request(agent, large_refund.clone(), &[PRIYA, TOMAS]).await;
    let pending = company.request(agent, export(1, "A test"), &[PRIYA]).await;
    let denied = company.request(agent, export(2, "A test"), &[]).await;
    company.caller(PRIYA).await.deny(&denied).await;

    let mut responses = Vec::new();
    for call in [large_refund, export(1, "A test"), export(2, "A test")] {
        responses.push(format!("{:?}", agent.ask(call).await));
    }
    for start in [WatchStart::Pending, WatchStart::Oldest] {
        let request = WatchApprovalsRequest { start: start.into(), ..Default::default() };
        let mut stream = agent.watch(request).await.unwrap();
        loop {
            let message = stream.message().await.unwrap().unwrap();
            let message = format!("{message:?}");
            if message.contains(&PRIYA.subject()) {
                responses.push(message);
                break;
            }
        }
    }
    responses.push(format!("{:?}", agent.get(&used).await));
    responses.push(format!("{:?}", agent.report(&used, OperationResult::Succeeded, "").await));
    responses.push(format!("{:?}", agent.withdraw(&pending).await));
    for response in responses {
        assert!(response.contains(&PRIYA.subject()), "{response}");
        assert!(!response.contains("@acme.example"), "{response}");
    }
    let seen_by_team = company.caller(TOMAS).await.get(&used).await.unwrap();
    assert_eq!(seen_by_team.verdicts[0].approver_alias, PRIYA.address());
}
