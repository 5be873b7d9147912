//! The platform's people in a terminal of 80 columns.

use std::{io::ErrorKind, net::TcpListener};

use approval_client::proto::ApprovalState;
use test_support::harness::assert_error;
use tonic::Code;

use super::fixture::{
    LIDAR, PERCEPTION, Platform, RESEARCH_VISION, ROOT, TENANT, User, VISION, assert_text,
};

/// Both output streams of a command in the tenant's namespace.
async fn output(platform: &Platform, user: User, command: &str) -> String {
    let words: Vec<&str> = command.split(' ').chain(["--namespace", TENANT]).collect();
    let ran = platform.terminal(user).runs(&words).await;
    ran.out + &ran.err
}

#[tokio::test]
async fn status_names_the_default_namespace() {
    let platform = Platform::new().await;
    let status = platform.terminal(User::Support).runs(&["status"]).await.out;
    let lines = ["namespace  default", "pending    nothing in this namespace"];
    assert_text(&status, &lines, &[]);
}

#[tokio::test]
async fn link_names_a_request_and_its_namespace_but_not_the_server() {
    let platform = Platform::new().await;
    let id = platform.hold(User::Member.deletes(LIDAR)).await;
    let other_host = TcpListener::bind("127.0.0.1:0").unwrap();
    other_host.set_nonblocking(true).unwrap();
    let page = format!("http://{}/approvals/{id}", other_host.local_addr().unwrap());
    let link = format!("{page}?namespace={TENANT}#end");
    let hash = platform.backend.get(&id).await.unwrap().request_hash;
    let on_call = platform.terminal(User::OnCall);
    for command in [
        &["show", &platform.request_url(&id)][..],
        &["show", &link, "--namespace", "another"],
        &["approve", &link, "--request-hash", &hash],
        &["revoke", &link, "--reason", "a mistake"],
    ] {
        let ran = on_call.runs(command).await;
        assert!(ran.code == Some(0) && ran.out.contains("Delete workspace"), "{ran:?}");
    }
    assert_eq!(platform.backend.state(&id).await, ApprovalState::Revoked);
    assert_eq!(other_host.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    // A link never stands for a workspace, whose id a requester can choose.
    for workspace in [&page, &id] {
        platform.backend.in_namespace("default").require(workspace, "migrate").await;
    }
    assert_eq!(on_call.runs(&["show", &page, "--namespace", TENANT]).await.code, Some(1));
}

#[tokio::test]
async fn name_gets_the_ids_that_the_caller_may_list() {
    let platform = Platform::new().await;
    platform.hold(User::Member.deletes(VISION)).await;

    for command in [
        "pending --workspace",
        "list --workspace",
        "stats --workspace",
        "show",
        "stop -r help --workspace",
    ] {
        let command = format!("{command} vision-prod");
        let text = output(&platform, User::Lead, &command).await;
        assert_text(&text, &[VISION], &[RESEARCH_VISION, "Research"]);

        let text = output(&platform, User::Owner, &command).await;
        assert_text(&text, &[VISION, RESEARCH_VISION], &["spelling"]);
    }

    // Neither workspace was chosen for the stop.
    for workspace in [VISION, RESEARCH_VISION] {
        platform.hold(User::Member.deletes(workspace)).await;
    }
}

#[tokio::test]
async fn commands_name_workspaces_and_the_reader() {
    let platform = Platform::new().await;
    let id = platform.hold(User::Lead.deletes(VISION)).await;
    for command in ["pending", "list", &format!("show {id}")] {
        assert_text(&output(&platform, User::Lead, command).await, &["for you"], &[]);
        let text = output(&platform, User::Owner, command).await;
        assert_text(&text, &[&User::Lead.id()], &["for you"]);
    }
    let team = format!("{PERCEPTION} (Perception)");
    let stop = format!("stop -r help --workspace {PERCEPTION}");
    for command in ["status", "stop -r help", &stop, "stops", "resume -r fixed"] {
        assert_text(&output(&platform, User::Lead, command).await, &[&team], &[]);
    }
}

#[tokio::test]
async fn table_that_does_not_fit_becomes_records() {
    let platform = Platform::new().await;
    platform.hold(User::Member.deletes(LIDAR)).await;
    platform.caller(User::Owner).await.stop(VISION, "").await.unwrap();
    let owner = platform.terminal(User::Owner);
    for (command, heading) in [("stats", "ACTION"), ("stops", "STOPPED")] {
        let (_, screen) = owner.types_within(60, &[command, "--namespace", TENANT]).ends().await;
        assert_text(&screen, &[&format!("\n{}  ", heading.to_lowercase())], &[heading]);
        assert_text(&output(&platform, User::Owner, command).await, &[heading], &[]);
    }
}

#[tokio::test]
async fn stop_of_a_name_or_a_short_id_fails_but_blocks_that_id() {
    let platform = Platform::new().await;
    let owner = platform.terminal(User::Owner);
    for typed in ["vision-prod", "#3d8e61b7"] {
        let ran =
            owner.runs(&["stop", "-r", "help", "--namespace", TENANT, "--workspace", typed]).await;
        assert_eq!(ran.code, Some(1), "{ran:?}");
        assert!(ran.out.starts_with("stop matches nobody so far"), "{ran:?}");
        assert_text(&ran.err, &["is NOT stopped", VISION, "approvalctl resume"], &[]);
        let refused = platform.backend.ask(User::Member.deletes(typed)).await;
        assert_error(refused, Code::FailedPrecondition, "STOPPED");
    }

    // A name that equals another workspace's id must not make that workspace's stop fail.
    platform.backend.put_named(VISION, PERCEPTION, LIDAR).await;
    for id in [LIDAR, "brand-new"] {
        let ran =
            owner.runs(&["stop", "-r", "help", "--namespace", TENANT, "--workspace", id]).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }

    for command in ["stops", "status"] {
        let text = output(&platform, User::Owner, command).await;
        assert_text(&text, &["vision-prod (not a registered id)", "(lidar-training) in"], &[]);
    }
}

#[tokio::test]
async fn decisions_and_events_have_the_names_that_the_caller_may_see() {
    let platform = Platform::new().await;
    let first = platform.hold(User::Member.deletes(VISION)).await;
    let second = platform.hold(User::Owner.deletes(VISION)).await;
    let hash = platform.backend.get(&first).await.unwrap().request_hash;
    let title = "Delete workspace #3d8e61b7 (vision-prod)";
    for command in [
        format!("approve {first} --request-hash {hash}"),
        format!("revoke {first} -r mistake"),
        format!("deny {second} -r no --request-hash {hash}"),
        format!("lift-denial {second} -r mistake"),
    ] {
        assert_text(&output(&platform, User::Lead, &command).await, &[title], &[VISION]);
    }

    for workspace in [ROOT, LIDAR] {
        platform.caller(User::Owner).await.stop(workspace, "").await.unwrap();
    }
    let lead = platform.terminal(User::Lead);
    let mut watch = lead.types(&["watch", "--from", "oldest", "--namespace", TENANT]);
    watch.shows(&format!("everything in {LIDAR} (lidar-training)")).await;
    let parent = format!("below {PERCEPTION} (Perception)");
    assert_text(&watch.screen, &[title, &parent, ROOT], &["Northwind"]);
}
