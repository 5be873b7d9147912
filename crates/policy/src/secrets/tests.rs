//! One table of cases for all entrances. In a case, `█` stands for the secret.

use approval_api::{
    digest::Context,
    names::{Action, Text},
};
use approval_routes::{GatedRequest, HttpRequest, Settings, Treatment, without_hidden_values};
use approval_secrets::mask;
use approval_shell::{mask_arguments, shorten_placeholders};
use aws_lc_rs::hmac;
use serde_json::{Value, json};

use super::*;
use crate::{
    Requirement, file,
    test_util::{backend, policy},
};

const POLICY: &str = r#"
[actions.op]

[actions.declared]
fields = { api_key = "string", sql = "string", argv = "list" }

[actions.exempt]
stored_as_sent = ["argv", "env.value", "data.tls.key"]

[actions.use_tool]

[[backends.shop.routes]]
request = "POST /x"
action = "op"
workspace_id = "shop"
"#;

const PASSWORD: &str = "Invented4Tests7Only";
const TOKEN: &str = concat!("ghp", "_0123456789abcdefghijABCDEFGHIJ012345");
const ENCODED_KEY: &str = "kludmVudGVkNFRlc3RzN09ubHkw";
/// Like the output of `openssl rand -hex 32`, and like a digest.
const HEX_KEY: &str = "0f1e2d3c4b5a69788796a5b4c3d2e1f00112233445566778899aabbccddeeff0";

