//! Webhooks: each event as JSON, signed as in Standard Webhooks 1.0 (standardwebhooks.com).

use anyhow::{Context, Result, bail};
use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use crate::delivery::{self, ReceiverUrl, SendError};

mod run;
mod schedule;

const KEY_PREFIX: &str = "whsec_";

/// The sizes of keys that the standard allows, in bytes.
const KEY_BYTES: std::ops::RangeInclusive<usize> = 24..=64;

/// Headers that the service or its HTTP client sets.
const RESERVED_HEADERS: [&str; 8] = [
    "connection",
    "content-length",
    "content-type",
    "host",
    "transfer-encoding",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
];

/// An HTTP endpoint that receives events.
#[derive(Debug)]
pub(crate) struct Webhook {
    address: ReceiverUrl,
    keys: Vec<hmac::Key>,
    headers: HeaderMap,
}

impl Webhook {
    /// Reads the keys, one per line. During a rotation there are several, and all of them sign.
    pub(crate) fn new(address: ReceiverUrl, keys: &str, headers: HeaderMap) -> Result<Self> {
        let lines = keys.lines().map(str::trim).filter(|line| !line.is_empty());
        let keys = lines.map(key).collect::<Result<Vec<hmac::Key>>>()?;
        if keys.is_empty() {
            bail!("is empty");
        }
        Ok(Self { address, keys, headers })
    }

    /// Sends an event. The receiver can use the id to detect duplicates.
    pub(crate) async fn send(&self, id: &str, json: &str) -> Result<(), SendError> {
        let time = Timestamp::now().as_second();
        let signatures = self.sign(id, time, json.as_bytes());
        let request = self.address.post(json.into()).headers(self.headers.clone());
        let request = request.header("webhook-id", id).header("webhook-timestamp", time);
        delivery::send(request.header("webhook-signature", signatures)).await
    }

    fn sign(&self, id: &str, time: i64, body: &[u8]) -> String {
        let text = [format!("{id}.{time}.").as_bytes(), body].concat();
        let signatures = self.keys.iter().map(|key| {
            let signature = hmac::sign(key, &text);
            format!("v1,{}", STANDARD.encode(signature))
        });
        signatures.collect::<Vec<String>>().join(" ")
    }
}

/// Parses one `Name: value` on each line. The values are secrets, and any part of a malformed line
/// can be one, so errors give only the line number.
pub(crate) fn parse_headers(text: &str) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let (name, value) = line.split_once(':').unwrap_or_default();
        let (Ok(name), Ok(mut value)) =
            (name.trim().parse::<HeaderName>(), HeaderValue::from_str(value.trim()))
        else {
            bail!("line {number} must have the form `Name: value`");
        };
        if RESERVED_HEADERS.contains(&name.as_str()) {
            bail!("line {number} sets {name}, which the service sets itself");
        }
        value.set_sensitive(true);
        headers.try_append(name, value).context("has too many headers")?;
    }
    if headers.is_empty() {
        bail!("is empty");
    }
    Ok(headers)
}

/// Reads a key. The errors do not include it.
fn key(line: &str) -> Result<hmac::Key> {
    let encoded =
        line.strip_prefix(KEY_PREFIX).context("must contain keys that begin with whsec_")?;
    let Ok(bytes) = STANDARD.decode(encoded) else { bail!("has a key that is not base64") };
    if !KEY_BYTES.contains(&bytes.len()) {
        bail!("has a key of {} bytes; it must have 24 to 64", bytes.len());
    }
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn webhook(keys: &str) -> Result<Webhook> {
        Webhook::new(ReceiverUrl::parse("http://127.0.0.1/")?, keys, HeaderMap::new())
    }

    #[test]
    fn signature_matches_the_standard_webhooks_example() {
        // The example from the specification's reference implementations.
        let signed = webhook("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap().sign(
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            1_614_265_330,
            br#"{"test": 2432232314}"#,
        );
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn headers_are_parsed_and_never_printed() {
        let headers = parse_headers("Authorization: Splunk s3cret\r\n\nX-Channel:a:b\n").unwrap();
        assert_eq!(headers["authorization"], "Splunk s3cret");
        assert_eq!(headers["x-channel"], "a:b");
        assert!(!format!("{headers:?}").contains("s3cret"));
        for bad in ["", "s3cret", "Splunk s3cret: x", "A: s3cret\u{1}", "Webhook-Id: s3cret"] {
            let why = format!("{:#}", parse_headers(bad).expect_err(bad));
            assert!(!why.contains("s3cret"), "{why}");
        }
    }

    #[test]
    fn invalid_keys_are_rejected_without_being_printed() {
        let good = format!("whsec_{}", STANDARD.encode([7; 32]));
        assert!(webhook(&format!("{good}\n\n{good}\n")).is_ok(), "two, during a rotation");
        for bad in ["", "c2VjcmV0", "whsec_s3cret", "whsec_czNjcmV0"] {
            let why = format!("{:#}", webhook(bad).expect_err(bad));
            assert!(!why.contains("s3cret") && !why.contains("c2VjcmV0"), "{why}");
        }
    }
}
