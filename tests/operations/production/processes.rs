//! Startup, refusal to start and shutdown of the binary.

use std::{process::Stdio, time::Duration};

use approval_client::proto::{
    WatchApprovalsRequest, WatchStart, watch_approvals_response::Message,
};
use approval_engine::auth::tokens::Tokens;
use approval_runtime::token::TokenHash;
use approval_service::server::Drained;
use nix::sys::signal::Signal;
use prost::Message as _;
use prost_reflect::{DescriptorPool, prost_types::FileDescriptorProto};
use test_support::{
    database::Database,
    edit::Edit,
    fixture::Fixture,
    harness::{Caller, id, refusal, request},
    program::refuses,
    server::{ServerBuilder, program, start, write_deployment},
};
use tokio::process::Child;
use tonic::{Code, transport::Endpoint};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

/// The files in deploy/ rely on this.
#[tokio::test]
async fn environment_variables_can_name_files_with_the_database_urls() {
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();
    let config = write_deployment(dir.path(), "", "");

    let mut command = program();
    command.arg("serve").arg("--config").arg(config);
    for (key, name) in [("URL_FILE", "works"), ("NOTIFY_URL_FILE", "listens")] {
        let url = format!("{} application_name={name}\n", database.url);
        std::fs::write(dir.path().join(name), url).unwrap();
        command.env(format!("APPROVAL_AUTHORITY_DATABASE__{key}"), dir.path().join(name));
    }

    let (_child, address) = start(command).await;
    Caller::new(address, "backend").await.require("w1", "delete_workspace").await;

    let sessions = "SELECT count(DISTINCT application_name) FROM pg_stat_activity
        WHERE datname = current_database() AND application_name IN ('works', 'listens')";
    database.until_count(sessions, 2..).await;
}

async fn exited(child: &mut Child) -> Option<i32> {
    let exited = tokio::time::timeout(Duration::from_secs(15), child.wait()).await;
    exited.expect("within the grace").unwrap().code()
}

#[tokio::test]
async fn the_server_does_not_start_with_invalid_files() {
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();

    let write = |more: &str| write_deployment(dir.path(), &database.url, more);
    let edit = |file: &str, from: &str, to: &str| {
        let path = dir.path().join(file);
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains(from), "{from}");
        std::fs::write(path, text.replacen(from, to, 1)).unwrap();
    };
    let configure = |change: fn(&str) -> String| {
        let path = write("");
        let config = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, change(&config)).unwrap();
    };

    configure(|config| config.unset("admin.listen").add_key("admin.lissten", "127.0.0.1:0"));
    assert!(refuses(dir.path()).await.contains("lissten"), "an unknown key");

    write("");
    edit("policy.toml", "approvals_required = 2", "approvals_required = 0");
    assert!(refuses(dir.path()).await.contains("approvals_required"), "a quorum of none");

    write("");
    edit("approval-authority.toml", "127.0.0.1:0", "0.0.0.0:0");
    assert!(refuses(dir.path()).await.contains("plaintext"), "plaintext for everybody");

    configure(|config| config.unset("auth"));
    assert!(refuses(dir.path()).await.contains("auth"), "nobody could be told apart");

    write("");
    edit("tokens.toml", "sha256 = \"", "sha256 = \"zz");
    assert!(refuses(dir.path()).await.contains("sha256"), "a broken token");

    let newer = "UPDATE approval_authority.schema_compatibility SET oldest_server = '9.0.0'";
    database.execute(newer).await;
    write("");
    assert!(refuses(dir.path()).await.contains("9.0.0"), "a schema from the future");
}

#[tokio::test]
async fn the_server_requires_a_migrated_schema() {
    let database = Database::new().await;
    let drop = "DROP SCHEMA approval_authority CASCADE";
    database.execute(drop).await;
    let dir = tempfile::tempdir().unwrap();
    let services = write_deployment(dir.path(), &database.url, "");
    assert!(refuses(dir.path()).await.contains("migrate"), "an empty database");
    let owners = tempfile::tempdir().unwrap();
    let config = write_deployment(owners.path(), &database.owner_url, "");

    let migrate = |status: bool| {
        let mut command = program();
        command.arg("migrate").arg("--config").arg(&config);
        if status {
            command.arg("--status");
        }
        async move {
            let output = command.output().await.unwrap();
            (output.status.code(), String::from_utf8(output.stdout).unwrap())
        }
    };
    let (code, status) = migrate(true).await;
    assert_eq!(code, Some(1), "{status}");
    assert!(status.contains("missing  V1__schema"));
    let (code, migrated) = migrate(false).await;
    assert_eq!(code, Some(0), "{migrated}");
    assert!(migrated.starts_with("applied  V1__schema (just now)\n"), "{migrated}");
    let (code, status) = migrate(true).await;
    assert_eq!(code, Some(0), "{status}");
    assert!(status.contains("applied  V1__schema\n"));
    let mut as_the_service = program();
    as_the_service.args(["migrate", "--status", "--config"]).arg(services);
    let refused = as_the_service.output().await.unwrap();
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    let why = String::from_utf8(refused.stderr).unwrap();
    assert!(why.contains("needs the schema owner's login"), "{why}");
    ServerBuilder::new(&database.url).spawn().await;
}

