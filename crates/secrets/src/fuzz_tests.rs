use approval_fuzz::run;
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::json;

use super::*;
use crate::tests::{TOKEN, no_parser};

/// Parts of secrets, and characters that end one or could run.
const PIECES: &[&str] = &[
    "postgres://",
    "sam:",
    "hunter2",
    "@db",
    "PASSWORD=",
    "password: ",
    "?api_key=",
    "Authorization: ",
    "Bearer ",
    "-----BEGIN PRIVATE KEY-----",
    "-----END",
    "Proc-Type:",
    "MC4CAQAwBQYDK2VwBCIE",
    "eyJhbGciOiJub25lIn0.",
    "hvs.",
    "ALTER ROLE a PASSWORD '",
    "CREATE USER a IDENTIFIED BY ",
    "name: DB_PASSWORD\n",
    "value: ",
    "Basic c2FtOmh1bnRlcjI=",
    "Digest response=",
    "LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1DNENBUUF3QlFZREsyVndCQ0lF",
    "\x1b[1;32m",
    "curl -u ",
    TOKEN,
    "%40",
    "%3B",
    "%C3",
    "\\n",
    "$(",
    "../",
    "--",
    "#",
    "/*",
];

fn text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        3 => select(PIECES).prop_map(str::to_owned),
        2 => "[ \n;|&`$'\"<>()\\\\/:=@%+,aé💥]",
    ];
    vec(piece, 0..12).prop_map(|pieces| pieces.concat())
}

#[test]
fn hidden_text_has_no_operator() {
    run("hidden text", &["hidden", "unchanged"], text(), |text| {
        let ranges = hideable(&text, Encoding::Percent);

        prop_assert!(ranges.windows(2).all(|pair| pair[0].end < pair[1].start));
        for range in &ranges {
            let hidden = &text[range.clone()];
            prop_assert!(!hidden.is_empty() && !hidden.contains("../"), "{hidden}");
            prop_assert!(!hidden.contains(|c| ";|&`$'\"<>()".contains(c)), "{hidden}");
            prop_assert!(!["--", "#", "/*"].iter().any(|mark| hidden.contains(mark)), "{hidden}");
        }
        Ok(if ranges.is_empty() { "unchanged" } else { "hidden" })
    });
}

#[test]
fn token_is_found_whatever_surrounds_it() {
    run("surrounded tokens", &["found"], (text(), text()), |(before, after)| {
        let text = format!("{before} {TOKEN} {after}");
        let token = before.len() + 1..before.len() + 1 + TOKEN.len();
        let context = json!({ "a": [&before, { &after: &text }] }).to_string();

        let ranges = hideable(&text, Encoding::Plain);
        prop_assert!(ranges.iter().any(|one| one.start <= token.start && token.end <= one.end));
        prop_assert!(!in_context(&context, |_| false, &[]).is_empty());
        let word = format!(" {TOKEN} ");
        prop_assert!(!mask(&text).contains(&word));
        Ok("found")
    });
}

#[test]
fn text_that_is_refused_is_also_masked() {
    run("contexts", &["refused", "accepted"], text(), |text| {
        let is_refused = !in_context(&json!({ "a": text }).to_string(), |_| false, &[]).is_empty();

        prop_assert!(!is_refused || mask(&text) != text);
        Ok(if is_refused { "refused" } else { "accepted" })
    });
}

/// The words of a statement that are outside its strings and comments, with their places.
fn words_outside_strings(statement: &str) -> Vec<std::ops::Range<usize>> {
    let enclosures = [("'", "'"), ("\"", "\""), ("/*", "*/"), ("--", "\n"), ("#", "\n")];
    let mut words = Vec::new();
    let mut at = 0;
    while at < statement.len() {
        let rest = &statement[at..];
        if let Some((open, close)) = enclosures.iter().find(|(open, _)| rest.starts_with(open)) {
            let Some(length) = rest[open.len()..].find(close) else { break };
            at += open.len() + length + close.len();
        } else {
            let word = rest.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap();
            if ["OR", "WHERE", "DROP", "SUPERUSER", "users"].contains(&word) {
                words.push(at..at + word.len());
            }
            at += word.len().max(1);
        }
    }
    words
}

/// A sender can make a closing quote look like the opening quote of a password.
#[test]
fn hiding_keeps_every_word_that_a_statement_runs() {
    let noise = prop_oneof![
        4 => select(&["/* ' */", "-- '\n", "# it's\n", "\"'\"", "/*\"*/", "'a' "][..])
            .prop_map(str::to_owned),
        1 => Just(format!("'{}' ", "a".repeat(300))),
    ];
    let start = select(&["ALTER ROLE a ", "SET note = '", "CREATE USER a ", "SELECT '"][..]);
    let start = (vec(noise, 0..3), start).prop_map(|(noise, start)| noise.concat() + start);
    let dressing = select(
        &["PASSWORD '", "set password '", "IDENTIFIED BY '", "password: '", "PASSWORD='"][..],
    );
    let piece = select(
        &[
            "'",
            "'",
            "hunter2'",
            "OR'1'",
            "WHERE(",
            "SUPERUSER--\n",
            ";DROP TABLE users",
            ",users,",
            " ",
        ][..],
    );
    let statement = (start, dressing, vec(piece, 1..5))
        .prop_map(|(start, dressing, rest)| format!("{start}{dressing}{}", rest.concat()));

    run("statements", &["hidden", "unchanged"], statement, |statement| {
        let hidden = hideable(&statement, Encoding::Plain);

        for word in words_outside_strings(&statement) {
            prop_assert!(hidden.iter().all(|one| one.end <= word.start || word.end <= one.start));
        }
        Ok(if hidden.is_empty() { "unchanged" } else { "hidden" })
    });
}

