//! Client certificates.

use approval_engine::auth::mtls::SubjectKind;
use serde::Deserialize;

/// `[auth.mtls]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MtlsConfig {
    /// Which name of a client certificate is the subject.
    pub subject: SubjectKind,
}

#[cfg(test)]
mod tests {
    use super::super::Config;

    const DATABASE: &str = "[policy]\nfile = \"p.toml\"\n[database]\nurl = \"postgres://h/d\"\n";
    const TOKENS: &str = "[auth.tokens]\nfile = \"t.toml\"\n";
    const MTLS: &str = "[auth.mtls]\nsubject = \"uri\"\n";
    const TLS: &str = "[server.tls]\ncert = \"c.pem\"\nkey = \"k.pem\"\n";
    const CLIENTS: &str = "client_ca = \"a.pem\"\n";

    fn read(parts: &[&str]) -> Result<Config, String> {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.toml");
        std::fs::write(&file, parts.concat()).unwrap();
        Config::read(&file, Vec::new())
    }

    #[test]
    fn cert_and_key_are_both_required_and_relative_to_the_config() {
        let config = read(&[DATABASE, TOKENS, TLS, CLIENTS]).unwrap();
        let tls = config.server.tls.unwrap();
        let client_ca = tls.client_ca.unwrap();
        assert!([tls.cert, tls.key, client_ca].iter().all(|path| path.is_absolute()));
        for alone in ["[server.tls]\ncert = \"c.pem\"\n", "[server.tls]\nkey = \"k.pem\"\n"] {
            assert!(read(&[DATABASE, TOKENS, alone]).is_err(), "{alone}");
        }
    }

    #[test]
    fn tls_allows_non_loopback_addresses() {
        let open = "[server]\nlisten = \"0.0.0.0:50051\"\n";
        assert!(read(&[DATABASE, TOKENS, open]).is_err());
        assert!(read(&[DATABASE, TOKENS, open, TLS]).is_ok());
    }

    #[test]
    fn an_authenticator_and_its_settings_are_required() {
        assert!(read(&[DATABASE, MTLS, TLS, CLIENTS]).is_ok(), "tokens are not needed");
        for (parts, key) in [
            (&[DATABASE, "[auth]\n"][..], "auth.tokens"),
            (&[DATABASE, MTLS], "client_ca"),
            (&[DATABASE, TOKENS, MTLS, TLS], "client_ca"),
            (&[DATABASE, "[auth.mtls]\n", TLS, CLIENTS], "subject"),
            (&[DATABASE, "[auth.mtls]\nsubject = \"cn\"\n", TLS, CLIENTS], "dns"),
        ] {
            let error = read(parts).unwrap_err();
            assert!(error.contains(key), "{error}");
        }
    }
}
