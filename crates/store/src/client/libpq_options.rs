//! The options of a database URL that tokio-postgres does not know, or whose default we change.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;

/// The default of `keepalives_idle`. A gateway may forget a connection that is silent for a few
/// minutes, as Azure's does after four. The database then keeps that session, and counts it against
/// the login's limit. The driver's default is two hours.
const KEEPALIVE_DELAY: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) enum ParseError {
    /// The value of `sslmode` or `sslrootcert` cannot be decoded.
    MalformedValue,
    /// An `@` is not where the login ends, so the driver would take a part of the password for the
    /// host or the database.
    MisplacedAt,
    Driver(tokio_postgres::Error),
}

/// One `key=value`.
struct Setting<'a> {
    /// The setting as it was written, for the driver.
    text: &'a str,
    /// Empty if there is no `=`.
    key: &'a str,
    /// The value, without quotes and escapes. `None` if it is malformed.
    value: Option<String>,
}

/// Parses a `postgres://` URL or a `key=value` list, and also returns its `sslrootcert`.
/// `sslmode=verify-full` becomes `require`, because we always verify certificates.
pub(super) fn parse(text: &str) -> Result<(Config, Option<String>), ParseError> {
    let is_url = text.starts_with("postgres://") || text.starts_with("postgresql://");
    let (address, settings) = if is_url { split_url(text) } else { ("", split_list(text)) };
    if has_misplaced_at(address) {
        return Err(ParseError::MisplacedAt);
    }

    let has_keepalive_delay = settings.iter().any(|setting| setting.key == "keepalives_idle");
    let mut root_certificate = None;
    let mut known = Vec::new();
    for Setting { text, key, value } in settings {
        match (key, value) {
            ("sslrootcert" | "sslmode", None) => return Err(ParseError::MalformedValue),
            ("sslrootcert", file) => root_certificate = file,
            ("sslmode", Some(mode)) if mode == "verify-full" => known.push("sslmode=require"),
            _ => known.push(text),
        }
    }
    let known = known.join(if is_url { "&" } else { " " });

    let mut config: Config = format!("{address}{known}").parse().map_err(ParseError::Driver)?;
    if !has_keepalive_delay {
        config.keepalives_idle(KEEPALIVE_DELAY);
    }
    Ok((config, root_certificate.filter(|file| !file.is_empty())))
}

/// The driver ends the login at the first `@`, even if that is in a password or in an option.
fn has_misplaced_at(address: &str) -> bool {
    address.split_once('@').is_some_and(|(login, rest)| {
        rest.contains('@') || login.contains("?password=") || login.contains("&password=")
    })
}

/// Returns everything up to and including the `?`, and the settings. A password can contain a `?`.
fn split_url(url: &str) -> (&str, Vec<Setting<'_>>) {
    let host_start = url.find('@').unwrap_or(0);
    let Some((_, query)) = url[host_start..].split_once('?') else { return (url, Vec::new()) };
    let settings = query.split('&').map(|text| {
        let (key, value) = text.split_once('=').unwrap_or_default();
        let value = percent_decode_str(value).decode_utf8().ok().map(String::from);
        Setting { text, key: key.trim(), value }
    });
    (&url[..url.len() - query.len()], settings.collect())
}

/// A malformed end becomes the last setting, so that the driver refuses it.
fn split_list(mut list: &str) -> Vec<Setting<'_>> {
    let mut settings = Vec::new();
    while !list.is_empty() {
        let (key, after_key) = list.split_once('=').unwrap_or_default();
        let (value, rest) = read_value(after_key.trim_start());
        settings.push(Setting { text: &list[..list.len() - rest.len()], key: key.trim(), value });
        list = rest;
    }
    settings
}

/// Decodes the value at the start of `text`, and also returns the rest. As in the driver, a quote
/// must be closed, and only a quoted value may be empty.
fn read_value(text: &str) -> (Option<String>, &str) {
    let quoted = text.strip_prefix('\'');
    let is_quoted = quoted.is_some();
    let mut characters = quoted.unwrap_or(text).chars();
    let mut value = String::new();
    while let Some(character) = characters.next() {
        match character {
            '\'' if is_quoted => return (Some(value), characters.as_str()),
            '\\' => value.extend(characters.next()),
            _ if !is_quoted && character.is_whitespace() => break,
            _ => value.push(character),
        }
    }
    let is_valid = !is_quoted && !value.is_empty();
    (is_valid.then_some(value), characters.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The driver's configuration, with our default.
    fn read_by_driver(text: &str) -> Option<Config> {
        let mut config: Config = text.parse().ok()?;
        config.keepalives_idle(KEEPALIVE_DELAY);
        Some(config)
    }

    #[test]
    fn keepalive_starts_after_a_minute_unless_the_url_sets_a_delay() {
        for (text, seconds) in [
            ("host=h", 60),
            ("postgres://u@h/d", 60),
            ("host=h keepalives_idle=7200", 7200),
            ("postgres://u@h/d?keepalives_idle=30", 30),
        ] {
            let (config, _) = parse(text).unwrap();

            assert!(config.get_keepalives(), "{text}");
            assert_eq!(config.get_keepalives_idle().as_secs(), seconds, "{text}");
        }
    }

    #[test]
    fn tls_options_are_read_in_both_formats() {
        let expected = read_by_driver("host=h port=5432 user=u sslmode=require").unwrap();
        for text in [
            "postgres://u@h?sslmode=verify-full&sslrootcert=/my%20ca@1.pem",
            "postgresql://u@h?sslrootcert=%2Fmy%20ca%401.pem&sslmode=verify-full&",
            r"sslrootcert=/my\ ca@1.pem host=h port=5432 user=u sslmode=verify-full",
            "host=h sslmode = 'verify-full'port=5432\nsslrootcert = '/my ca@1.pem' user=u ",
        ] {
            assert_eq!(parse(text).expect(text), (expected.clone(), Some("/my ca@1.pem".into())));
        }
    }

    #[test]
    fn text_in_a_password_is_not_an_option() {
        for text in [
            "postgres://u:a?sslrootcert=x&sslmode=verify-full&@h/d",
            r"host=h password='a\' sslrootcert=x sslmode=verify-full '",
            r"host=h password=é\ sslrootcert=x",
            "host=h password= sslrootcert=x",
        ] {
            assert_eq!(parse(text).expect(text), (read_by_driver(text).unwrap(), None), "{text}");
        }
    }

    #[test]
    fn values_are_decoded_as_the_driver_decodes_them() {
        let in_list = ["", "''", "'", "'a", r"'a\'", r"'a\'b'", r"\", r"a\", r"a\\b", "a'b", " é "];
        let in_url = ["", "a+b", "%", "%2", "%zz", "%C3%A9", "%ff", "a=b", "'a'"];
        for (start, values) in [("host=h ", &in_list[..]), ("postgres://u@h?", &in_url[..])] {
            for value in values {
                let driver = format!("{start}application_name={value}").parse::<Config>();
                let expected =
                    driver.map(|config| config.get_application_name().unwrap().to_owned());
                let parsed = parse(&format!("{start}sslrootcert={value}"));
                let file = parsed.map(|(_, file)| file.unwrap_or_default());
                assert_eq!(file.ok(), expected.ok(), "{value}");
            }
        }
    }
}
