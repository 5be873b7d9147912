//! The TLS options that providers put into their URLs, and that tokio-postgres does not know.

use tokio_postgres::{Config, Error};

/// Parses a `postgres://` URL or a `key=value` list, and also returns its `sslrootcert`.
/// `sslmode=verify-full` becomes `require`, because we always verify certificates.
pub(super) fn parse(text: &str) -> Result<(Config, Option<String>), Error> {
    let is_url = text.starts_with("postgres://") || text.starts_with("postgresql://");
    let (address, options) = if is_url { split_url(text) } else { ("", split_list(text)) };
    // The driver removes quotes and escapes, so that all options follow the same rules.
    let decode = |value: &str| {
        let prefix = if is_url { "postgres://@?" } else { "" };
        let config: Config = format!("{prefix}application_name={value}").parse()?;
        Ok::<_, Error>(config.get_application_name().unwrap_or_default().to_owned())
    };
    let mut root_certificate = None;
    let mut known = Vec::new();
    for option in options {
        match option.split_once('=').map(|(key, value)| (key.trim(), value)) {
            Some(("sslrootcert", value)) => root_certificate = Some(decode(value)?),
            Some(("sslmode", value)) if decode(value)? == "verify-full" => {
                known.push("sslmode=require");
            }
            _ => known.push(option),
        }
    }
    let known = known.join(if is_url { "&" } else { " " });
    Ok((format!("{address}{known}").parse()?, root_certificate.filter(|file| !file.is_empty())))
}

/// Returns everything up to and including the `?`, and the options. A password can contain a `?`.
fn split_url(url: &str) -> (&str, Vec<&str>) {
    let host_start = url.find('@').unwrap_or(0);
    match url[host_start..].split_once('?') {
        Some((_, query)) => (&url[..url.len() - query.len()], query.split('&').collect()),
        None => (url, Vec::new()),
    }
}

/// A malformed end becomes the last option, so that the driver refuses it.
fn split_list(mut list: &str) -> Vec<&str> {
    let mut options = Vec::new();
    while !list.is_empty() {
        let rest = list.split_once('=').map_or("", |(_, value)| skip_value(value.trim_start()));
        options.push(&list[..list.len() - rest.len()]);
        list = rest;
    }
    options
}

fn skip_value(text: &str) -> &str {
    let quoted = text.strip_prefix('\'');
    let mut characters = quoted.unwrap_or(text).chars();
    while let Some(character) = characters.next() {
        let is_end = if quoted.is_some() { character == '\'' } else { character.is_whitespace() };
        if is_end {
            break;
        }
        if character == '\\' {
            characters.next();
        }
    }
    characters.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_options_are_read_in_both_formats() {
        let expected: Config = "host=h port=5432 user=u sslmode=require".parse().unwrap();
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
            assert_eq!(parse(text).expect(text), (text.parse().unwrap(), None), "{text}");
        }
    }
}
