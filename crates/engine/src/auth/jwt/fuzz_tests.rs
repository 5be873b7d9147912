use std::sync::LazyLock;

use approval_fuzz::{few_mutations, json, mutate, mutate_text, mutations, run, texts};
use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair},
};
use futures_util::FutureExt;
use proptest::{collection::vec, option, prelude::*, sample::select};
use serde_json::json;

use super::*;

const NOW: i64 = 1_780_000_000;

/// The largest representable timestamp.
const MAX_TIMESTAMP_SECONDS: f64 = 253_402_207_200.0;

static ED25519_KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::generate().unwrap());
static P256_KEY: LazyLock<EcdsaKeyPair> =
    LazyLock::new(|| EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap());
static UNTRUSTED_KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::generate().unwrap());

fn encoded(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn published() -> String {
    let (x, y) = P256_KEY.public_key().as_ref()[1..].split_at(32);
    json!({"keys": [
        {"kty": "OKP", "crv": "Ed25519", "kid": "ed", "x": encoded(ED25519_KEY.public_key())},
        {"kty": "EC", "crv": "P-256", "kid": "ec", "x": encoded(x), "y": encoded(y)},
    ]})
    .to_string()
}

fn issuers(keys: &[u8]) -> Result<Issuers, String> {
    let corp = Issuer {
        name: "corp".to_owned(),
        issuer: "https://corp".to_owned(),
        audiences: vec!["us".to_owned()],
        groups_claim: Some("groups".to_owned()),
        alias_claim: None,
        audience_claim: None,
        subject_claim: "sub".to_owned(),
        max_lifetime: SignedDuration::from_hours(24),
        keys: Keys::Static(Arc::new(KeySet::parse(keys).map_err(|error| error.to_string())?)),
    };
    Ok([corp].into_iter().collect())
}

/// The identity of a token's holder. No keys need to be fetched.
fn authenticated(issuers: &Issuers, token: &str) -> Option<Identity> {
    let now = Timestamp::from_second(NOW).unwrap();
    let verified = issuers.authenticate(token, now).now_or_never().expect("nothing is waited for");
    verified.ok().map(|verified| verified.identity.clone())
}

fn signed_by(key: &Ed25519KeyPair, header: &str, claims: &str) -> String {
    let text = format!("{}.{}", encoded(header), encoded(claims));
    let signature = encoded(key.sign(text.as_bytes()));
    format!("{text}.{signature}")
}

/// Valid tokens, for both keys and for two people.
fn valid() -> Vec<String> {
    let claims = |sub: &str| {
        json!({"iss": "https://corp", "aud": "us", "exp": NOW + 60, "sub": sub, "groups": ["g"]})
            .to_string()
    };
    let ec = format!("{}.{}", encoded(r#"{"alg":"ES256","kid":"ec"}"#), encoded(claims("alice")));
    let signature = P256_KEY.sign(&SystemRandom::new(), ec.as_bytes()).unwrap();
    vec![
        signed_by(&ED25519_KEY, r#"{"alg":"EdDSA","kid":"ed"}"#, &claims("alice")),
        signed_by(&ED25519_KEY, r#"{"alg":"EdDSA","kid":"ed"}"#, &claims("root")),
        format!("{ec}.{}", encoded(signature)),
    ]
}

/// A token segment: one from a valid token, correctly encoded bytes, or an arbitrary string.
#[derive(Clone, Debug)]
enum TokenPart {
    Of(usize),
    Bytes(Vec<u8>),
    Text(String),
}

fn parts() -> impl Strategy<Value = TokenPart> {
    prop_oneof![
        12 => (0..3usize).prop_map(TokenPart::Of),
        1 => vec(any::<u8>(), 0..100).prop_map(TokenPart::Bytes),
        1 => json().prop_map(|json| TokenPart::Bytes(json.to_string().into_bytes())),
        // Nested deeper than the parser allows.
        1 => (0..400usize).prop_map(|levels| TokenPart::Bytes(b"{\"a\":[".repeat(levels))),
        1 => texts().prop_map(TokenPart::Text),
    ]
}

#[test]
fn modified_token_is_refused() {
    let valid = valid();
    let issuers = issuers(published().as_bytes()).unwrap();

    for token in &valid {
        assert!(authenticated(&issuers, token).is_some());
    }

    let cases = ([parts(), parts(), parts()], few_mutations());
    run("tokens", &["admitted", "refused"], cases, |(parts, mutations)| {
        let part = |(at, part): (usize, TokenPart)| match part {
            TokenPart::Of(token) => valid[token].split('.').nth(at).unwrap().to_owned(),
            TokenPart::Bytes(bytes) => encoded(bytes),
            TokenPart::Text(text) => text,
        };
        let parts: Vec<String> = parts.into_iter().enumerate().map(part).collect();
        let token = mutate_text(&parts.join("."), &mutations);

        let authenticated = authenticated(&issuers, &token).is_some();
        prop_assert_eq!(authenticated, valid.contains(&token), "{}", token);
        Ok(if authenticated { "admitted" } else { "refused" })
    });
}

/// Unusual values for a claim or a header field.
fn odd() -> impl Strategy<Value = Value> {
    let numbers = [
        json!(0),
        json!(-1),
        json!(-0.0),
        json!(NOW - 31),
        json!(NOW - 30),
        json!(NOW - 29),
        json!(NOW as f64 - 29.5),
        json!(NOW + 30),
        json!(NOW + 31),
        json!(MAX_TIMESTAMP_SECONDS - 31.0),
        json!(MAX_TIMESTAMP_SECONDS),
        json!(i64::MAX),
        json!(u64::MAX),
        json!(1e308),
        json!(-1e308),
    ];
    let texts_of_ours =
        ["https://corp", "us", "EdDSA", "ed", "ec", "none", "HS256", "alice", "https://corp/"];
    prop_oneof![
        4 => select(numbers.to_vec()),
        4 => select(texts_of_ours.to_vec()).prop_map(Value::from),
        1 => Just(json!(["us", 1])),
        1 => Just(json!(["a", ""])),
        1 => texts().prop_map(Value::from),
        1 => json(),
    ]
}

/// The fields in written order, with some changed, omitted or duplicated.
fn members(valid: Vec<(&'static str, Value)>) -> impl Strategy<Value = Vec<(&'static str, Value)>> {
    let given = valid.into_iter().map(|(name, value)| {
        let valid = Just(vec![(name, value)]);
        prop_oneof![
            40 => valid.clone(),
            2 => Just(Vec::new()),
            4 => odd().prop_map(move |value| vec![(name, value)]),
            1 => (valid, odd()).prop_map(move |(valid, odd)| [valid, vec![(name, odd)]].concat()),
        ]
    });
    given.collect::<Vec<_>>().prop_map(|members| members.concat())
}

fn object(members: &[(&str, Value)]) -> String {
    let members: Vec<String> =
        members.iter().map(|(name, value)| format!("{}:{value}", json!(name))).collect();
    format!("{{{}}}", members.join(","))
}

/// The field with this name, if it occurs exactly once.
fn one<'m>(members: &'m [(&str, Value)], name: &str) -> Option<&'m Value> {
    members.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
}

/// An independent implementation of the rules of RFC 7519 and `docs/reference/configuration.md` for
/// a token with a valid signature.
fn should_be_admitted(header: &[(&str, Value)], claims: &[(&str, Value)]) -> bool {
    let once = |members: &[(&str, Value)]| {
        members
            .iter()
            .enumerate()
            .all(|(at, (name, _))| members[..at].iter().all(|(other, _)| other != name))
    };
    let is =
        |name: &str, expected: &str| one(claims, name).is_some_and(|value| *value == *expected);
    let audience = is("aud", "us")
        || one(claims, "aud")
            .and_then(Value::as_array)
            .is_some_and(|all| all.contains(&json!("us")));
    let now = NOW as f64;
    let is_unexpired = one(claims, "exp").and_then(Value::as_f64);
    let is_unexpired =
        is_unexpired.is_some_and(|end| now < end + 30.0 && end - 30.0 <= now + 24.0 * 3600.0);
    let has_started = one(claims, "nbf").is_none_or(|begin| {
        begin.as_f64().is_some_and(|begin| begin - 30.0 <= now && begin > -1e11)
    });
    let subject = one(claims, "sub").and_then(Value::as_str);
    let subject = subject.is_some_and(|subject| Principal::new("corp", subject).is_ok());
    once(header)
        && once(claims)
        && one(header, "crit").is_none()
        && one(header, "alg") == Some(&json!("EdDSA"))
        && one(header, "kid") == Some(&json!("ed"))
        && is("iss", "https://corp")
        && audience
        && is_unexpired
        && has_started
        && subject
}

#[test]
fn signed_token_is_accepted_only_with_valid_header_and_claims() {
    let issuers = issuers(published().as_bytes()).unwrap();
    let header = (
        members(vec![("alg", json!("EdDSA")), ("kid", json!("ed")), ("typ", json!("JWT"))]),
        option::weighted(0.02, odd()),
    );
    let claims = members(vec![
        ("iss", json!("https://corp")),
        ("aud", json!("us")),
        ("exp", json!(NOW + 60)),
        ("nbf", json!(NOW)),
        ("sub", json!("alice")),
        ("groups", json!(["g"])),
    ]);

    run("signed tokens", &["admitted", "refused"], (header, claims), |((header, crit), claims)| {
        let header = [header, crit.map(|crit| ("crit", crit)).into_iter().collect()].concat();
        let token = signed_by(&ED25519_KEY, &object(&header), &object(&claims));
        let is_short_enough = token.len() <= MAX_TOKEN_BYTES;

        let identity = authenticated(&issuers, &token);
        let should = is_short_enough && should_be_admitted(&header, &claims);
        prop_assert_eq!(identity.is_some(), should, "{:?} {:?}", header, claims);

        let forged = signed_by(&UNTRUSTED_KEY, &object(&header), &object(&claims));
        prop_assert_eq!(authenticated(&issuers, &forged), None, "a stranger's");

        let Some(identity) = identity else { return Ok("refused") };
        let subject = one(&claims, "sub").and_then(Value::as_str).unwrap();
        prop_assert_eq!(identity.principal.as_str(), format!("corp:{subject}"));
        let named = match one(&claims, "groups") {
            Some(Value::Array(groups)) => groups.clone(),
            other => other.cloned().into_iter().collect(),
        };
        let of_corp = |group: &Principal| {
            group.authenticator() == "corp" && named.iter().any(|named| *named == *group.subject())
        };
        prop_assert!(identity.groups.iter().all(of_corp));
        let end = one(&claims, "exp").and_then(Value::as_f64).unwrap() + 30.0;
        prop_assert!((identity.expires.unwrap().as_duration().as_secs_f64() - end).abs() < 1e-3);
        Ok("admitted")
    });
}

/// However a set of keys is corrupted, it verifies nothing that its issuer has not signed.
#[test]
fn corrupted_key_set_accepts_no_forged_token() {
    let published = published();
    let valid = valid();
    let claims =
        json!({"iss": "https://corp", "aud": "us", "exp": NOW + 60, "sub": "alice"}).to_string();
    let forged: Vec<String> = [r#"{"alg":"EdDSA","kid":"ed"}"#, r#"{"alg":"EdDSA"}"#]
        .into_iter()
        .map(|header| signed_by(&UNTRUSTED_KEY, header, &claims))
        .collect();

    run("sets of keys", &["read", "refused"], mutations(), |mutations| {
        let Ok(issuers) = issuers(&mutate(published.as_bytes(), &mutations)) else {
            return Ok("refused");
        };
        for token in &valid {
            authenticated(&issuers, token);
        }
        for token in &forged {
            prop_assert_eq!(authenticated(&issuers, token), None);
        }
        Ok("read")
    });
}