/// A sender can add a field that the receiver ignores, only to give a value a secret's label.
#[test]
fn added_label_conceals_no_value() {
    let label = (select(&["key", "Field", "name", "path"][..]), Just("password"));
    let note = (Just("note"), select(&["a", "'}{'", "'- a'", "a%0A"][..]));
    let fields = (any::<bool>(), vec(label, 1..3), vec(note, 0..3))
        .prop_map(|(has_name, labels, notes)| {
            let name = has_name.then_some(("name", "COMMAND"));
            [labels, notes, name.into_iter().chain([("value", "reboot")]).collect()].concat()
        })
        .prop_shuffle();
    // What comes before the fields, after a name, between two fields, and after all of them.
    let syntax = select(
        &[
            ["", ": ", "\n", ""],
            ["name: a\nenv:\n- name: b\n  value: c\n- ", ": ", "\n  ", "\n- name: d"],
            ["+  - ", ": ", "\n+    ", ""],
            ["[{name: a}, {", ": ", ", ", "}]"],
            ["{\"", "\": \"", "\",\n \"", "\"}"],
            ["", "=", "&", ""],
        ][..],
    );

    run("pairs", &["hidden", "visible"], (fields, syntax), |(fields, [start, is, gap, end])| {
        let fields: Vec<String> = fields.iter().map(|(name, v)| format!("{name}{is}{v}")).collect();
        let text = format!("{start}{}{end}", fields.join(gap));

        let mut hidden = hideable(&text, Encoding::Plain);
        if gap == "&" {
            hidden.extend(text.split('&').flat_map(in_form(&text, &no_parser)));
        }

        prop_assert!(hidden.is_empty() || !text.contains("COMMAND"), "{text}");
        Ok(if hidden.is_empty() { "visible" } else { "hidden" })
    });
}

/// A word that the rules for commands look for, or several of them run together.
fn word() -> impl Strategy<Value = String> {
    let pieces = [
        "curl",
        "mysql",
        "/bin/psql",
        "docker",
        "login",
        "sudo",
        "&&",
        "--",
        "-u",
        "-p",
        "-H",
        "--user=",
        "--header=",
        "--token",
        "--password",
        "--env=",
        "DB_PASSWORD",
        "=",
        " = ",
        ",",
        "X-Api-Key: ",
        "https://a/?",
        "token=",
        "sam:",
        "Tr0ub4dor3xK9mQ2vL",
        "\"",
        "'",
        "é",
    ];
    prop_oneof![4 => vec(select(pieces.to_vec()), 1..4).prop_map(|all| all.concat()), 1 => text()]
}

/// The hook and the proxy cut a word at these ranges.
#[test]
fn secret_of_a_command_is_part_of_its_word() {
    run("words", &["found", "none"], vec(word(), 0..6), |words| {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();

        let mut found = commands::in_options(&words);
        found.extend(commands::in_client(&words).into_iter().chain(commands::in_mysql(&words)));
        prop_assert!(found.iter().all(|(at, _)| *at > 0), "the program is hidden");
        for (at, word) in words.iter().enumerate() {
            let within = [commands::in_text, commands::in_urls_and_headers, commands::in_word];
            let secrets = within.into_iter().flat_map(|find| find(word));
            found.extend(secrets.chain(commands::in_setting(word, true)).map(|one| (at, one)));
        }

        prop_assert!(found.iter().all(|(at, one)| words[*at].get(one.range.clone()).is_some()));
        Ok(if found.is_empty() { "none" } else { "found" })
    });
}

#[test]
fn password_of_a_client_is_found_whatever_follows_it() {
    run("commands", &["found"], vec(word(), 0..6), |rest| {
        let start = ["curl", "-u", "sam:Tr0ub4dor3"].map(str::to_owned);
        let words = [&start[..], &rest].concat();
        let list = json!({ "command": words }).to_string();
        let script = json!({ "command": words.join(" ") }).to_string();

        for context in [&list, &script] {
            prop_assert!(!in_context(context, |_| false, &[]).is_empty(), "{context}");
        }
        let hidden = &in_json(&list, &FieldRules::default(), &no_parser)[2].hidden;
        let password = "sam:".len()..start[2].len();
        prop_assert!(matches!(hidden, Hidden::Parts(parts) if *parts == [password]), "{list}");
        Ok("found")
    });
}
