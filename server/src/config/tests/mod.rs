use approval_ext_authz::Proxy;
use aws_lc_rs::hmac;

use super::*;

mod documented;
mod fuzz_tests;

const MINIMAL_CONFIG: &str = "[database]\nurl = \"postgres://u:secret@h/d\"\n\
     [policy]\nfile = \"p.toml\"\n[auth.tokens]\nfile = \"t.toml\"\n";

fn read(text: &str, overrides: &[(&str, &str)]) -> Result<Config, String> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.toml");
    std::fs::write(&file, text).unwrap();
    // The examples refer to this file.
    std::fs::write(dir.path().join("database_url"), "postgres://h/d\n").unwrap();
    let overrides = overrides.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    Config::read(&file, overrides.collect())
}

#[test]
fn minimal_config_uses_defaults() {
    let config = read(MINIMAL_CONFIG, &[]).unwrap();
    assert_eq!(config.server.listen.to_string(), "127.0.0.1:50051");
    assert_eq!(config.database.pool_size, 8);
    let tokens = config.auth.tokens.expect("as in the file");
    assert!(tokens.file.is_absolute(), "relative to the file");
}

#[test]
fn unknown_keys_are_rejected_and_missing_keys_are_named() {
    assert!(read(&format!("{MINIMAL_CONFIG}[server]\nlissten = \"x\"\n"), &[]).is_err());
    let missing = read("[auth.tokens]\nfile = \"t\"\n", &[]).unwrap_err();
    assert!(missing.contains("database"), "{missing}");
    for nobody in ["", "[auth]\n", "[auth.jwt]\n"] {
        let error =
            read(&format!("[database]\nurl = \"x\"\n[policy]\nfile = \"p.toml\"\n{nobody}"), &[]);
        assert!(error.expect_err("nobody can call").contains("no authenticator"));
    }
}

#[test]
fn policy_file_is_required() {
    let text = MINIMAL_CONFIG.replace("[policy]\nfile = \"p.toml\"\n", "");
    let error = read(&text, &[]).unwrap_err();
    assert!(error.ends_with("set policy.file"), "{error}");
    assert!(read(&text, &[("POLICY__FILE", "p.toml")]).is_ok());
}

#[test]
fn jwks_file_is_relative_to_the_config() {
    let issuer = "[database]\nurl = \"x\"\n[policy]\nfile = \"p.toml\"\n\
         [auth.jwt.corp]\nissuer = \"https://a\"\naudience = \"b\"\n";
    let keys = |jwks: &str, overrides: &[_]| {
        let mut config = read(&format!("{issuer}jwks = \"{jwks}\"\n"), overrides)?;
        Ok::<_, String>(config.auth.jwt.remove("corp").unwrap().jwks)
    };

    assert!(matches!(keys("keys.json", &[]), Ok(JwksSource::File(file)) if file.is_absolute()));
    let elsewhere = [("AUTH__JWT__CORP__JWKS", "https://a/keys")];
    assert!(matches!(keys("keys.json", &elsewhere), Ok(JwksSource::Url(_))));

    let plaintext = keys("http://a.example/keys", &[]).unwrap_err();
    assert!(plaintext.contains("https"), "{plaintext}");

    let unknown = read(&format!("{issuer}jwks = \"k\"\nleeway = \"1h\"\n"), &[]);
    assert!(unknown.is_err());
    let taken = format!("{issuer}jwks = \"k\"\n").replace("corp", "tokens");
    assert!(read(&taken, &[]).is_err());
}

#[test]
fn a_policy_that_hides_values_needs_a_key() {
    let text = "[actions.secret_write]\n[[backends.vault.routes]]\nrequest = \"POST /w/{workspace_id}\"\naction = \"secret_write\"\n";
    let missing = |keys: &str, proxy: &str| {
        let policy = approval_policy::file::parse(&format!("{text}{keys}")).unwrap();
        let config =
            read(&format!("{MINIMAL_CONFIG}[proxy]\non_behalf_of = \"nobody\"\n{proxy}"), &[]);
        let config = config.unwrap();
        config.proxy.missing_settings(policy.backends())
    };
    let hide = "redact = [\"body:/value\"]\n";
    assert!(missing(hide, "")[0].contains("set proxy.redaction_key_file"));
    assert_eq!(missing(hide, "redaction_key_file = \"key\"\n"), [] as [&str; 0]);
    assert_eq!(missing("", ""), [] as [&str; 0]);

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("key");
    let proxy = ProxyConfig { redaction_key_file: Some(file.clone()), ..ProxyConfig::default() };
    for (key, is_long) in [("short", false), (&*"x".repeat(32), true)] {
        std::fs::write(&file, format!("{key}\n")).unwrap();
        assert_eq!(Proxy::read(&proxy).is_ok(), is_long, "{key}");
    }
}

/// Another key would change the hashes of hidden values, so retries would miss their approvals.
#[test]
fn redaction_key_keeps_its_byte_order_mark_but_not_its_line_end() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("key");
    let proxy = ProxyConfig { redaction_key_file: Some(file.clone()), ..ProxyConfig::default() };
    let signature = |text: &str| {
        std::fs::write(&file, text).unwrap();
        let key = Proxy::read(&proxy).unwrap().requests.redaction_key.unwrap();
        hmac::sign(&key, b"a hidden value").as_ref().to_vec()
    };
    let key = "x".repeat(32);

    assert_ne!(signature(&format!("\u{feff}{key}")), signature(&key));
    assert_eq!(signature(&format!("{key}\r\n")), signature(&key));
}

