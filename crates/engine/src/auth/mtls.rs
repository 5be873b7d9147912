//! The `mtls` authenticator: the subject of a verified client certificate.

use approval_api::names::Principal;
use approval_core::error::Error;
use approval_runtime::certificate::Certificate;
use jiff::Timestamp;
use serde::Deserialize;

use super::Identity;

/// Prefixes the principals of this authenticator.
pub const AUTHENTICATOR: &str = "mtls";

/// Which of a certificate's names is the subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum SubjectKind {
    /// The certificate's URI, such as a SPIFFE id.
    Uri,
    /// The certificate's DNS name.
    Dns,
}

impl TryFrom<String> for SubjectKind {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.as_str() {
            "uri" => Ok(Self::Uri),
            "dns" => Ok(Self::Dns),
            _ => Err("must be \"uri\" or \"dns\""),
        }
    }
}

impl SubjectKind {
    /// The principal of a certificate. `None` if it does not have exactly one name of this kind, or
    /// if that is a wildcard.
    pub fn principal(self, certificate: &Certificate) -> Option<Principal> {
        let names = match self {
            Self::Uri => &certificate.uris,
            Self::Dns => &certificate.dns_names,
        };
        match &names[..] {
            [name] if self == Self::Uri || !name.contains('*') => {
                Principal::new(AUTHENTICATOR, name).ok()
            }
            _ => None,
        }
    }

    /// The holder of a certificate. It may have expired since the handshake.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthenticated`] if the certificate has no subject, and
    /// [`Error::CertificateExpired`] if it has expired.
    pub fn holder(self, certificate: &Certificate, now: Timestamp) -> Result<Identity, Error> {
        let principal = self.principal(certificate).ok_or(Error::Unauthenticated)?;
        if certificate.not_after <= now {
            tracing::info!(%principal, "refused an expired certificate");
            return Err(Error::CertificateExpired);
        }
        Ok(Identity::new(principal, Some(certificate.not_after)))
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, SanType};

    use super::*;

    fn certificate(uris: &[&str], dns_names: &[&str]) -> Certificate {
        let names = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap()));
        let dns_names = dns_names.iter().map(|n| SanType::DnsName((*n).try_into().unwrap()));
        let mut params = CertificateParams::default();
        params.subject_alt_names = names.chain(dns_names).collect();
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let signed = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        Certificate::read(signed.der()).unwrap()
    }

    fn named(subject: SubjectKind, uris: &[&str], dns_names: &[&str]) -> Option<String> {
        let principal = subject.principal(&certificate(uris, dns_names));
        principal.map(|principal| principal.as_str().to_owned())
    }

    #[test]
    fn subject_is_the_only_name_of_the_configured_kind() {
        let id = "spiffe://example.org/backend";
        assert_eq!(named(SubjectKind::Uri, &[id], &[]), Some(format!("mtls:{id}")));
        assert_eq!(
            named(SubjectKind::Uri, &[id], &["a.test", "b.test"]),
            Some(format!("mtls:{id}"))
        );
        let dns = named(SubjectKind::Dns, &[id, "urn:x"], &["Backend.TEST"]);
        assert_eq!(dns.as_deref(), Some("mtls:backend.test"));
    }

    #[test]
    fn missing_multiple_or_wildcard_names_give_no_principal() {
        assert_eq!(named(SubjectKind::Uri, &[], &["a.test"]), None);
        assert_eq!(named(SubjectKind::Dns, &["urn:a"], &[]), None);
        assert_eq!(named(SubjectKind::Uri, &["urn:a", "urn:b"], &[]), None);
        assert_eq!(named(SubjectKind::Uri, &["urn:a", "urn:a"], &[]), None);
        assert_eq!(named(SubjectKind::Dns, &[], &["a.test", "b.test"]), None);
        assert_eq!(named(SubjectKind::Dns, &[], &["*.test"]), None);
        assert_eq!(named(SubjectKind::Uri, &[&format!("urn:{}", "a".repeat(600))], &[]), None);
    }

    #[test]
    fn certificate_is_valid_until_it_expires() {
        let certificate = certificate(&["urn:a"], &[]);
        let at = |time: &str| {
            SubjectKind::Uri.holder(&certificate, time.parse().unwrap()).map(|i| i.expires)
        };
        let end = "2030-01-01T00:00:00Z".parse().unwrap();
        assert_eq!(at("2029-12-31T23:59:59Z").unwrap(), Some(end));
        assert!(matches!(at("2030-01-01T00:00:00Z"), Err(Error::CertificateExpired)));
    }

    #[test]
    fn invalid_certificate_has_no_identity() {
        assert_eq!(Certificate::read(b"\x30\x00"), None);
    }
}
