//! Secrets that are hidden by the names of their fields or by their shapes, and bodies without a
//! type.

use approval_routes::without_hidden_values;

use super::*;
use crate::unshown::Unshown;

const POLICY: &str = r#"
[actions.write]

[backends.vault]
secret_fields = ["secret_id"]

[[backends.vault.routes]]
request = "PUT /read"
action = "write"
workspace_id = "vault"
context = { hint = "body:/hint/password" }

[[backends.vault.routes]]
request = "PUT /data"
action = "write"
workspace_id = "vault"

[[backends.vault.routes]]
request = "POST /data"
action = "write"
workspace_id = "vault"

[[backends.vault.routes]]
request = "PUT /keys/{key}/{other}"
action = "write"
workspace_id = "vault"
context = { key = "{key}", url = "query:url" }

[[backends.vault.tools]]
tool = "connect"
action = "write"
workspace_id = "vault"

[backends.vault.mcp]
path = "/mcp"
"#;

const TOKEN: &str = "ghp_0123456789abcdef";

const MULTIPART: (&str, &str) = ("content-type", "multipart/form-data; boundary=XYZ");

/// The `request` field of the context, or why the request is refused.
fn request_under(policy_text: &str, (line, headers, body): Sent<'_>) -> Result<Value, Refusal> {
    let policy = policy(policy_text);
    let (method, target) = line.split_once(' ').unwrap();
    let length = body.len().to_string();
    let headers = [headers, &[("content-length", length.as_str())]].concat();
    let body = body.as_bytes();
    let request = HttpRequest { method, target, headers: &headers, body, ..HttpRequest::default() };
    let redaction_key = Some(hmac::Key::new(hmac::HMAC_SHA256, b"key"));
    let settings = Settings { redaction_key, ..Settings::default() };
    let backend = policy.backends().get(Some("vault")).unwrap();
    match backend.routes.gating(&request, &settings).0 {
        Treatment::Gated(gated) => {
            let context: Value = serde_json::from_str(gated.context.as_str()).unwrap();
            Ok(context["request"].clone())
        }
        Treatment::Refused(refusal) => Err(refusal),
        Treatment::Ungated => panic!("{line} is allowed"),
    }
}

/// A field as approvers see it, with a space in place of each hidden value.
fn shown(field: &str, sent: Sent<'_>) -> String {
    let request = request_under(POLICY, sent).unwrap();
    without_hidden_values(request[field].as_str().expect(field))
}

/// A multipart form with one field.
fn part(name: &str, value: &str) -> String {
    format!(
        "--XYZ\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n--XYZ--\r\n"
    )
}