#[test]
fn environment_value_takes_the_type_of_its_key() {
    let issuer = "[auth.jwt.corp]\nissuer = \"https://a\"\njwks = \"k\"\n";
    let audience = |value: &str| {
        let config =
            read(&format!("{MINIMAL_CONFIG}{issuer}"), &[("AUTH__JWT__CORP__AUDIENCE", value)])?;
        Ok::<_, String>(config.auth.jwt["corp"].audience.clone())
    };
    assert_eq!(audience("https://us"), Ok("https://us".to_owned()));
    assert_eq!(audience("'123'"), Ok("123".to_owned()));
    for text in ["284739201847362", "007", "1_000", "true"] {
        assert_eq!(audience(text), Ok(text.to_owned()));
    }

    let error = read(MINIMAL_CONFIG, &[("DATABASE__POOL_SIZE", "true")]).unwrap_err();
    assert!(error.ends_with("database.pool_size: expected a count"), "{error}");
}

#[test]
fn the_environment_overrides_the_file() {
    let overrides = [("SERVER__DRAIN_GRACE", "3s"), ("DATABASE__POOL_SIZE", "2")];
    let config = read(MINIMAL_CONFIG, &overrides).unwrap();
    assert_eq!(config.server.drain_grace, SignedDuration::from_secs(3));
    assert_eq!(config.database.pool_size, 2);
    let unknown = read(MINIMAL_CONFIG, &[("SERVER__LISSTEN", "x")]);
    assert!(unknown.is_err());
}

#[test]
fn short_retention_and_zero_limits_are_rejected() {
    let days = |days: i64| SignedDuration::from_hours(24 * days);
    let kept = |text: &str| read(&format!("{MINIMAL_CONFIG}[retention]\n{text}"), &[]);
    assert_eq!(kept("").unwrap().retention.events(), None);
    assert_eq!(kept("events = \"2d\"\n").unwrap().retention.events(), Some(days(2)));
    for wrong in ["events = \"23h\"\n", "events = \"0s\"\n", "events = \"1y\"\n"] {
        assert!(kept(wrong).is_err(), "{wrong}");
    }
    assert!(read(&format!("{MINIMAL_CONFIG}[limits]\ncalls = 0\n"), &[]).is_err());
}

#[test]
fn client_variables_are_ignored_and_malformed_ones_rejected() {
    let variable = |name: &str| override_of(OsStr::new(name), OsStr::new("x"));
    for name in CLIENT_ENV_VARS {
        assert_eq!(variable(&format!("APPROVAL_AUTHORITY_{name}")), Ok(None));
    }
    assert_eq!(variable("PATH"), Ok(None));
    assert!(variable("APPROVAL_AUTHORITY_DATABASE__URL").is_ok_and(|found| found.is_some()));
    assert_eq!(variable("APPROVAL_AUTHORITY_SERVER_ALLOW_PLAINTEXT"), Ok(None));
    let no_text: &OsStr = std::os::unix::ffi::OsStrExt::from_bytes(b"false\xff");
    let name = OsStr::new("APPROVAL_AUTHORITY_SERVER__ALLOW_PLAINTEXT");
    assert!(override_of(name, no_text).is_err());
}

#[test]
fn file_errors_do_not_include_values() {
    for text in [
        "[database]\nurl = \"postgres://u:secret@h/d\n",
        "database = \"postgres://u:secret@h/d\"\n[auth.tokens]\nfile = \"t\"\n",
        "[database]\nurl = [\"postgres://u:secret@h/d\"]\n[auth.tokens]\nfile = \"t\"\n",
        "[database]\nurl = \"x\"\npool_size = \"secret\"\n[auth.tokens]\nfile = \"t\"\n",
    ] {
        let error = read(text, &[]).unwrap_err();
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn plaintext_stays_on_this_machine_unless_allowed() {
    let open = format!("{MINIMAL_CONFIG}[server]\nlisten = \"0.0.0.0:50051\"\n");
    assert!(read(&open, &[]).is_err());
    assert!(read(&format!("{open}allow_plaintext = true\n"), &[]).is_ok());
}

#[test]
fn no_password_is_printed() {
    let config = read(MINIMAL_CONFIG, &[]).unwrap();
    assert!(!format!("{config:?}").contains("secret"));
}

/// A password under the wrong key, or in a malformed URL, must not leak into the log.
#[test]
fn override_and_syntax_errors_do_not_include_values() {
    for key in [
        "SERVER__LISTEN",
        "SERVER__ALLOW_PLAINTEXT",
        "SERVER__DRAIN_GRACE",
        "SERVER__TLS",
        "SERVER__TLS__CLIENT_CA",
        "DATABASE__POOL_SIZE",
        "DATABASE__MIGRATE_ON_START",
        "DATABASE__PASSWORD",
        "AUTH__TOKENS",
        "AUTH__MTLS__SUBJECT",
        "AUTH__JWT__CORP",
        "AUTH__JWT__CORP__JWKS",
        "POLICY",
        "LIMITS__CALLS",
        "RETENTION__EVENTS",
    ] {
        for value in ["s3cret", "postgres://u:s3cret@h/d", "https://u:s3cret@h/d", "-7s3cret"] {
            let error = read(MINIMAL_CONFIG, &[(key, value)]).expect_err(key);
            assert!(!error.contains("s3cret"), "{error}");
        }
    }

    for line in ["url = s3cret", "url = 's3cret", "[s3cret", "pool_size = 's3cret'"] {
        let error = read(&format!("[database]\n{line}\n"), &[]).expect_err(line);
        assert!(!error.contains("s3cret"), "{error}");
    }
}