#[tokio::test]
async fn the_server_waits_for_its_database() {
    let database = Database::new().await;
    let dir = tempfile::tempdir().unwrap();

    // A name that does not exist yet, on the same cluster.
    let later = database.url.must_replace("dbname=", "dbname=later_");
    let config = write_deployment(dir.path(), &later, "");
    let mut command = program();
    command.env("RUST_LOG", "warn").arg("serve").arg("--config").arg(config);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let stdout = child.stdout.take().unwrap();

    // The first attempt has failed, so only a retry can find the database.
    test_support::server::until(&mut test_support::server::log_of(&mut child), "does not exist")
        .await;
    let name = later.rsplit('=').next().unwrap();
    let old = database.url.rsplit('=').next().unwrap();
    let admin =
        test_support::database::connect(&database.owner_url.must_replace(old, "postgres")).await;
    let create = format!("CREATE DATABASE {name} TEMPLATE {old}");
    admin.batch_execute(&create).await.unwrap();

    let mut lines = tokio::io::AsyncBufReadExt::lines(tokio::io::BufReader::new(stdout));
    let line = tokio::time::timeout(Duration::from_secs(15), lines.next_line()).await;
    let line = line.unwrap().unwrap().unwrap();
    assert!(line.starts_with("listening on "), "{line}");
}

#[tokio::test]
async fn sigterm_and_ctrl_c_drain_the_server() {
    let database = Database::new().await;
    for stop in [Signal::SIGTERM, Signal::SIGINT] {
        let mut process = ServerBuilder::new(&database.url).spawn().await;
        let backend = process.caller("backend").await;
        let viewer = process.caller("viewer").await;

        let watch =
            WatchApprovalsRequest { start: WatchStart::Unspecified.into(), ..Default::default() };
        let mut stream = viewer.watch(watch).await.unwrap();
        stream.message().await.unwrap().unwrap();
        let held = backend.require(stop.as_str(), "secret_write").await;

        process.signal(stop);

        let event = stream.message().await.unwrap().expect("no end yet");
        match event.message {
            Some(Message::Event(event)) => {
                assert_eq!(event.approval().unwrap().id, id(&held), "its last event");
            }
            other => panic!("{other:?}"),
        }
        let ended = stream.message().await.expect_err("the server drains");
        assert_eq!(refusal(&ended), (Code::Unavailable, "DRAINING".to_owned()));

        assert_eq!(exited(&mut process.child).await, Some(0));
    }
}

#[tokio::test]
async fn health_knows_every_service_and_needs_no_credential() {
    let Fixture { server: process, .. } = Fixture::spawn().await;
    let endpoint = Endpoint::from_shared(format!("http://{}", process.address));
    let channel = endpoint.unwrap().connect().await.unwrap();
    let mut health = HealthClient::new(channel);

    for service in [
        "",
        "approvals.v1.ApprovalService",
        "approvals.v1.WorkspaceService",
        "approvals.v1alpha.ReportService",
        "approvals.v1.HttpCheckService",
        "approvals.v1alpha.ToolCallService",
        "envoy.service.auth.v3.Authorization",
        "grpc.health.v1.Health",
    ] {
        let check = HealthCheckRequest { service: service.to_owned() };
        let health = health.check(check).await.unwrap().into_inner();
        assert_eq!(health.status, 1, "{service} is serving");
    }

    let refused = process.caller("").await.ask(request("w", "secret_write")).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn reflection_v1_lists_the_services() {
    let Fixture { server, .. } = Fixture::new().await;
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address));
    let channel = endpoint.unwrap().connect().await.unwrap();

    let list = ServerReflectionRequest {
        message_request: Some(MessageRequest::ListServices(String::new())),
        ..Default::default()
    };
    let asked = ServerReflectionClient::new(channel.clone())
        .server_reflection_info(tokio_stream::iter([list]))
        .await;
    let answer = asked.unwrap().into_inner().message().await.unwrap();
    let answer = format!("{answer:?}");

    for service in ["approvals.v1.ApprovalService", "approvals.v1.WorkspaceService"] {
        assert!(answer.contains(service), "{answer}");
    }

    let check = HealthCheckRequest { service: "grpc.reflection.v1.ServerReflection".to_owned() };
    HealthClient::new(channel).check(check).await.expect("health knows reflection");
}

