//! Reads database URLs, and decides which hosts need TLS.
//!
//! tokio-postgres parses the URL. Here we refuse the options that would have no effect, so that
//! nobody relies on them.

use std::{
    error::Error as _,
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
};

use approval_core::error::Error;
use tokio_postgres::{
    Config,
    config::{ChannelBinding, Host, LoadBalanceHosts, SslMode, TargetSessionAttrs},
};

use super::libpq_options::{self, ParseError};

/// The value of `sslrootcert` that stands for the system's CAs.
const SYSTEM_ROOTS: &str = "system";

/// The remedy for the usual cause of a malformed URL.
const ENCODE: &str = "percent-encode special characters in the password, such as %40 for @";

#[derive(Debug)]
pub(crate) struct Url {
    pub(crate) config: Config,
    /// `database.ca` or `sslrootcert`: a PEM file of CAs for the database's certificate. Defaults
    /// to the system's trusted CAs.
    pub(crate) ca: Option<PathBuf>,
    /// The file that the URL came from, if new connections take their login from it.
    pub(crate) file: Option<PathBuf>,
}

impl Url {
    /// Reads a `postgres://` URL or a `key=value` list. Errors never include it, since it may hold
    /// a password.
    pub(crate) fn parse(key: &str, url: &str, ca: Option<PathBuf>) -> Result<Self, Error> {
        let (mut config, root_certificate) = libpq_options::parse(url)
            .map_err(|error| Error::invalid(key, describe_parse_error(&error)))?;
        let root_certificate = root_certificate.map(PathBuf::from);

        let refusals = [
            (config.get_hosts().is_empty(), "has no host"),
            (
                root_certificate.is_some() && ca.is_some() && root_certificate != ca,
                "has an sslrootcert that differs from database.ca: remove one of them",
            ),
            (
                config.get_ssl_mode() == SslMode::Disable && root_certificate.is_some(),
                "has sslmode=disable, which ignores sslrootcert",
            ),
            (
                config.get_load_balance_hosts() != LoadBalanceHosts::Disable,
                "has load_balance_hosts, which is not supported: only one host is the primary",
            ),
            (
                config.get_target_session_attrs() == TargetSessionAttrs::ReadOnly,
                "has target_session_attrs=read-only, but the service writes",
            ),
            (
                config.get_ssl_mode() == SslMode::Disable && ca.is_some(),
                "has sslmode=disable, which ignores database.ca",
            ),
        ];
        if let Some((_, why)) = refusals.into_iter().find(|(applies, _)| *applies) {
            return Err(Error::invalid(key, why));
        }

        if root_certificate.is_some() {
            config.ssl_mode(SslMode::Require);
        }
        let ca = ca.or(root_certificate.filter(|file| file.as_os_str() != SYSTEM_ROOTS));
        Ok(Self { config, ca, file: None })
    }