/// Texts with a secret. Each is also tried as a field, as an argument and in a here-document.
const TEXTS: &[(&str, &str)] = &[
    ("postgres://app:█@db/shop", PASSWORD),
    ("host=db password=█ sslmode=require", PASSWORD),
    ("auth.user=app,auth.password=█", PASSWORD),
    ("CREATE ROLE app LOGIN PASSWORD '█';", PASSWORD),
    ("alter user app with encrypted password E'█'", "letmein"),
    ("ALTER USER 'a'@'%' IDENTIFIED WITH caching_sha2_password BY '█'", "letmein"),
    ("CREATE USER app IDENTIFIED BY █;", "tiger2"),
    ("SET PASSWORD FOR 'a'@'%' = '█'", "letmein"),
    ("CREATE LOGIN app WITH PASSWORD = N'█'", "letmein"),
    ("env:\n- name: DB_PASSWORD\n  value: █\n- name: HOST\n  value: db\n", "letmein"),
    ("- value: \"█\"\n  name: DB_PASSWORD\n- value: db\n  name: HOST\n", "letmein"),
    ("-    - name: DB_PASSWORD\n-      value: █\n", "letmein"),
    ("ParameterKey=DBPassword,ParameterValue=█", "letmein"),
    (r#"[{"name":"GITLAB_TOKEN","value":"█"}]"#, PASSWORD),
    ("Authorization: Basic █", "YXBwOmxldG1laW4="),
    ("Proxy-Authorization: Negotiate █", PASSWORD),
    ("Authorization: Token token=█", PASSWORD),
    ("Authorization: AWS4-HMAC-SHA256 SignedHeaders=host, Signature=█", "0f1e2d3c4b5a6978"),
    (r#"{"Authorization":"█"}"#, PASSWORD),
    ("@@ -1 +1,2 @@\n DEBUG=0\n+DB_PASSWORD=█\n", "letmein"),
    ("-█", TOKEN),
    ("LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tC█Ci0tLS0tRU5EIFBSSVZBVEUgS0VZLS0tLS0K", ENCODED_KEY),
    ("[db]password=█", PASSWORD),
    ("//registry.example/:_authToken=█", PASSWORD),
    ("\x1b[32m█\x1b[0m", TOKEN),
    ("\x1b[1;34mDB_PASSWORD\x1b[0m=\x1b[32m█\x1b[0m", "letmein"),
    (r"first line\n█", TOKEN),
    ("client_secret=█", "ab18Q~Invented4Tests.x_y"),
    ("password: █", "Summer.2026"),
    (r#"{"user":"app","password":"█"}"#, "InventedForTests"),
    (r#"{\"password\":\"█\"}"#, "letmein"),
    ("DEBUG=0\nSECRET_KEY=█\n", PASSWORD),
    ("Authorization: Bearer █", PASSWORD),
];

/// Fields whose secret only their neighbours give away.
const FIELDS: &[(&str, &str)] = &[
    (r#"{"password":"█"}"#, "correct horse"),
    (r#"{"env":[{"name":"DB_PASSWORD","value":"█"},{"name":"HOST","value":"db"}]}"#, "letmein"),
    (r#"{"Name":"db_password","Type":"SecureString","Value":"█"}"#, "letmein"),
    (r#"{"temporary":false,"type":"password","value":"█"}"#, "letmein"),
    (r#"{"password":{"temporary":false,"value":"█"}}"#, "letmein"),
    (r#"{"headers":{"Authorization":"Basic █"}}"#, "YXBwOmxldG1laW4="),
    (r#"{"headers":[{"name":"Authorization","value":"Token █"}]}"#, PASSWORD),
    (r#"{"flags":["--password","█"]}"#, "hunter2"),
];

/// The words of commands, separated by two spaces.
const COMMANDS: &[&str] = &[
    "curl  -u  admin:█  https://shop.example",
    "curl  -H  X-Api-Key: █  https://shop.example",
    "kubectl  --token=█  get  pods",
    "kubectl  --token  █  get  pods",
    "mysql  -uroot  -p█  shop",
    "env  VAULT_TOKEN=█  vault  status",
    "redis-cli  -a  █  ping",
    "aws  rds  create-db-instance  --engine  mysql  --master-user-password  █",
    "helm  upgrade  shop  .  --set  auth.user=app,auth.token=█",
    "docker  exec  db  psql  -c  ALTER ROLE app PASSWORD '█'",
];

/// No entrance refuses or hides these.
const READABLE: &[&str] = &[
    r#"{"DB_PASSWORD":"arn:aws:secretsmanager:eu-west-1:111122223333:secret:prod-db"}"#,
    r#"{"a_password":"${PROD_PASSWORD}","b_password":"$DB_PASSWORD","c_password":"$(DB_PASSWORD)"}"#,
    r#"{"api_key":"${{ secrets.API_KEY }}","password":"{{ .Values.password | quote }}"}"#,
    r#"{"delete_api_key":"prod-payments"}"#,
    r#"{"TokenValidityUnits":{"AccessToken":"hours","RefreshToken":"days"}}"#,
    r#"{"password":{"secretName":"db"},"privateKey":{"algorithm":"ECDSA"}}"#,
    r#"{"name":"DB_PASSWORD","value_digest":"0f1e2d3c4b5a69780f1e2d3c4b5a6978"}"#,
    r#"{"name":"DB_PASSWORD","valueFrom":{"secretKeyRef":{"key":"password","name":"db"}}}"#,
    r#"{"name":"TLS_SECRET","value":"shop-tls"}"#,
    r#"{"argv":["gcloud","secrets","versions","destroy","1","--secret=prod-db"]}"#,
    r#"{"argv":["docker","run","--name","mysql","-p3306:3306","mysql"]}"#,
    r#"{"argv":["psql","--password","shop2"],"tags":["token=USDC"]}"#,
    r#"{"authorization":"ticket CHG0012345"}"#,
];

/// These are probably no secrets, so they are not refused. But they could be, so they are hidden.
const DOUBTFUL: &[(&str, &str)] = &[
    (r#"{"stdin":"The form is postgresql://login:█@hostname:port/dbname"}"#, "password"),
    (r#"{"secretKey":"█","secretName":"metrics"}"#, "store"),
    (r#"{"secretKey":"█"}"#, "store.yaml"),
    (r#"{"existingSecretKey":"█"}"#, "metrics"),
    (r#"{"accessToken":"█"}"#, "15m"),
    (r#"{"password":"█"}"#, "$ecretWord"),
    (r#"{"password":"█"}"#, "$ECRET_2026"),
    (r#"{"password":"█"}"#, "${DB_PASSWORD:-hunter2}"),
    (r#"{"password":"█"}"#, "{{ .Values.password | default 'hunter2' }}"),
    (r#"{"password":"█"}"#, "/looks/like/a/path"),
    (r#"{"password":"█"}"#, "sha256:0f0f"),
    (r#"{"password":{"new":"█"}}"#, "letmein"),
    (r#"{"reset_password":"█"}"#, "correct-horse"),
    (r#"{"rotate_api_key":"█"}"#, "correct-horse"),
    (r#"{"delete_api_key":"█"}"#, "0193b6f2-7c1e-7d40"),
];

/// Texts with a checksum, which no entrance refuses, hides or masks.
const CHECKSUMS: &[&str] = &[
    "█",
    "█  passwords.txt",
    "sha256=█",
    "DB_PASSWORD_SHA256=█",
    "DB_PASSWORD=sha256:█",
    "checksum/db-password: █",
    "image: registry.example:5000/shop@sha256:█",
    "docker://alpine:3.19@sha256:█",
    r#"{"name":"DB_PASSWORD","value_digest":"█"}"#,
];

/// How programs other than a shell read a variable.
const PROGRAM_READS: [&str; 4] =
    ["os.environ[name]", "process.env[name]", "getenv(name)", "ENV[name]"];

/// The violations of a direct call.
fn refusals(action: &str, context: &Value) -> Vec<Violation> {
    let context = Context::new(context.as_object().unwrap().clone()).unwrap();
    let operation =
        Operation { action: Action::parse(action).unwrap(), context, ..Operation::example() };
    violations(&policy(POLICY), &operation)
}

/// The violations of a request whose route reads each field of the body into the context.
fn route_refusals(action: &str, body: &Value) -> Vec<Violation> {
    let names = body.as_object().unwrap().keys();
    let sources: Vec<String> = names.map(|name| format!("{name} = 'body:/{name}'")).collect();
    let route = format!("action = '{action}'\ncontext = {{ {} }}", sources.join(", "));
    let policy = policy(&POLICY.replace("action = \"op\"", &route));

    violations(&policy, &gated(&policy, body).operation(Operation::example().requested_by, None))
}

fn violations(policy: &crate::Policy, operation: &Operation) -> Vec<Violation> {
    match policy.requirement(operation, None, &Text::empty(), None).unwrap() {
        Requirement::Gated(terms) => terms.secret_fields,
        other => panic!("{other:?}"),
    }
}

fn fields(violations: Vec<Violation>) -> Vec<String> {
    violations.into_iter().map(|violation| violation.field).collect()
}

/// The refused fields, which must be the same in a direct call and if a route reads them.
#[track_caller]
fn refused(action: &str, context: &Value) -> Vec<String> {
    let direct = fields(refusals(action, context));
    assert_eq!(fields(route_refusals(action, context)), direct, "{context}");
    direct
}

fn gated(policy: &crate::Policy, body: &Value) -> GatedRequest {
    let body = body.to_string();
    let length = body.len().to_string();
    let headers = &[("content-type", "application/json"), ("content-length", &length)];
    let request = HttpRequest {
        method: "POST",
        target: "/x",
        headers,
        body: body.as_bytes(),
        ..HttpRequest::default()
    };
    let redaction_key = Some(hmac::Key::new(hmac::HMAC_SHA256, b"key"));
    let settings = Settings { redaction_key, ..Settings::default() };

    match backend(policy).routes.gating(&request, &settings).0 {
        Treatment::Gated(gated) => *gated,
        other => panic!("{body} is not held: {other:?}"),
    }
}

/// The approvers' view of a body that the route does not read, with a space for each hidden value.
#[track_caller]
fn proxied(body: &Value) -> Value {
    let policy = policy(POLICY);
    let gated = gated(&policy, body);
    let operation = gated.operation(Operation::example().requested_by, None);
    assert_eq!(fields(violations(&policy, &operation)), [""; 0], "{body}");

    let context: Value = serde_json::from_str(gated.context.as_str()).unwrap();
    let shown = without_hidden_values(context["request"]["body"].as_str().unwrap());
    serde_json::from_str(&shown.replace("  (a token)", " ")).unwrap()
}

/// What the hook sends for the input of a tool, with `…` for each secret.
fn hooked(input: &Value) -> Value {
    let mut input = input.as_object().unwrap().clone();
    mask_arguments(&mut input, &mut |_| [0; 32]);
    serde_json::from_str(&shorten_placeholders(&Value::Object(input).to_string())).unwrap()
}

fn hooked_line(line: &str) -> String {
    shorten_placeholders(&approval_shell::mask(line, "", |_| [0; 32]).line)
}

fn filled(case: &str, secret: &str) -> Value {
    serde_json::from_str(&case.replace('█', secret)).unwrap()
}

#[track_caller]
fn assert_hidden(case: &str, secret: &str) {
    assert_eq!(proxied(&filled(case, secret)), filled(case, " "), "{secret}");
    assert_eq!(hooked(&filled(case, secret)), filled(case, "…"), "{secret}");
}

#[track_caller]
fn assert_kept_out(case: &str, secret: &str) {
    assert_eq!(refused("op", &filled(case, secret)).len(), 1, "{case}");
    assert_hidden(case, secret);
}

#[track_caller]
fn assert_hidden_but_not_refused(case: &str, value: &str) {
    assert_eq!(refused("op", &filled(case, value)), [""; 0], "{case} {value}");
    assert_hidden(case, value);
}

#[track_caller]
fn assert_visible(sent: &Value) {
    assert_eq!(proxied(sent), *sent);
    assert_eq!(hooked(sent), *sent);
}

/// In a reason, and in the hook's shell line.
#[track_caller]
fn assert_masked(text: &str, secret: &str) {
    assert_eq!(mask(&text.replace('█', secret)), text.replace('█', "***"));

    let argument = format!("curl -d '{}' x", text.replace('\'', r"'\''"));
    for line in [argument, format!("kubectl apply -f - <<'E'\n{text}\nE")] {
        assert_eq!(hooked_line(&line.replace('█', secret)), line.replace('█', "…"));
    }
}

fn quoted(word: &str) -> String {
    if word.contains([' ', '\'']) { format!("\"{word}\"") } else { word.to_owned() }
}

/// One of [`COMMANDS`] as a shell line, and as each kind of field that can hold it.
fn command_forms(command: &str) -> (String, [String; 3]) {
    let argv: Vec<&str> = command.split("  ").collect();
    let line = argv.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ");
    let fields = [
        json!({ "argv": argv }),
        json!({ "command": line }),
        json!({ "cmd": ["/bin/bash", "-lc", line] }),
    ];
    (line, fields.map(|field| field.to_string()))
}

#[test]
fn secret_in_a_text_is_kept_out_at_every_entrance() {
    for (text, secret) in TEXTS {
        assert_kept_out(&json!({ "a": text }).to_string(), secret);
        assert_masked(text, secret);
    }
}

#[test]
fn secret_in_a_field_is_kept_out_at_every_entrance() {
    for (case, secret) in FIELDS {
        assert_kept_out(case, secret);
    }
}

#[test]
fn secret_in_a_command_is_kept_out_at_every_entrance() {
    for command in COMMANDS {
        let argv: Vec<&str> = command.split("  ").collect();
        let (line, cases) = command_forms(command);
        let sent = line.replace('█', PASSWORD);

        for case in cases {
            assert_kept_out(&case, PASSWORD);
        }
        assert_eq!(hooked_line(&sent), line.replace('█', "…"));
        assert!(!mask(&sent).contains(PASSWORD), "{line}");

        let wrapped = json!({ "argv": ([&["sudo", "-E"], &argv[..]].concat()) }).to_string();
        assert_eq!(refused("op", &filled(&wrapped, PASSWORD)).len(), 1, "{line}");
        assert_eq!(refused("op", &json!({ "argv": ["sh", "-c", sent] })), ["context.argv[2]"]);
    }
}

#[test]
fn key_that_looks_like_a_digest_is_hidden_and_masked_but_not_refused() {
    for key in [HEX_KEY.to_owned(), HEX_KEY.repeat(2).to_uppercase()] {
        // Only their shapes give the others away.
        for (text, _) in TEXTS.iter().filter(|(_, secret)| ![TOKEN, ENCODED_KEY].contains(secret)) {
            assert_hidden_but_not_refused(&json!({ "a": text }).to_string(), &key);
            assert_masked(text, &key);
        }
        for (case, _) in FIELDS {
            assert_hidden_but_not_refused(case, &key);
        }
        for (line, cases) in COMMANDS.iter().copied().map(command_forms) {
            let sent = line.replace('█', &key);

            for case in cases {
                assert_hidden_but_not_refused(&case, &key);
            }
            assert_eq!(hooked_line(&sent), line.replace('█', "…"));
            assert!(!mask(&sent).contains(&key), "{line}");
        }
    }
}

#[test]
fn digest_does_not_excuse_a_secret_beside_it() {
    for context in [
        json!({ "a": format!("SECRET_KEY={HEX_KEY}\nDB_PASSWORD={PASSWORD}") }),
        json!({ "a": format!("-----BEGIN PRIVATE KEY-----\n{HEX_KEY}\n-----END PRIVATE KEY-----") }),
        json!({ "command": format!("acme --token={HEX_KEY}; mysql -p{PASSWORD}") }),
    ] {
        assert_eq!(refused("op", &context).len(), 1, "{context}");
    }
}

#[test]
fn checksum_is_readable_at_every_entrance() {
    for text in CHECKSUMS.iter().map(|text| text.replace('█', HEX_KEY)) {
        let sent = json!({ "a": text });

        assert_eq!(refused("op", &sent), [""; 0], "{text}");
        assert_visible(&sent);
        assert_eq!(mask(&text), text);
    }
}

#[test]
fn source_file_that_reads_the_environment_keeps_no_secret_visible() {
    for read in PROGRAM_READS {
        let file = json!({ "content": format!("PORT = {read}\nAPI_KEY = \"█\"\n") });
        let pair = json!({ "content": read, "env": [{ "name": "DB_PASSWORD", "value": "█" }] });

        assert_kept_out(&file.to_string(), PASSWORD);
        assert_kept_out(&pair.to_string(), PASSWORD);
    }
}

#[test]
fn command_that_reads_the_environment_keeps_its_variables_visible() {
    for read in PROGRAM_READS {
        let code = format!("system({read})");
        let line = format!("DB_PASSWORD=reboot acme -e '{code}'");
        let env = json!([{ "name": "DB_PASSWORD", "value": "reboot" }]);

        assert_eq!(hooked_line(&line), line);
        assert_visible(&json!({ "command": line }));
        assert_visible(&json!({ "argv": ["sh", "-c", line] }));
        assert_visible(&json!({ "args": ["-e", code], "env": env }));
    }
}

#[test]
fn shell_line_in_a_field_conceals_no_program_and_no_target() {
    for sent in [
        json!({ "command": "acme --token python3 a.py" }),
        json!({ "command": "rm -rf TOKEN=src" }),
        json!({ "command": "TOKEN=reboot; $TOKEN" }),
        json!({ "command": "DELETE FROM sessions WHERE token=token" }),
        json!({ "command": "DELETE FROM sessions WHERE token=token::text" }),
        json!({ "command": "gcloud", "args": "secrets versions destroy 1 --secret=prod-db" }),
        json!({ "command": "kubectl delete pods -l secret=prod" }),
        json!({ "command": "docker run --name mysql -p3306:3306 mysql" }),
        json!({ "command": "curl -u admin:abc 'unparsable" }),
        json!({ "steps": [{ "cmd": "export TOKEN=reboot" }, { "cmd": "$TOKEN" }] }),
        json!({ "argv": ["psql", "-c", "UPDATE pools SET token=5"] }),
        json!({ "sql": "UPDATE pools SET token=5" }),
    ] {
        assert_visible(&sent);
    }

    // In cmd.exe, single quotes protect nothing.
    for line in ["TOKEN='█ & shutdown' acme", "ssh TOKEN=█@prod.example"] {
        assert_hidden(&json!({ "command": line }).to_string(), "abc");
    }
}

#[test]
fn shell_lines_of_a_request_share_one_budget() {
    let parse_line = approval_shell::line_parser();
    let line = format!("curl -u admin:{PASSWORD} x{}", "; ls".repeat(900));

    let parsed = (0..100).take_while(|_| !parse_line(&line).is_empty()).count();

    assert!((2..10).contains(&parsed), "{parsed}");
}

#[test]
fn reference_target_and_setting_are_readable_at_every_entrance() {
    for case in READABLE {
        let sent = filled(case, "");

        assert_eq!(refused("op", &sent), [""; 0], "{case}");
        assert_eq!(proxied(&sent), sent);
        assert_eq!(hooked(&sent), sent);
    }
}

#[test]
fn doubtful_value_is_hidden_but_not_refused() {
    let sealed = format!("AgB{}", "Yr6u".repeat(180)) + "w";
    for (case, value) in DOUBTFUL.iter().chain(&[(r#"{"password":"█"}"#, sealed.as_str())]) {
        assert_hidden_but_not_refused(case, value);
    }
}

#[test]
fn code_that_is_dressed_up_as_a_pair_stays_visible() {
    let case = json!({ "name": "DB_PASSWORD", "value": "█; reboot" }).to_string();
    assert_kept_out(&case, "a");

    for sent in [
        json!({ "args": ["$(DB_PASSWORD)"], "env": [{ "name": "DB_PASSWORD", "value": "reboot" }] }),
        json!({ "name": "password", "op": "replace", "path": "/image", "value": "evil" }),
        json!({ "password": { "run": ["rm -rf /"] } }),
    ] {
        assert_eq!(proxied(&sent), sent);
        assert_eq!(hooked(&sent), sent);
    }
}

#[test]
fn declared_field_is_searched_but_its_name_is_no_evidence() {
    let context = |api_key: &str, sql: &str, argument: &str| json!({ "api_key": api_key, "sql": sql, "argv": ["kubectl", argument] });
    let sql = "SELECT dblink_exec('postgres://app:hunter2@db/shop', 'VACUUM')";

    assert_eq!(refused("declared", &context("payments", "VACUUM", "version")), [""; 0]);
    assert_eq!(refused("op", &context("payments", "VACUUM", "version")), ["context.api_key"]);
    assert_eq!(
        refused("declared", &context(TOKEN, sql, "--token=abc")),
        ["context.api_key", "context.argv[1]", "context.sql"]
    );
}

#[test]
fn only_the_listed_paths_are_stored_as_sent_and_they_stay_optional() {
    let context = json!({
        "argv": [TOKEN],
        "argv2": [TOKEN],
        "data": { "tls.key": TOKEN },
        "env": [{ "note": TOKEN, "value": TOKEN }],
    });

    assert_eq!(refused("exempt", &context), ["context.argv2[0]", "context.env[0].note"]);
    assert_eq!(refused("exempt", &json!({})), [""; 0]);
}

#[test]
fn refusal_names_the_remedy_and_the_path_to_exempt() {
    let found = refusals("op", &json!({ "argv": [TOKEN], "env": [{ "value": TOKEN }] }));

    assert!(found[0].description.contains("pass it in the environment"), "{found:?}");
    assert!(found[1].description.ends_with(r#"add "env.value" to the `stored_as_sent` of op"#));
}

#[test]
fn refusal_of_a_value_that_a_route_reads_suggests_no_digest() {
    let found = route_refusals("op", &json!({ "sql": "ALTER ROLE app PASSWORD 'letmein'" }));

    assert_eq!(
        found[0].description,
        "holds a password or a key, which would be stored and shown: an operator can add \"sql\" \
         to the `stored_as_sent` of op, or take the value out of `context` in the policy"
    );
}

#[test]
fn route_with_the_fields_of_the_hook_is_searched() {
    let context = json!({ "cwd": "/srv", "input": TOKEN, "tool": "deploy" });

    assert_eq!(fields(refusals("use_tool", &context)), [""; 0]);
    assert_eq!(fields(route_refusals("use_tool", &context)), ["context.input"]);
}

#[test]
fn field_named_request_is_searched_in_a_direct_context() {
    let context = json!({ "request": { "body": TOKEN } });

    assert_eq!(fields(refusals("op", &context)), ["context.request.body"]);
}

#[test]
fn stored_as_sent_takes_only_plain_paths_of_one_action() {
    for text in [
        "[actions.a]\nstored_as_sent = ['env[0].value']",
        "[actions.a]\nstored_as_sent = ['*']",
        "[defaults]\nstored_as_sent = ['argv']\n[actions.a]",
    ] {
        assert!(file::parse(text).unwrap_err()[0].message.starts_with("stored_as_sent"), "{text}");
    }
}