#[tokio::test]
async fn reflection_sends_a_file_with_all_its_imports() {
    let Fixture { server, .. } = Fixture::spawn().await;
    let endpoint = Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
    let mut client = ServerReflectionClient::new(endpoint.connect().await.unwrap());

    let mut describe = async |symbol: &str| {
        let request = ServerReflectionRequest {
            message_request: Some(MessageRequest::FileContainingSymbol(symbol.to_owned())),
            ..Default::default()
        };
        client.server_reflection_info(tokio_stream::once(request)).await?.get_mut().message().await
    };

    for (symbol, name) in [
        ("approvals.v1.ApprovalService", "approvals/v1/approval_service.proto"),
        ("google.rpc.RetryInfo", "error_details.proto"),
    ] {
        let response = describe(symbol).await.unwrap().unwrap().message_response;
        let Some(MessageResponse::FileDescriptorResponse(found)) = response else {
            panic!("{response:?}")
        };
        let files: Vec<_> = found
            .file_descriptor_proto
            .iter()
            .map(|file| FileDescriptorProto::decode(file.as_slice()).unwrap())
            .collect();
        assert!(files[0].name().ends_with(name), "the requested file comes first");
        DescriptorPool::new().add_file_descriptor_protos(files).expect("no import is missing");
    }

    assert_eq!(describe("approvals.v1.Missing").await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test]
async fn a_drain_does_not_wait_for_idle_streams() {
    let Fixture { server, viewer, .. } = Fixture::new().await;
    let mut stream = viewer.watch(WatchApprovalsRequest::default()).await.unwrap();
    stream.message().await.unwrap().unwrap();
    assert_eq!(server.drain().await, Drained::Completely);
}

#[tokio::test]
async fn a_new_token_is_random_and_matches_its_entry() {
    let new = || async {
        let output = program().args(["token", "new", "ci"]).output().await.unwrap();
        [output.stderr, output.stdout].map(|text| String::from_utf8(text).unwrap())
    };
    let [token, entry] = new().await;
    let [other, _] = new().await;
    assert!(token.starts_with("aa_") && token.len() > 40);
    assert_ne!(token, other);
    let token = token.trim_end();
    let tokens = Tokens::parse(&entry).unwrap();
    let now = "2026-01-01T00:00:00Z".parse().unwrap();
    let identity = tokens.holder(&TokenHash::of(token).unwrap(), now).unwrap();
    assert_eq!(identity.principal.as_str(), "tokens:ci");
    assert!(!entry.contains(token));
}

#[tokio::test]
async fn a_new_token_is_not_written_into_the_file_of_hashes() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tokens.toml");

    for subject in ["ci", "backend"] {
        let entries = std::fs::File::options().append(true).create(true).open(&file).unwrap();
        let mut new = program();
        new.args(["token", "new", subject]).stdout(entries).stderr(Stdio::piped());
        let new = new.spawn().unwrap().wait_with_output().await;

        let printed = String::from_utf8(new.unwrap().stderr).unwrap();
        let token = printed.lines().next().unwrap();
        let entries = std::fs::read_to_string(&file).unwrap();
        assert!(!entries.contains(token));

        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let tokens = Tokens::parse(&entries).unwrap();
        assert!(tokens.holder(&TokenHash::of(token).unwrap(), now).is_ok());
    }
}

/// This happens when `person add` replaces `tokens.toml` after the shell has opened it.
#[tokio::test]
async fn a_new_token_fails_if_its_entry_goes_to_a_replaced_file() {
    let dir = tempfile::tempdir().unwrap();
    let [file, replacement] = ["tokens.toml", "new"].map(|name| dir.path().join(name));
    let entries = std::fs::File::options().append(true).create(true).open(&file).unwrap();
    std::fs::write(&replacement, "").unwrap();
    std::fs::rename(replacement, file).unwrap();
    let mut new = program();
    new.args(["token", "new", "ci"]).stdout(entries).stderr(Stdio::null());
    assert_eq!(new.status().await.unwrap().code(), Some(1));
}

#[tokio::test]
async fn a_new_token_never_replaces_a_token_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ci.token");
    let new = async || {
        program().args(["token", "new", "ci", "--token-file"]).arg(&file).output().await.unwrap()
    };
    let first = new().await;
    let second = new().await;
    assert_eq!(first.status.code(), Some(0), "{first:?}");
    assert_eq!(first.stderr.len(), 0, "{first:?}");
    assert_eq!(second.status.code(), Some(1), "{second:?}");
    assert_eq!(second.stdout.len(), 0, "{second:?}");
    let tokens = Tokens::parse(&String::from_utf8_lossy(&first.stdout)).unwrap();
    let hash = TokenHash::of(std::fs::read_to_string(&file).unwrap().trim_end()).unwrap();
    assert!(tokens.holder(&hash, jiff::Timestamp::now()).is_ok());
}

#[tokio::test]
async fn variables_of_a_kubernetes_service_only_get_a_warning() {
    let database = Database::new().await;
    let variables = [("SERVICE_HOST", "10.96.0.7"), ("PORT_50051_TCP", "tcp://10.96.0.7:50051")];
    let mut server = ServerBuilder::new(&database.url).settings(&variables).spawn().await;
    let warning = server.logs("APPROVAL_AUTHORITY_SERVICE_HOST").await.pop().unwrap();
    assert!(warning.contains("WARN") && !warning.contains("10.96.0.7"), "{warning}");
}
