//! Parses PEM certificates.

use approval_api::text_file;
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

/// Why certificates or their key are unusable. The message never includes a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CertificateError(pub(crate) String);

/// Reads certificate authorities.
///
/// # Errors
///
/// As for [`certificates`], and if one cannot be a trust anchor.
pub fn roots(pem: &[u8]) -> Result<RootCertStore, CertificateError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        roots
            .add(certificate)
            .map_err(|error| format!("contains no CA certificate: {error}"))
            .map_err(CertificateError)?;
    }
    Ok(roots)
}

/// Parses one or more certificates.
///
/// # Errors
///
/// If the input is not PEM, or has no certificate. The message continues a sentence about the file.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let pem = text_file::decode_pem(pem);
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match read {
        Ok(certificates) if certificates.is_empty() => {
            Err(CertificateError("contains no certificate".to_owned()))
        }
        Ok(certificates) => Ok(certificates),
        // The parser's error can quote a line, which may be a key without its line breaks.
        Err(_) => Err(CertificateError(
            "is not a PEM file: each section needs a BEGIN line, lines of Base64 and an END line"
                .to_owned(),
        )),
    }
}

/// The certificate authorities of the operating system.
///
/// # Errors
///
/// If the system has no readable certificate.
pub fn system_roots() -> Result<RootCertStore, CertificateError> {
    let mut roots = RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    let (added, _) = roots.add_parsable_certificates(found.certs);
    match found.errors.first() {
        _ if added > 0 => Ok(roots),
        Some(error) => {
            Err(CertificateError(format!("the system's certificates cannot be read: {error}")))
        }
        None => Err(CertificateError(
            "the system has no certificates (install ca-certificates)".to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_does_not_depend_on_a_key_in_the_file() {
        let error = |key| certificates(format!("-----BEGIN PRIVATE KEY----- {key}\n").as_bytes());

        assert_eq!(error("AQID").unwrap_err(), error("BAUG").unwrap_err());
    }

    #[test]
    fn every_certificate_of_a_bundle_is_read() {
        let one = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----";

        for bundle in [
            format!("\u{feff}{one}\n{one}\n").into_bytes(),
            format!("{one}{one}").into_bytes(),
            format!("\u{feff}{one}\u{feff}{one}").replace('\n', "\r\n").into_bytes(),
            format!("\u{feff}{one}\n{one}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            [b"Zo\xeb's CA\n", format!("{one}\n{one}").as_bytes()].concat(),
        ] {
            let expected = CertificateDer::from(vec![1, 2, 3]);
            assert_eq!(certificates(&bundle), Ok(vec![expected; 2]), "{bundle:?}");
        }
    }
}

#[cfg(test)]
mod fuzz_tests {
    use approval_fuzz::run;
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::certificates;

    /// Base64, and its bytes.
    const BODIES: &[(&str, [u8; 3])] =
        &[("AQID", [1, 2, 3]), ("BAUG", [4, 5, 6]), ("Bw\ngJ", [7, 8, 9])];

    /// A file with one section, as some editor has saved it, and its certificate if it has one.
    fn file() -> impl Strategy<Value = (String, Option<Vec<u8>>)> {
        let start = select(vec!["", "\u{feff}", "\n", "Zoë's CA\n", "\u{feff}# a comment\n"]);
        let label = select(vec!["CERTIFICATE", "PRIVATE KEY"]);
        let end = select(vec!["", "\n", "\n\n"]);
        let line_break = select(vec!["\n", "\r\n"]);

        (start, label, select(BODIES), end, line_break).prop_map(
            |(start, label, (body, der), end, line_break)| {
                let section = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----");
                let text = format!("{start}{section}{end}").replace('\n', line_break);
                (text, (label == "CERTIFICATE").then(|| der.to_vec()))
            },
        )
    }

    #[test]
    fn joined_files_keep_exactly_their_certificates() {
        let cases = (vec(file(), 0..5), any::<bool>());
        run("PEM bundles", &["read", "refused"], cases, |(files, is_utf16)| {
            let text: String = files.iter().map(|(text, _)| text.as_str()).collect();
            let expected: Vec<Vec<u8>> = files.into_iter().filter_map(|(_, der)| der).collect();
            let bundle: Vec<u8> = if is_utf16 {
                format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
            } else {
                text.into_bytes()
            };

            let Ok(read) = certificates(&bundle) else {
                prop_assert!(expected.is_empty());
                return Ok("refused");
            };
            let read: Vec<Vec<u8>> = read.iter().map(|der| der.to_vec()).collect();
            prop_assert!(!read.is_empty());
            prop_assert_eq!(read, expected);
            Ok("read")
        });
    }
}