    /// The same database for another login, as a `key=value` list that `psql` also reads.
    pub(crate) fn for_login(&self, user: &str, password: &str) -> String {
        let config = &self.config;
        let hosts = config.get_hosts().iter().map(|host| match host {
            Host::Tcp(name) => name.clone(),
            Host::Unix(dir) => dir.display().to_string(),
        });
        let hosts: Vec<String> = hosts.collect();
        let addresses: Vec<String> = config.get_hostaddrs().iter().map(IpAddr::to_string).collect();
        let ports: Vec<String> = config.get_ports().iter().map(u16::to_string).collect();
        let hosts = hosts.join(",");
        let addresses = addresses.join(",");
        let ports = ports.join(",");

        let ssl_mode = match config.get_ssl_mode() {
            SslMode::Disable => "disable",
            SslMode::Prefer => "",
            _ => "require",
        };
        let is_bound = config.get_channel_binding() == ChannelBinding::Require;
        let is_read_write = config.get_target_session_attrs() == TargetSessionAttrs::ReadWrite;
        let timeout = config.get_connect_timeout().map(|timeout| timeout.as_secs().to_string());

        let pairs = [
            ("host", hosts.as_str()),
            ("hostaddr", addresses.as_str()),
            ("port", ports.as_str()),
            // Without a database name, PostgreSQL uses the user name.
            ("dbname", config.get_dbname().or(config.get_user()).unwrap_or_default()),
            ("user", user),
            ("password", password),
            ("sslmode", ssl_mode),
            ("sslrootcert", self.ca.as_ref().and_then(|ca| ca.to_str()).unwrap_or_default()),
            ("connect_timeout", timeout.as_deref().unwrap_or_default()),
            ("channel_binding", if is_bound { "require" } else { "" }),
            ("target_session_attrs", if is_read_write { "read-write" } else { "" }),
            ("options", config.get_options().unwrap_or_default()),
        ];

        let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| {
            format!("{key}='{}'", value.replace('\\', r"\\").replace('\'', r"\'"))
        });
        pairs.collect::<Vec<String>>().join(" ")
    }

    /// The address of a host, if the URL has it or if the host is this machine.
    ///
    /// `localhost` is 127.0.0.1 only: any local user could listen on `::1`.
    pub(crate) fn address(&self, index: usize, host: &Host) -> Option<IpAddr> {
        let given = self.config.get_hostaddrs().get(index).copied();
        match host {
            Host::Tcp(name) if name == "localhost" => given.or(Some(Ipv4Addr::LOCALHOST.into())),
            Host::Tcp(name) => given.or_else(|| name.parse().ok()),
            Host::Unix(_) => None,
        }
    }

    pub(super) fn any_host_needs_tls(&self) -> bool {
        self.config.get_hosts().iter().enumerate().any(|(index, host)| self.needs_tls(index, host))
    }

    /// Whether connections to a host use TLS. The certificate is always verified. PostgreSQL has no
    /// TLS on unix sockets.
    pub(super) fn needs_tls(&self, index: usize, host: &Host) -> bool {
        match (host, self.config.get_ssl_mode()) {
            (Host::Unix(_), _) | (_, SslMode::Disable) => false,
            (Host::Tcp(_), SslMode::Prefer) if self.ca.is_none() => {
                !self.address(index, host).is_some_and(|address| address.is_loopback())
            }
            (Host::Tcp(_), _) => true,
        }
    }
}