#[test]
fn secret_strings_in_json_are_hidden_at_any_depth() {
    for (body, expected) in [
        (r#"{"private_key":"s","name":"a"}"#, r#"{"name":"a","private_key":" "}"#),
        (r#"{"a":[{"DB-Password":"s","b":"c"}]}"#, r#"{"a":[{"DB-Password":" ","b":"c"}]}"#),
        (r#"{"clientSecret":["s",1,["t"]]}"#, r#"{"clientSecret":[" ",1,[" "]]}"#),
        (
            r#"{"new_password1":"s","password_confirmation":"s"}"#,
            r#"{"new_password1":" ","password_confirmation":" "}"#,
        ),
        (
            r#"{"PGPASSWORD":"s","aws_secret_access_key":"s"}"#,
            r#"{"PGPASSWORD":" ","aws_secret_access_key":" "}"#,
        ),
        (r#"{"password":{"set":"s"}}"#, r#"{"password":{"set":" "}}"#),
        (r#"{"secretId":"s","the_secret_id":"a"}"#, r#"{"secretId":" ","the_secret_id":"a"}"#),
        (r#"{"pass\u0077ord":"s"}"#, r#"{"password":" "}"#),
    ] {
        assert_eq!(shown("body", ("PUT /data", &[JSON], body)), expected);
    }
}

#[test]
fn secret_within_a_value_is_hidden_in_every_part_of_a_request() {
    let url = "postgres://sam:hunter2@db";
    let json = format!(r#"{{"a":["{url}"],"b":"{TOKEN}"}}"#);
    let call = format!(
        r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{{"name":"connect","arguments":{json}}}}}"#
    );
    let form = "a=postgres%3A%2F%2Fsam%3Ahunter2%40db&b=1";
    let target = format!("PUT /data?{form}");
    let part = part("a", url);

    let expected = r#"{"a":["postgres://sam: @db"],"b":"  (a token)"}"#;
    assert_eq!(shown("body", ("PUT /data", &[JSON], &json)), expected);
    assert_eq!(shown("arguments", ("POST /mcp", &[JSON], &call)), expected);
    assert_eq!(shown("body", ("POST /data", &[FORM], form)), form.replace("hunter2", " "));
    assert_eq!(shown("query", (&target, &[], "")), form.replace("hunter2", " "));
    assert_eq!(shown("body", ("PUT /data", &[], url)), "postgres://sam: @db");
    assert!(shown("body", ("PUT /data", &[MULTIPART], &part)).ends_with("postgres://sam: @db"));
    let request = request_under(POLICY, ("PUT /data", &[("x-database", url)], "")).unwrap();
    assert!(!request.to_string().contains("hunter2"), "{request}");
}

#[test]
fn secret_within_a_value_cannot_be_imitated() {
    for (headers, body) in [
        (&[JSON][..], r#"{"a":"postgres://sam:hunter2@db"}"#.to_owned()),
        (&[JSON], format!(r#"{{"a":"{TOKEN}"}}"#)),
        (&[JSON], r#"{"name":"DB_PASSWORD","value":"hunter2"}"#.to_owned()),
        (&[], TOKEN.to_owned()),
    ] {
        let real = request_under(POLICY, ("PUT /data", headers, &body)).unwrap();
        let imitation = real["body"].as_str().unwrap();

        assert_ne!(request_under(POLICY, ("PUT /data", headers, imitation)).unwrap(), real);
    }
}

#[test]
fn secret_in_the_target_stays_visible_only_if_the_route_reads_it() {
    let line = format!("PUT /keys/{TOKEN}/{TOKEN}6?url=redis://:abc@cache");

    assert_eq!(shown("path", (&line, &[], "")), format!("/keys/{TOKEN}/ "));
    assert_eq!(shown("query", (&line, &[], "")), "url=redis://:abc@cache");
}

#[test]
fn nothing_but_secret_strings_is_hidden() {
    for body in [
        r#"{"api_key":7,"password":false,"private_key":{"bits":"256","rotate":"now"}}"#,
        r#"{"authorized_keys":["k"],"password_policy":"none","token":"t"}"#,
        r#"{"cron.d/rotate-password":"sh","key":"a","require_password":"0","secret_name":"b"}"#,
        r#"{"rotate_password":{"command":"make rotate"}}"#,
        r#"{"password":"","require_password":"false"}"#,
        r#"{"password":[{"force":"yes"}]}"#,
    ] {
        assert_eq!(shown("body", ("PUT /data", &[JSON], body)), body);
    }
}

#[test]
fn value_that_the_route_reads_stays_visible() {
    let body = r#"{"hint":{"password":"a"},"user":{"password":"s"}}"#;
    let expected = r#"{"hint":{"password":"a"},"user":{"password":" "}}"#;
    assert_eq!(shown("body", ("PUT /read", &[JSON], body)), expected);
}

#[test]
fn hidden_secret_is_covered_and_cannot_be_imitated() {
    let body = |body: &str| request_under(POLICY, ("PUT /data", &[JSON], body)).unwrap();
    let first = body(r#"{"password":"one"}"#);
    assert_eq!(first, body(r#"{ "password": "one" }"#));
    assert_ne!(first, body(r#"{"password":"two"}"#));
    assert_ne!(first, body(first["body"].as_str().unwrap()));
}

#[test]
fn secrets_in_forms_and_queries_are_hidden() {
    let form = "user%5Bpassword%5D=s&api_key[0]=t&reset_password=true&password[hint]=a";
    let expected = "user%5Bpassword%5D= &api_key[0]= &reset_password=true&password[hint]=a";
    assert_eq!(shown("body", ("POST /data", &[FORM], form)), expected);
    let line = "PUT /data?new_password=s&secret_id=t&auth_token=u&force=1";
    assert_eq!(shown("query", (line, &[], "")), "new_password= &secret_id= &auth_token= &force=1");
}

#[test]
fn field_after_a_semicolon_is_never_hidden_with_a_secret() {
    for form in ["password=s;force=1", "force=1;password=s"] {
        let refused = request_under(POLICY, ("POST /data", &[FORM], form));
        assert!(
            matches!(refused, Err(Refusal { cause: Cause::InvalidOperation, message: why }) if why.contains("semicolon"))
        );
    }
}

#[test]
fn text_that_is_only_labelled_as_a_form_is_never_hidden() {
    for sql in ["SELECT 1 WHERE password='a' OR 1", "SELECT 1 /*&password=*/+1"] {
        let refused = request_under(POLICY, ("POST /data", &[FORM], sql));
        assert!(
            matches!(refused, Err(Refusal { cause: Cause::InvalidOperation, message: why }) if why.contains("may not be a form"))
        );
    }
    for text in ["SELECT(1)WHERE(password='a')OR(1)", "SELECT 1 WHERE id=1"] {
        assert_eq!(shown("body", ("POST /data", &[FORM], text)), text);
    }
    assert_eq!(shown("body", ("POST /data", &[FORM], "f:password=s\n")), "f:password= ");
}

#[test]
fn name_that_a_backend_may_truncate_hides_nothing() {
    assert!(shown("body", ("POST /data", &[FORM], "role%00password=admin")).contains("admin"));
    let json = r#"{"role\u0000password":"admin"}"#;
    assert!(shown("body", ("PUT /data", &[JSON], json)).contains("admin"));
}

#[test]
fn secret_part_of_a_multipart_form_is_hidden_if_its_name_is_unambiguous() {
    let form = |parameters: &str| {
        let body = format!(
            "--XYZ\r\nContent-Disposition: form-data; {parameters}\r\n\r\nhunter2\r\n--XYZ--\r\n"
        );
        shown("body", ("PUT /data", &[MULTIPART], &body))
    };
    assert!(!form(r#"name="password""#).contains("hunter2"));
    assert!(!form(r#"name="private_key"; filename="id.pem""#).contains("hunter2"));
    assert!(form(r#"name="comment"; filename="password""#).contains("hunter2"));
}

#[test]
fn secret_tool_argument_is_hidden() {
    let call = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call",
        "params":{"name":"connect","arguments":{"host":"db","password":"s"}}}"#;
    assert_eq!(shown("arguments", ("POST /mcp", &[JSON], call)), r#"{"host":"db","password":" "}"#);
}

#[test]
fn value_is_hidden_even_if_the_rule_reads_the_name_beside_it() {
    let tool = "tool = \"connect\"\ncontext = { variable = \"arguments:/name\" }";
    let call = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call",
        "params":{"name":"connect","arguments":{"name":"DB_PASSWORD","value":"hunter2"}}}"#;

    let request =
        request_under(&POLICY.replace("tool = \"connect\"", tool), ("POST /mcp", &[JSON], call));

    assert!(!request.unwrap().to_string().contains("hunter2"));
}

#[test]
fn value_beside_a_secret_name_is_hidden_in_forms_and_queries() {
    for form in ["key=DB_PASSWORD&value=█&masked=1", "a=1&value=█&name=api_key"] {
        let sent = form.replace('█', "p%40ss");
        let expected = form.replace('█', " ");

        assert_eq!(shown("body", ("POST /data", &[FORM], &sent)), expected);
        assert_eq!(shown("query", (&format!("PUT /data?{sent}"), &[], "")), expected);
    }
}

#[test]
fn command_in_a_form_or_a_query_loses_only_its_password() {
    for form in ["a=1&command=curl+-u+admin%3A█+x", "cmd=mysql%20-p█%3Breboot&a=1"] {
        let sent = form.replace('█', "hunter2");
        let expected = form.replace('█', " ");

        assert_eq!(shown("body", ("POST /data", &[FORM], &sent)), expected);
        assert_eq!(shown("query", (&format!("PUT /data?{sent}"), &[], "")), expected);
    }

    let part = part("command", "mysql -phunter2 shop");
    assert!(shown("body", ("PUT /data", &[MULTIPART], &part)).ends_with("mysql -p  shop"));
}

#[test]
fn program_that_reads_the_environment_counts_only_in_the_command_of_a_form() {
    let line = "DB_PASSWORD=reboot php -r 'system(getenv(name))'";
    for (name, is_visible) in [("command", true), ("content", false)] {
        let form = format!("{name}={}", line.replace(' ', "+"));
        let part = part(name, line);

        for sent in [("POST /data", &[FORM][..], &*form), ("PUT /data", &[MULTIPART], &*part)] {
            assert_eq!(shown("body", sent).contains("reboot"), is_visible, "{sent:?}");
        }
    }
}

#[test]
fn added_secret_name_conceals_no_value_in_forms_and_queries() {
    let form = "%6Eame=COMMAND&note=%0A&key=password&value=reboot";

    assert_eq!(shown("body", ("POST /data", &[FORM], form)), form);
    assert_eq!(shown("query", (&format!("PUT /data?{form}"), &[], "")), form);
}

#[test]
fn listed_field_is_hidden_whatever_its_value_looks_like() {
    for (body, expected) in [
        (r#"{"secret_id":"${SECRET_ID}"}"#, r#"{"secret_id":" "}"#),
        (r#"{"secret_id":{"name":"days"}}"#, r#"{"secret_id":{"name":" "}}"#),
    ] {
        assert_eq!(shown("body", ("PUT /data", &[JSON], body)), expected);
    }
}

#[test]
fn json_without_a_type_keeps_its_formatting_but_not_its_secrets() {
    let body = r#"{ "z": 1, "password": "s" }"#;
    assert_eq!(shown("body", ("PUT /data", &[], body)), r#"{ "z": 1, "password": " " }"#);
}

#[test]
fn backend_can_declare_that_bodies_without_a_type_are_json() {
    let declared = POLICY.replace("secret_fields", "assume_json = true\nsecret_fields");
    let body = r#"{ "hint": { "password": "a" } }"#;
    for line in ["PUT /read", "POST /data"] {
        assert!(request_under(POLICY, (line, &[], body)).is_err(), "{line}");
        let typed = request_under(&declared, (line, &[JSON], body)).unwrap();
        assert_eq!(request_under(&declared, (line, &[], body)), Ok(typed));
    }
    assert!(request_under(&declared, ("POST /data", &[], "a=1")).is_err());
}

#[test]
fn invalid_json_is_refused_and_not_shown() {
    assert!(request_under(POLICY, ("PUT /data", &[JSON], r#"{"password":"s",}"#)).is_err());
}

#[test]
fn metadata_of_a_tool_call_is_masked_but_a_switch_in_a_header_is_not() {
    let call = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call",
        "params":{"name":"connect","_meta":{"api_key":"hunter2","com.example/apiKey":"hunter2"}}}"#;
    let switch = "x-amz-bypass-governance-retention";
    let request = request_under(POLICY, ("POST /mcp", &[JSON, (switch, "true")], call)).unwrap();
    assert!(!request.to_string().contains("hunter2"));
    assert_eq!(request["headers"][switch], "true");
}

#[test]
fn redaction_drops_nothing_without_a_warning() {
    let policy =
        policy(&(gating("PUT /{workspace_id}", "secret_write") + "redact = ['body:/value']\n"));
    assert_eq!(brief(&policy, ("PUT /w1", &[FORM], "name=a&sql=x;value=y")), "400");
    for (headers, body) in [(&[JSON][..], "[1]"), (&[], "text")] {
        let context = gated(&policy, ("PUT /w1", headers, body)).context;
        assert_eq!(Unshown::of(&context), Some(Unshown::HiddenBody));
    }
}
