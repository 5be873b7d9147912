use std::convert::Infallible;

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use serde_json::{Value, json};

use super::*;

/// In two parts, so that scanners of repositories don't report it.
pub(crate) const TOKEN: &str = concat!("ghp", "_0123456789abcdefghijABCDEFGHIJ012345");

const KEY_LINE: &str = "MC4CAQAwBQYDK2VwBCIEIA0123456789abcdefghijABCDEFGHIJ0123456789+/";

fn pem(label: &str, body: &str) -> String {
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
}

fn hidden(text: &str, encoding: Encoding) -> String {
    let Ok(shown) = replace(text, hideable(text, encoding), |_| Ok::<_, Infallible>("█".into()));
    shown
}

/// The table in `approval-policy` tests the real parser, which depends on this crate.
pub(crate) fn no_parser(_: &str) -> Vec<LineSecret> {
    Vec::new()
}

fn refused(context: &Value) -> Vec<String> {
    in_context(&context.to_string(), |_| false, &[]).into_iter().map(|field| field.path).collect()
}

#[test]
fn secret_is_masked_hidden_and_refused() {
    let key = format!("{KEY_LINE}\n{KEY_LINE}\nQWJj1g==");
    let encrypted = pem("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES,00\n\n█");
    for (text, secret) in [
        ("postgres://sam:█@db/shop", "hunter2"),
        ("postgres://sam:█@db/shop", "p%2Fw@ssörd"),
        ("use redis://:█@cache, please", "abc"),
        ("█", TOKEN),
        ("█", "ghp_0123456789abcdef"),
        ("Rotate █.", TOKEN),
        ("/hooks/█/run", TOKEN),
        ("https://█@github.com", TOKEN),
        ("█", concat!("glpat", "-aB3-dE6_gH9-jK2_mN5o")),
        ("vault login █", concat!("hvs", ".CAESIabcdefghij0123456789")),
        ("curl -H 'Authorization: Bearer █' x", "abc"),
        ("Bearer █", "a1b2c3d4"),
        ("sent as bearer █ today", "0123456789abcdef"),
        (&pem("PRIVATE KEY", "█"), &key),
        (&pem("OPENSSH PRIVATE KEY", "█").replace('\n', "\\n"), &key.replace('\n', "\\n")),
        (&encrypted, &key),
        ("DB_PASS=█ ./migrate", "hunter"),
        ("export MYSQL_PWD='█'", "Abc!1?"),
        ("mysql --password=█ shop", "hunter"),
        ("host=db password=█ sslmode=require", "hunter2"),
        ("Server=db;Password=█;Encrypt=true", "hunter"),
        ("https://a/b?client_secret=█&force=1", "abc=="),
        (r#"{"user":"sam","password":"█"}"#, "hunter2"),
        ("user: sam\npassword: █\n", "hunter2"),
    ] {
        let original = text.replace('█', secret);

        assert_eq!(mask(&original), text.replace('█', "***"));
        assert_eq!(hidden(&original, Encoding::Plain), text);
        assert_eq!(refused(&json!({ "a": original })), ["a"], "{original}");
    }
}

#[test]
fn only_the_key_is_hidden_in_base64_wherever_it_starts_and_even_if_it_is_wrapped() {
    for before in ["", "\n", "#\n"] {
        let encoded = STANDARD.encode(format!("{before}{}reboot\n", pem("PRIVATE KEY", KEY_LINE)));
        let wrapped = format!("{}\n{}", &encoded[..76], &encoded[76..]);

        for text in [encoded, wrapped] {
            let lengths: Vec<usize> =
                hideable(&text, Encoding::Plain).iter().map(|key| key.len()).collect();

            assert!(matches!(lengths[..], [86..=88]), "{lengths:?}");
            assert_eq!(refused(&json!({ "tls.key": text })), ["tls.key"]);
        }
    }
}

#[test]
fn ordinary_text_is_left_alone() {
    for text in include_str!("ordinary.txt").lines() {
        assert_eq!(mask(text), text);
        assert_eq!(hidden(text, Encoding::Percent), text);
        assert_eq!(refused(&json!({ "a": text })), [""; 0], "{text}");
    }
    for label in ["CERTIFICATE", "PUBLIC KEY"] {
        assert_eq!(refused(&json!({ "a": pem(label, KEY_LINE) })), [""; 0]);
    }
}

#[test]
fn field_with_an_unmistakable_name_is_refused() {
    for name in ["password", "client_secret", "DB_PASS", "MYSQL_PWD", "apiKey", "secret_key"] {
        for value in ["hunter2", "correct horse", "$ecret123"] {
            assert_eq!(refused(&json!({ name: value })), [name], "{value}");
        }
    }
}

#[test]
fn field_with_an_ambiguous_name_or_a_stand_in_is_not_refused() {
    for name in ["token", "key", "secret", "page_token", "password_digest", "resetPassword"] {
        assert_eq!(refused(&json!({ name: "hunter2" })), [""; 0], "{name}");
    }

    for value in [
        "",
        "true",
        "${DB_PASSWORD}",
        "$DB_PASSWORD",
        "{{ vault_password }}",
        "<password>",
        "********",
        "[REDACTED]",
        "(sensitive value)",
        "sk-…3f9a",
        "hidden 0123456789abcdef0123456789abcdef",
        "masked-secret-0123456789abcdef0123456789abcdef",
        &"0f".repeat(32),
        "sha256:0f0f",
        "$2b$12$abcdefghijklmnopqrstuvwxyz0123456789",
        "/run/secrets/db",
        "op://prod/db/password",
        "arn:aws:secretsmanager:eu-west-1:1:secret:db",
    ] {
        assert_eq!(refused(&json!({ "password": value })), [""; 0], "{value}");
    }

    let selector = json!({ "existingSecretKey": "db-password", "password": { "length": "20" } });
    assert_eq!(refused(&selector), [""; 0]);
}

#[test]
fn refusal_has_the_path_but_never_the_secret() {
    let context = json!({
        "argv": ["acme", "--password", "hunter2"],
        "databases": [1, { "a\"b": "c\\", "url": "postgres://a:b@c" }],
        "grants": { TOKEN: true },
    });

    assert_eq!(refused(&context), ["argv[2]", "databases[1].url", "grants.***"]);
    assert_eq!(in_context(&context.to_string(), |_| false, &["databases.url".to_owned()]).len(), 2);
    assert_eq!(refused(&json!({ "a": vec![TOKEN; 100] })).len(), 5);
}

#[test]
fn refusal_lists_the_first_fields_in_the_order_of_the_text() {
    let context = json!({ "a": TOKEN, "b": [TOKEN, 1, null, vec![TOKEN; 9], TOKEN], "c": TOKEN });

    assert_eq!(refused(&context), ["a", "b[0]", "b[3][0]", "b[3][1]", "b[3][2]"]);
}

#[test]
fn hosts_and_text_that_could_run_stay_visible() {
    for (text, expected) in [
        ("postgres://a:b;reboot;@db", "postgres://a:█;reboot;@db"),
        ("postgres://a:b`reboot`@db", "postgres://a:█`reboot`@db"),
        ("postgres://a:b@prod,c@staging", "postgres://a:█@prod,c@staging"),
        ("https://a&password=b@prod/", "https://a&password=█@prod/"),
        ("https://a?password=b%26force%3D1", "https://a?password=█%26force%3D1"),
        ("Authorization: Bearer a|reboot", "Authorization: Bearer █|reboot"),
        ("PASSWORD='a; reboot'", "PASSWORD='█; reboot'"),
        ("PASSWORD=a/../../b", "PASSWORD=█../../b"),
        ("--set PASSWORD=a,replicas=0", "--set PASSWORD=█,replicas=0"),
    ] {
        assert_eq!(hidden(text, Encoding::Percent), expected);
    }

    for text in [
        "postgres://a:$(reboot)@db",
        "https://prod.example/a:b@staging.example",
        "PASSWORD=reboot; $PASSWORD",
        "PASSWORD=reboot; sh -c \"${PASSWORD}\"",
        "PASSWORD=reboot; $(printenv PASSWORD)",
        "PASSWORD= reboot",
        &pem("PRIVATE KEY", "poweroff"),
        &pem("PRIVATE KEY", "////////Applications/Wipe"),
    ] {
        assert_eq!(hidden(text, Encoding::Percent), text);
    }
}

#[test]
fn percent_encoded_command_or_host_stays_visible() {
    for (text, expected) in [
        ("cmd=DB_PASSWORD=a%3Breboot", "cmd=DB_PASSWORD=█%3Breboot"),
        ("cmd=DB_PASSWORD=a+reboot", "cmd=DB_PASSWORD=█+reboot"),
        ("url=https://a:b%40prod%2F@staging", "url=https://a:█%40prod%2F@staging"),
        ("url=postgres://a:p%40ss@db", "url=postgres://a:█@db"),
    ] {
        assert_eq!(hidden(text, Encoding::Percent), expected);
    }
}

/// libpq 15 decodes the host, and then splits it at commas. So it connects to `prod` first.
#[test]
fn host_before_an_encoded_comma_stays_visible() {
    for (text, encoding) in [
        ("postgres://a:█@prod%2Cc@staging", Encoding::Plain),
        ("postgres://a:█@prod%2cc@staging", Encoding::Percent),
        ("url=postgres://a:█@prod%252Cc@staging", Encoding::Percent),
    ] {
        assert_eq!(hidden(&text.replace('█', "hunter2"), encoding), text);
    }
}

#[test]
fn program_after_a_variable_is_not_taken_for_a_bearer_token() {
    for text in
        ["Authorization=Bearer reboot", "A=Authorization:Bearer halt", "A=Bearer ./wipe-prod-v2.sh"]
    {
        assert_eq!(hidden(text, Encoding::Plain), text);
    }
    let setting = "Authorization=Bearer 4f9a1c7e2b8d60357e";
    assert_eq!(hidden(setting, Encoding::Plain), "Authorization=Bearer █");
}

#[test]
fn comment_in_sql_stays_visible() {
    for (text, expected) in [
        ("WHERE id=7 AND PASSWORD=1/**/OR/**/true", "WHERE id=7 AND PASSWORD=█/**/OR/**/true"),
        ("WHERE PASSWORD=password-- AND id=7", "WHERE PASSWORD=█-- AND id=7"),
        ("UPDATE users SET password=0x4141# WHERE id=7", "UPDATE users SET password=█# WHERE id=7"),
        (&format!("DELETE FROM users {TOKEN}-- WHERE id=7"), "DELETE FROM users █-- WHERE id=7"),
    ] {
        assert_eq!(hidden(text, Encoding::Plain), expected);
        assert_eq!(hidden(text, Encoding::Percent), expected);
    }
}

#[test]
fn percent_encoded_comment_stays_visible() {
    for (text, expected) in [
        ("q=SET%20PASSWORD=0x41%23%20WHERE", "q=SET%20PASSWORD=█%23%20WHERE"),
        ("q=PASSWORD=password-%2D%20AND", "q=PASSWORD=█-%2D%20AND"),
        ("q=PASSWORD=1/%2A%2A/OR", "q=PASSWORD=█/%2A%2A/OR"),
    ] {
        assert_eq!(hidden(text, Encoding::Percent), expected);
    }
}

#[test]
fn quote_in_a_comment_conceals_no_keyword() {
    for before in ["/* ' */", "-- it's\n", "# '\n", "\"'\",", r"'\'',", "$$'$$,"] {
        let statement = format!("SELECT {before} note = 'PASSWORD='OR'1'");
        assert_eq!(hidden(&statement, Encoding::Plain), statement);
    }
    let script = "acme --user='sam' # now\nPASSWORD='█'";
    assert_eq!(hidden(&script.replace('█', "in-2026"), Encoding::Plain), script);
}

#[test]
fn value_with_an_ordinary_label_is_hidden_only_if_it_is_generated() {
    for text in [
        "name: COMMAND\n# note\n\nkey: password\nvalue: █",
        "- name: COMMAND\n  value: █\n  key: password",
        "- value: █\n  key: password\n  more:\n  - a: '{'\n  name: COMMAND",
        "{name: COMMAND, note: '}{', key: password, value: █}",
        "curl -d 'name=COMMAND&a=b c&key=password&value=█'",
        "name: COMMAND\nvalue: █\nname: password\nvalue:",
    ] {
        let generated = text.replace('█', "Invented4Tests7Only");
        let program = text.replace('█', "reboot");

        assert_eq!(hidden(&generated, Encoding::Plain), text);
        assert_eq!(hidden(&program, Encoding::Plain), program);
    }
}

#[test]
fn label_of_another_object_keeps_no_password_visible() {
    for text in [
        "name: shop\nenv:\n-   name: HOST\n    value: db\n-   name: DB_PASSWORD\n    value: █",
        "f() {\nname: shop\nenv:\n  - name: DB_PASSWORD\n    value: █\n}",
        " - name: HOST\n   value: db\n+- name: DB_PASSWORD\n+  value: █",
        r#"{"name":"shop","env":[{"name":"DB_PASSWORD","value":"█"}]}"#,
        "aws --stack-name=shop --tags Key=env,Value=prod ParameterKey=DBPassword,ParameterValue=█",
        "StackName=shop&member.1.Key=DBPassword&member.1.Value=█",
        "name=HOST&value=db&name=DB_PASSWORD&value=█",
    ] {
        assert_eq!(hidden(&text.replace('█', "letmein"), Encoding::Plain), text);
    }
}

#[test]
fn secret_is_hidden_on_both_sides_of_a_line_comment() {
    assert_eq!(hidden("DB_PASS=Abc#1?--x ./migrate", Encoding::Plain), "DB_PASS=█#█--█ ./migrate");
    assert_eq!(hidden(&format!("{TOKEN}--{TOKEN}"), Encoding::Plain), "█--█");
}

#[test]
fn percent_encoded_secret_is_found() {
    let text = "é%C3&url=postgres%3A%2F%2Fsam%3Ahunter2%40db&h=Authorization:+Bearer+abc";
    let expected = "é%C3&url=postgres%3A%2F%2Fsam%3A█%40db&h=Authorization:+Bearer+█";

    assert_eq!(hidden(text, Encoding::Percent), expected);
    assert_eq!(mask(text), expected.replace('█', "***"));
}

#[test]
fn jwt_is_hidden_anywhere_but_not_refused() {
    let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
    for jwt in [
        format!("{header}.e30.c2ln"),
        format!("{header}=.e30=.c2lnbg=="),
        format!("{header}%2Ee30%2ec2ln"),
        format!("{header}..aXY.Y2lwaGVy.dGFn"),
        URL_SAFE_NO_PAD.encode(r#" { "typ": "JWT", "alg": "none" }"#) + ".e30.",
    ] {
        for text in ["█", "Bearer █", "a=Bearer%20█%2Cb", "é█,é", "█,production,█"] {
            assert_eq!(hidden(&text.replace('█', &jwt), Encoding::Percent), text);
        }
        assert_eq!(refused(&json!({ "receipt": jwt })), [""; 0]);
    }
}

#[test]
fn argument_after_an_unmistakable_option_is_refused() {
    for argv in [
        json!(["gpg", "--passphrase", "hunter2x"]),
        json!(["cast", "--private-key", "Ab3dE9xy"]),
        json!(["tool", "--password", "/Ab3dE9xyQ7rT5uV1wX2zK8"]),
        json!(["tool", "-U", "pguser", "--password", "hunter2x"]),
    ] {
        assert_eq!(refused(&json!({ "argv": argv })).len(), 1, "{argv}");
    }
    assert_eq!(refused(&json!({ "existing_password": "hunter2" })), ["existing_password"]);
}

/// Reading the name again for each item would take hours.
#[test]
fn long_name_of_a_long_list_gives_its_secrets_away_in_linear_time() {
    let name = "a".repeat(500_000) + "_password";
    let mut items = vec![json!([{ "id": 1, "value": "true" }, "a-b"]); 20_000];
    items.push(json!({ "id": 1, "value": "hunter2" }));
    let context = json!({ name: items });

    let strings = in_json(&context.to_string(), &FieldRules::default(), &no_parser);

    assert!(matches!(strings[1].hidden, Hidden::Whole));
    assert!(matches!(&strings[40_000].hidden, Hidden::Parts(parts) if parts.len() == 1));
    assert_eq!(refused(&context).len(), 1);
}

#[test]
fn password_in_braces_is_no_placeholder() {
    assert!(FieldRules::default().hides("password", "{{Xk9.fj2-Qm}}"));
}

#[test]
fn host_or_program_after_a_secret_name_stays_visible() {
    let program = "sudo -p password: mkfs.ext4 /dev/sda";
    assert_eq!(hidden(program, Encoding::Plain), program);
    assert_eq!(hidden("a:password=abc123@evil/", Encoding::Plain), "a:password=█@evil/");

    let strings =
        in_json(r#"{"command":["ssh","TOKEN=a@prod"]}"#, &FieldRules::default(), &no_parser);
    assert!(matches!(&strings[1].hidden, Hidden::Parts(parts) if parts[0].end == "TOKEN=a".len()));
}