/// Describes why tokio-postgres cannot parse a URL. Its own error includes the names of unknown
/// options, which can be parts of a password.
fn describe_parse_error(error: &ParseError) -> String {
    let cause = match error {
        ParseError::Driver(error) => error.source().map(ToString::to_string).unwrap_or_default(),
        ParseError::MalformedValue => String::new(),
        ParseError::MisplacedAt => return format!("has an @ that doesn't end its login; {ENCODE}"),
    };
    if cause == "invalid value for option `sslmode`" {
        "must have sslmode=verify-full, require, prefer or disable; certificates are always verified".to_owned()
    } else if cause.starts_with("invalid value for option") {
        format!("is not a database URL: {cause}")
    } else {
        format!("is not a database URL, or has an unknown option; {ENCODE}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, ca: Option<&str>) -> Result<Url, String> {
        let parsed = Url::parse("database.url", url, ca.map(PathBuf::from));
        parsed.map_err(|error| format!("{error:?}"))
    }

    /// For each of its hosts, whether it needs TLS.
    fn tls(url: &str, ca: Option<&str>) -> Vec<bool> {
        let url = parse(url, ca).expect(url);
        let hosts = url.config.get_hosts().iter().enumerate();
        hosts.map(|(index, host)| url.needs_tls(index, host)).collect()
    }

    #[test]
    fn remote_hosts_need_tls_unless_the_url_disables_it() {
        for (hosts, expected) in [
            ("db", true),
            ("10.0.0.1", true),
            ("localhost.example.com", true),
            ("127.0.0.1", false),
            ("127.9.9.9", false),
            ("::1", false),
            ("localhost", false),
            ("/run/postgresql", false),
            ("db hostaddr=127.0.0.1", false),
            ("localhost hostaddr=10.0.0.1", true),
        ] {
            for (mode, expected) in
                [("", expected), ("sslmode=prefer", expected), ("sslmode=disable", false)]
            {
                let url = format!("host={hosts} user=u {mode}");
                assert_eq!(tls(&url, None), [expected], "{url}");
            }
        }

        assert_eq!(tls("postgres://u@localhost,db:5433,[::1]/d", None), [false, true, false]);
        assert_eq!(tls("postgres://u:a?sslmode=disable@db/d", None), [true], "in a password");
    }

    #[test]
    fn loopback_needs_tls_with_sslmode_require_or_a_ca() {
        for (mode, ca) in [
            ("sslmode=require", None),
            ("sslmode=verify-full", None),
            ("sslrootcert=system", None),
            ("", Some("ca.pem")),
        ] {
            assert_eq!(tls(&format!("host=127.0.0.1,db,/run {mode}"), ca), [true, true, false]);
            assert_eq!(tls(&format!("postgres://u@localhost/d?{mode}"), ca), [true]);
        }
    }

    #[test]
    fn url_for_another_login_keeps_the_database_and_drops_the_password() {
        for (owner, service) in [
            ("postgres://o:s3cret@h", "host='h' port='5432' dbname='o' user='s' password='p'"),
            (
                "host=h sslrootcert=ca.pem connect_timeout=9",
                "host='h' user='s' password='p' sslmode='require' sslrootcert='ca.pem' connect_timeout='9'",
            ),
            ("host=h sslrootcert=system", "host='h' user='s' password='p' sslmode='require'"),
            (
                r"host=a,b password=s3cret dbname='it\'s' sslmode=require channel_binding=require",
                r"host='a,b' dbname='it\'s' user='s' password='p' sslmode='require' channel_binding='require'",
            ),
        ] {
            assert_eq!(parse(owner, None).expect(owner).for_login("s", "p"), service);
            assert!(parse(service, None).is_ok(), "{service}");
        }
    }

    /// Before 0.7.19, the driver read it as seconds.
    #[test]
    fn tcp_user_timeout_is_in_milliseconds_as_in_libpq() {
        let config = parse("host=h tcp_user_timeout=1500", None).unwrap().config;
        assert_eq!(config.get_tcp_user_timeout().unwrap().as_millis(), 1500);
    }

    #[test]
    fn localhost_resolves_to_ipv4_only() {
        let url = parse("host=localhost,db,::1", None).unwrap();
        let hosts = url.config.get_hosts().iter().enumerate();
        let addresses: Vec<_> = hosts.map(|(index, host)| url.address(index, host)).collect();
        let [v4, v6] = ["127.0.0.1", "::1"].map(|address| address.parse().ok());
        assert_eq!(addresses, [v4, None, v6]);
    }

    #[test]
    fn options_without_effect_are_refused() {
        for (option, ca, why) in [
            ("sslrootcert=ca.pem", Some("other.pem"), "database.ca"),
            ("sslmode=verify-ca", None, "always verified"),
            ("sslmode=disable", Some("ca.pem"), "database.ca"),
            ("load_balance_hosts=random", None, "load_balance_hosts"),
            ("target_session_attrs=read-only", None, "read-only"),
            ("nonsense=1", None, "unknown option"),
        ] {
            for url in [format!("postgres://u:secret@db/d?{option}"), format!("host=db {option}")] {
                let refused = parse(&url, ca).expect_err(&url);
                assert!(refused.contains(why) && !refused.contains("secret"), "{refused}");
            }
        }
        assert!(parse("user=u", None).unwrap_err().contains("has no host"));
    }

    #[test]
    fn debug_output_hides_the_password() {
        for url in ["postgres://u:s3cret@h/d", "host=h user=u password=s3cret"] {
            let read = parse(url, None).expect(url);
            let notify_url = Some(url.to_owned());
            let url = url.to_owned();
            let config = crate::StoreConfig { notify_url, ..crate::StoreConfig::new(url, 8) };
            assert!(!format!("{config:?}{read:?}").contains("s3cret"), "{config:?} {read:?}");
        }
    }

    #[test]
    fn no_part_of_a_password_becomes_a_host_or_a_database() {
        for url in [
            "postgres://u:a@s3cret@h/d",
            "postgres://u:a@s3cret@h:5432/d?hostaddr=127.0.0.1",
            "postgres://u:a@s3cret/s3cret@h/d",
            "postgres://u:a@s3cret,b@h/d",
            "postgres://u:a@s3cret?b@h/d",
            "postgres://h/d?user=u&password=a@s3cret",
        ] {
            let refused = parse(url, None).expect_err(url);
            assert!(refused.contains("percent-encode") && !refused.contains("s3cret"), "{refused}");
        }

        let encoded = parse("postgres://u:a%40b@h/d", None).unwrap();
        assert_eq!(encoded.config.get_password(), Some(&b"a@b"[..]));
    }

    #[test]
    fn parse_errors_do_not_show_the_password() {
        for url in [
            "postgres://u:s3cret@h:port/d",
            "postgres://u:s3cret@h/d?x",
            "postgres://u:s3cret@h/d?connect_timeout=s",
            "postgres://u:12@s3cret:x@h/d",
            "postgres//u:s3cret@h/d",
            "host=h user=u password='s3cret",
            "host=h user=u password=12 s3cret=x",
            "host=h user=u password=12 s3cret",
            "host=h port=s3cret user=u",
            "s3cret",
        ] {
            let refused = parse(url, None).expect_err(url);
            assert!(!refused.contains("s3cret"), "{refused}");
        }
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::run;
    use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::Url;

    /// A recognisable word, and the characters that end or escape a part of a URL or of a list.
    fn password() -> impl Strategy<Value = String> {
        let piece = prop_oneof![Just("s3cret".to_owned()), r"[@/:?&=,%#\[\] '\\4é]"];
        vec(piece, 1..8).prop_map(|pieces| pieces.concat())
    }

    #[test]
    fn password_that_is_not_encoded_is_refused_or_stays_a_password() {
        run("raw passwords", &["accepted", "refused"], password(), |password| {
            let url = match Url::parse("url", &format!("postgres://u:{password}@h/d"), None) {
                Ok(url) => url,
                Err(error) => {
                    let message = format!("{error:?}");
                    prop_assert!(!message.contains("s3cret"), "{message}");
                    return Ok("refused");
                }
            };

            let decoded: Vec<u8> = percent_decode_str(&password).collect();
            prop_assert_eq!(url.config.get_password(), Some(decoded.as_slice()));
            let expected = "host='h' port='5432' dbname='d' user='s' password='p'";
            prop_assert_eq!(url.for_login("s", "p"), expected);
            Ok("accepted")
        });
    }

    #[test]
    fn encoded_password_is_kept_and_sets_no_option() {
        let option = select(vec!["", " sslmode=disable", "?sslrootcert=x", "' sslrootcert='x"]);
        run("encoded passwords", &["kept"], (password(), option), |(start, option)| {
            let password = format!("{start}{option}");
            let encoded = utf8_percent_encode(&password, NON_ALPHANUMERIC);
            let text = format!("postgres://u:{encoded}@h/d?sslmode=verify-full");

            let url = Url::parse("url", &text, None).unwrap();
            let list = Url::parse("url", &url.for_login("u", &password), None).unwrap();

            for parsed in [url, list] {
                prop_assert_eq!(parsed.config.get_password(), Some(password.as_bytes()));
                let expected =
                    "host='h' port='5432' dbname='d' user='s' password='p' sslmode='require'";
                prop_assert_eq!(parsed.for_login("s", "p"), expected);
            }
            Ok("kept")
        });
    }
}
