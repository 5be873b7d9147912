//! Secrets in the arguments of a tool.

use approval_client::proto::context::context;
use serde_json::{Value, json};
use test_support::{
    edit::{Edit, inline},
    program::{bare, run},
    server::{policy_text, tokens_text},
};

use super::{GatedTools, call, text};

const TOOLS: &str = r#"
[actions.run_sql]
title = "Run {sql} in {workspace}"
fields = { sql = "string" }

[backends.files.mcp]
path = "/mcp"

[[backends.files.tools]]
tool = "query"
action = "run_sql"
workspace_id = "shop"
context = { sql = "arguments:/sql" }
"#;

const REFUSAL: &str = "context.sql holds a password";

fn set_password(id: u32) -> Value {
    call(id, "query", json!({ "sql": "ALTER ROLE app PASSWORD 'hunter2'" }))
}

#[tokio::test]
async fn secret_in_a_named_argument_is_refused_and_not_stored() {
    let tools = GatedTools::with_policy(&(policy_text() + TOOLS)).await;
    let mut client = tools.around_cat(&["--wait", "0s"]);

    for id in [1, 2] {
        let response = client.exchange(set_password(id)).await;

        let answer = text(&response);
        assert!(answer.contains(REFUSAL) && answer.contains("`stored_as_sent`"), "{answer}");
        assert!(!answer.contains("digest") && !answer.contains("hunter2"), "{answer}");
    }
    assert_eq!(tools.database.count("SELECT count(*) FROM approval_authority.events").await, 0);
}

#[tokio::test]
async fn open_approval_with_a_secret_in_a_named_argument_still_works_once() {
    let strict = policy_text() + TOOLS;
    let lenient = strict.add_key("actions.run_sql.stored_as_sent", inline("['sql']"));
    let tools = GatedTools::with_policy(&lenient).await;
    let mut client = tools.around_cat(&["--wait", "0s"]);
    client.exchange(set_password(1)).await;
    let held = tools.pending("ALTER ROLE").await;
    assert!(context(held.context.as_ref().unwrap()).unwrap().as_str().contains("hunter2"));

    tools.server.reload(&strict, &tokens_text()).await;
    tools.alice.approve(&held.id).await;

    client.passes(&set_password(2)).await;
    assert!(text(&client.exchange(set_password(3)).await).contains(REFUSAL));
}

#[tokio::test]
async fn policy_explain_and_policy_test_report_the_refusal() {
    let directory = tempfile::tempdir().unwrap();
    let tests = "[[tests]]\nname = 'password'\nmethod = 'POST'\npath = '/mcp'\n\
                 headers.Content-Type = 'application/json'\nbody = '@call.json'\nexpect = 'invalid'";
    let body = set_password(1).to_string();
    for (name, content) in [("policy.toml", TOOLS), ("tests.toml", tests), ("call.json", &body)] {
        std::fs::write(directory.path().join(name), content).unwrap();
    }
    let policy = async |arguments: &str| {
        let mut command = bare(&["policy"]);
        command.args(arguments.split(' ')).current_dir(directory.path());
        run(command).await
    };

    let explained = policy("explain --policy policy.toml POST /mcp --body @call.json").await;
    let tested = policy("test policy.toml tests.toml").await;

    assert!(explained.out.starts_with("refuse: 400, "), "{explained:?}");
    assert!(explained.out.contains(REFUSAL) && !explained.out.contains("hunter2"), "{explained:?}");
    assert_eq!(tested.out, "1 of 1 tests passed\n", "{tested:?}");
}
