//! Accepted and refused tokens of an issuer, without a server.

use std::sync::Arc;

use approval_engine::auth::{
    Identity,
    jwks::Keys,
    jwt::{Issuer, Issuers, TokenError, Unverified, looks_like_jwt},
};
use aws_lc_rs::hmac;
use jiff::Timestamp;
use serde_json::{Value, json};
use test_support::issuer::{Key, RSA, encoded, key_set, published};

const NOW: i64 = 1_780_000_000;

fn issuer(name: &str, keys: &[Value]) -> Issuer {
    test_support::issuer::issuer(name, Keys::Static(Arc::new(key_set(keys))))
}

/// Claims that are good for an hour.
fn claims() -> Value {
    json!({
        "iss": "https://corp.example", "aud": "approval-authority", "sub": "alice",
        "exp": NOW + 3600, "iat": NOW, "groups": ["org-admins"],
    })
}

/// The same claims with overrides. A null removes a claim.
fn claims_with(changed: &Value) -> Value {
    let mut claims = claims();
    for (name, value) in changed.as_object().unwrap() {
        if value.is_null() {
            claims.as_object_mut().unwrap().remove(name);
        } else {
            claims[name] = value.clone();
        }
    }
    claims
}

/// Authenticates a token against these issuers.
async fn examine(issuers: &Issuers, token: &str) -> Result<Identity, TokenError> {
    let token = Unverified::parse(token)?;
    let now = Timestamp::from_second(NOW).unwrap();
    let verified = issuers.of(&token)?.identify(&token, now).await?;
    Ok(verified.identity)
}

/// The logged reason for refusing a token.
async fn refusal_reason(issuers: &Issuers, token: &str) -> String {
    examine(issuers, token).await.unwrap_err().to_string()
}

fn corp(keys: &[Value]) -> Issuers {
    [issuer("corp", keys)].into_iter().collect()
}

#[tokio::test]
async fn each_algorithm_works_with_a_key_of_its_kind() {
    for key in [&*RSA, &Key::ec(), &Key::ed()] {
        let issuers = corp(&[key.jwk("k")]);
        let identity = examine(&issuers, &key.token("k", &claims())).await.unwrap();
        assert_eq!(identity.principal.as_str(), "corp:alice");
        assert_eq!(identity.groups[0].as_str(), "corp:org-admins");
        let expires = identity.expires.unwrap().as_second();
        assert_eq!(expires, NOW + 3600 + 30, "and 30 s of leeway");
    }
}

#[tokio::test]
async fn the_key_determines_the_algorithm() {
    let ec = Key::ec();
    let ed = Key::ed();
    let issuers = corp(&[RSA.jwk("rsa"), ec.jwk("ec"), ed.jwk("ed")]);
    let claims = claims().to_string();
    let unsigned = |header: &Value| {
        let header = header.to_string();
        format!("{}.{}", encoded(header), encoded(&claims))
    };

    for none in ["none", "None", "NONE", ""] {
        let header = json!({"alg": none, "kid": "rsa"});
        let expected = format!("its algorithm {none:?} is not RS256, ES256 or EdDSA");
        for signature in ["", "AAAA"] {
            let token = format!("{}.{signature}", unsigned(&header));
            assert_eq!(refusal_reason(&issuers, &token).await, expected);
        }
    }

    // An attacker can use the issuer's public key as a shared secret if the verifier trusts the
    // header's algorithm.
    for secret in [RSA.jwk("rsa").to_string(), published(&[RSA.jwk("rsa")])] {
        let text = unsigned(&json!({"alg": "HS256", "kid": "rsa"}));
        let tag =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), text.as_bytes());
        let token = format!("{text}.{}", encoded(tag));
        let expected = "its algorithm \"HS256\" is not RS256, ES256 or EdDSA";
        assert_eq!(refusal_reason(&issuers, &token).await, expected);
    }

    for (key, header, reason) in [
        (&ec, json!({"alg": "RS256", "kid": "ec"}), "\"RS256\" does not match the key"),
        (&*RSA, json!({"alg": "PS256", "kid": "rsa"}), "\"PS256\" is not RS256"),
        (&*RSA, json!({"alg": "rs256", "kid": "rsa"}), "\"rs256\" is not RS256"),
        (&ec, json!({"alg": "RS256", "kid": "rsa"}), "the signature is invalid"),
        (&ed, json!({"alg": "ES256", "kid": "ec"}), "the signature is invalid"),
        (&*RSA, json!({"kid": "rsa"}), "it has no alg"),
        (&*RSA, json!({"alg": 1, "kid": "rsa"}), "alg is not text"),
        (&*RSA, json!({"alg": "RS256", "kid": 1}), "kid is not text"),
    ] {
        let token = key.sign(&header.to_string(), &claims);
        let logged = refusal_reason(&issuers, &token).await;
        assert!(logged.contains(reason), "{header}: {logged}");
    }
}

#[tokio::test]
async fn a_token_with_an_invalid_claim_is_refused() {
    let key = Key::ed();
    let issuers = corp(&[key.jwk("k")]);

    for (changed, expected) in [
        (json!({"aud": "others"}), Err("it is for another audience")),
        (json!({"aud": ["others", "another"]}), Err("it is for another audience")),
        (json!({"aud": []}), Err("it is for another audience")),
        (json!({"aud": ["others", "approval-authority"]}), Ok(())),
        (json!({"aud": null}), Err("it has no aud")),
        (json!({"aud": {"approval-authority": 1}}), Err("aud is neither a string nor a list")),
        (json!({"iss": "https://evil.example"}), Err("no issuer \"https://evil.example\"")),
        (json!({"iss": "https://corp.example/"}), Err("no issuer \"https://corp.example/\"")),
        (json!({"iss": "HTTPS://corp.example"}), Err("no issuer \"HTTPS://corp.example\"")),
        (json!({"iss": ["https://corp.example"]}), Err("iss is not text")),
        (json!({"iss": null}), Err("it has no iss")),
        (json!({"exp": NOW - 29}), Ok(())),
        (json!({"exp": NOW - 30}), Err("it has expired")),
        (json!({"exp": 1_779_999_970.5}), Ok(())),
        (json!({"exp": 1_779_999_969.5}), Err("it has expired")),
        (json!({"exp": 0}), Err("it has expired")),
        (json!({"exp": null}), Err("it has no exp")),
        (json!({"exp": NOW + 24 * 3600 + 30}), Ok(())),
        (json!({"exp": NOW + 24 * 3600 + 31}), Err("it is valid for longer than")),
        (json!({"exp": (NOW + 3600).to_string()}), Err("exp is not a time")),
        (json!({"exp": 1e300}), Err("exp is not a time")),
        (json!({"nbf": NOW + 30}), Ok(())),
        (json!({"nbf": NOW + 31}), Err("it is not valid yet")),
        (json!({"nbf": NOW - 3600}), Ok(())),
        (json!({"nbf": "now"}), Err("nbf is not a time")),
        (json!({"sub": null}), Err("it has no sub")),
        (json!({"sub": ""}), Err("its sub must be <authenticator>:<subject>")),
        (json!({"sub": 7}), Err("sub is not text")),
        (json!({"sub": "al\u{200b}ice"}), Err("must not contain invisible characters")),
        (json!({"sub": "alice\n"}), Err("must not contain control characters")),
        (json!({"sub": "a".repeat(600)}), Err("must be 1 to 512 bytes")),
        (json!({"groups": null}), Ok(())),
        (json!({"groups": []}), Ok(())),
        (json!({"groups": "org-admins"}), Ok(())),
    ] {
        let examined = examine(&issuers, &key.token("k", &claims_with(&changed))).await;
        match (&examined, expected) {
            (Ok(_), Ok(())) => {}
            (Err(logged), Err(reason)) if logged.to_string().contains(reason) => {}
            _ => panic!("{changed}: {examined:?}, not {expected:?}"),
        }
    }
}

#[tokio::test]
async fn groups_that_no_policy_can_name_are_ignored() {
    let key = Key::ed();
    let issuers = corp(&[key.jwk("k")]);
    let groups = json!({"groups": ["", "a ", "b:c", "tokens:x"]});
    let identity = examine(&issuers, &key.token("k", &claims_with(&groups))).await.unwrap();
    let groups: Vec<&str> = identity.groups.iter().map(|group| group.as_str()).collect();
    assert_eq!(groups, ["corp:b:c", "corp:tokens:x"]);

    let silent = Issuer { groups_claim: None, ..issuer("corp", &[key.jwk("k")]) };
    let silent: Issuers = [silent].into_iter().collect();
    let identity = examine(&silent, &key.token("k", &claims())).await.unwrap();
    assert!(identity.groups.is_empty(), "no claim is configured");
}

/// The cases show how Entra ID, Keycloak, Okta and AD FS send groups, or do not.
#[tokio::test]
async fn a_token_without_groups_says_which_claim_is_wrong() {
    let key = Key::ed();
    let with_claim = |claim: &str| -> Issuers {
        let groups_claim = Some(claim.to_owned());
        [Issuer { groups_claim, ..issuer("corp", &[key.jwk("k")]) }].into_iter().collect()
    };

    let elsewhere = json!({"endpoint": "https://graph.example/getMemberObjects"});
    let roles = json!({"roles": ["approvers"]});

    for (claim, changed, why) in [
        ("groups", json!({"groups": "approvers"}), None),
        ("groups", json!({"groups": []}), Some(r#"the claim "groups" is empty"#)),
        ("groups", json!({"groups": null}), Some(r#"the claim "groups" is missing"#)),
        (
            "groups",
            json!({"groups": null, "_claim_names": {"groups": "src1"}, "_claim_sources": {"src1": elsewhere}}),
            Some("too many groups"),
        ),
        ("groups", json!({"groups": null, "hasgroups": true}), Some("too many groups")),
        (
            "groups",
            json!({"groups": {"approvers": true}}),
            Some(r#"the claim "groups" is an object"#),
        ),
        ("groups", json!({"groups": ["approvers", 1]}), Some("is a list of other types")),
        ("groups", json!({"groups": 7}), Some("is not a string")),
        ("roles", json!({"realm_access": roles}), Some(r#""roles" is nested in "realm_access""#)),
        ("realm_access.roles", json!({"realm_access": roles}), Some("nested in")),
        ("roles", json!({"resource_access": {"approvals": roles}}), Some("nested in")),
    ] {
        let token = key.token("k", &claims_with(&changed));
        let identity = examine(&with_claim(claim), &token).await.unwrap();
        assert_eq!(identity.groups.len(), usize::from(why.is_none()), "{changed}");
        let logged = identity.missing_groups_reason.unwrap_or_default();
        assert!(
            logged.contains(why.unwrap_or_default()) && logged.is_empty() == why.is_none(),
            "{logged}"
        );
    }
}

#[tokio::test]
async fn other_claims_can_name_the_audience_and_the_principal() {
    let key = Key::ec();
    let claims = json!({
        "aud": null, "client_id": "approval-authority", "sub": "repo:a/b:environment:production",
        "workflow_ref": "a/b/.github/workflows/deploy.yml@refs/heads/main",
    });
    let corp = issuer("corp", &[key.jwk("k")]);
    let configured = Issuer {
        audience_claim: Some("client_id".to_owned()),
        subject_claim: "workflow_ref".to_owned(),
        ..corp.clone()
    };
    let token = key.token("k", &claims_with(&claims));

    assert_eq!(refusal_reason(&[corp].into_iter().collect(), &token).await, "it has no aud");

    let configured = [configured].into_iter().collect();
    let identity = examine(&configured, &token).await.unwrap();
    let expected = "corp:a/b/.github/workflows/deploy.yml@refs/heads/main";
    assert_eq!(identity.principal.as_str(), expected);

    for (changed, reason) in [
        (json!({"aud": "others", "client_id": "approval-authority"}), "it is for another audience"),
        (json!({"aud": null, "client_id": "others"}), "it is for another audience"),
        (json!({}), "it has no workflow_ref"),
    ] {
        let token = key.token("k", &claims_with(&changed));
        assert_eq!(refusal_reason(&configured, &token).await, reason, "{changed}");
    }
}

#[tokio::test]
async fn a_token_without_the_alias_claim_cannot_approve() {
    let key = Key::ed();
    let corp = issuer("corp", &[key.jwk("k")]);
    let with_aliases = Issuer { alias_claim: Some("email".to_owned()), ..corp.clone() };
    let with_aliases: Issuers = [with_aliases].into_iter().collect();
    let without: Issuers = [corp].into_iter().collect();

    for (email, alias) in [
        (json!("alice@corp.example"), Some("alice@corp.example")),
        (json!(null), None),
        (json!(""), None),
        (json!(["alice@corp.example"]), Some("alice@corp.example")),
        (json!("al\u{200b}ice@corp.example"), None),
    ] {
        let token = key.token("k", &claims_with(&json!({ "email": email })));
        let identity = examine(&with_aliases, &token).await.unwrap();
        assert_eq!(identity.alias.as_ref().map(|alias| alias.as_str()), alias, "{email}");
        assert_eq!(identity.may_approve, alias.is_some(), "{email}");

        let identity = examine(&without, &token).await.unwrap();
        assert_eq!(identity.alias, None, "{email}");
        assert!(identity.may_approve, "{email}");
    }

    // Each of several names is compared with those of approvers, but this person cannot approve.
    let several = json!({ "email": ["alice@corp.example", "", "a.smith@corp.example"] });
    let token = key.token("k", &claims_with(&several));
    let identity = examine(&with_aliases, &token).await.unwrap();
    let alias = identity.alias.as_ref().map(|alias| alias.as_str());
    assert_eq!(alias, Some("alice@corp.example; a.smith@corp.example"));
    assert!(!identity.may_approve);
}

#[tokio::test]
async fn an_issuer_cannot_sign_for_another() {
    let of_corp = Key::ec();
    let of_partner = Key::ec();
    let issuers: Issuers =
        [issuer("corp", &[of_corp.jwk("k")]), issuer("partner", &[of_partner.jwk("k")])]
            .into_iter()
            .collect();

    let partners = claims_with(&json!({"iss": "https://partner.example"}));
    let token = of_partner.token("k", &partners);
    let identity = examine(&issuers, &token).await.unwrap();
    assert_eq!(identity.principal.as_str(), "partner:alice");
    assert_eq!(identity.groups[0].as_str(), "partner:org-admins");

    // Another issuer's key with the same id, and another issuer's token.
    let forged = of_partner.token("k", &claims());
    assert_eq!(refusal_reason(&issuers, &forged).await, "the signature is invalid");

    let corp = issuer("corp", &[of_partner.jwk("k")]);
    let now = Timestamp::from_second(NOW).unwrap();
    let led_astray = corp.identify(&Unverified::parse(&token).unwrap(), now).await;
    assert!(matches!(led_astray, Err(TokenError::UnknownIssuer(_))), "{led_astray:?}");
}

#[tokio::test]
async fn a_key_is_found_by_its_id_or_by_being_the_only_one() {
    let one = Key::ec();
    let two = Key::ec();
    let unnamed = one.sign("{\"alg\":\"ES256\"}", &claims().to_string());
    let both = corp(&[one.jwk("one"), two.jwk("two")]);
    assert_eq!(
        refusal_reason(&both, &one.token("three", &claims())).await,
        "the issuer has no key \"three\""
    );
    assert_eq!(
        refusal_reason(&both, &one.token("two", &claims())).await,
        "the signature is invalid"
    );
    assert_eq!(
        refusal_reason(&both, &unnamed).await,
        "it does not identify one of the issuer's keys"
    );
    assert!(examine(&corp(&[one.jwk("one")]), &unnamed).await.is_ok());
    assert_eq!(
        refusal_reason(&corp(&[two.jwk("two")]), &unnamed).await,
        "the signature is invalid"
    );
    assert_eq!(refusal_reason(&corp(&[]), &unnamed).await, "the issuer has no known keys");

    // Several keys can share an id.
    let same = corp(&[two.jwk("same"), Key::ed().jwk("same"), one.jwk("same")]);
    assert!(examine(&same, &one.token("same", &claims())).await.is_ok());
    // A long name is truncated in the log.
    let long = refusal_reason(&both, &one.token(&"k".repeat(5_000), &claims())).await;
    assert!(long.len() < 200, "{long}");
}

#[tokio::test]
async fn keys_for_other_purposes_are_ignored() {
    let key = Key::ec();
    let jwk_with = |member: &str, value: Value| {
        let mut jwk = key.jwk("k");
        jwk[member] = value;
        jwk
    };

    let token = key.token("k", &claims());

    for (jwk, used) in [
        (jwk_with("use", json!("sig")), true),
        (jwk_with("alg", json!("ES256")), true),
        (jwk_with("key_ops", json!(["verify"])), true),
        (jwk_with("x5t", json!("whatever")), true),
        (jwk_with("use", json!("enc")), false),
        (jwk_with("use", json!("tls")), false),
        (jwk_with("key_ops", json!(["sign"])), false),
        (jwk_with("alg", json!("ES384")), false),
        (jwk_with("alg", json!("RS256")), false),
        (jwk_with("alg", json!("HS256")), false),
        (jwk_with("crv", json!("P-384")), false),
        (jwk_with("crv", json!("secp256k1")), false),
        (jwk_with("kty", json!("OKP")), false),
        (json!({"kty": "oct", "kid": "k", "k": encoded([7; 32])}), false),
        (json!("k"), false),
    ] {
        // A valid key in the same set is still used.
        let set = key_set(&[jwk.clone(), Key::ed().jwk("other")]);
        assert_eq!(set.named("k").len(), usize::from(used), "{jwk}");
        assert_eq!(set.named("other").len(), 1, "{jwk}");
        assert_eq!(examine(&corp(std::slice::from_ref(&jwk)), &token).await.is_ok(), used, "{jwk}");
    }

    let mut for_pss = RSA.jwk("k");
    for_pss["alg"] = json!("PS256");
    assert!(key_set(&[for_pss]).is_empty());

    // As an RSA key of 2047 bits is, however many zeros are put in front of it.
    let modulus = |first: &[u8], rest: usize| encoded([first, &vec![0xff; rest]].concat());
    for (n, bits) in [
        (modulus(&[0xff], 127), 1024),
        (modulus(&[0x7f], 255), 2047),
        (modulus(&[0, 0, 0x7f], 255), 2047),
        (modulus(&[0x80], 255), 2048),
        (modulus(&[0, 0x80], 255), 2048),
        (modulus(&[], 0), 0),
        ("no base64url!".to_owned(), 0),
    ] {
        let jwk = json!({"kty": "RSA", "kid": "k", "n": n, "e": "AQAB"});
        assert_eq!(key_set(&[jwk]).is_empty(), bits < 2048, "{bits} bits");
    }
}

#[tokio::test]
async fn malformed_tokens_are_refused() {
    let key = Key::ed();
    let issuers = corp(&[key.jwk("k")]);
    let good = claims().to_string();
    let header = "{\"alg\":\"EdDSA\",\"kid\":\"k\"}";
    assert!(examine(&issuers, &key.sign(header, &good)).await.is_ok(), "as it should be");

    for (header, claims, reason) in [
        (
            "{\"alg\":\"none\",\"alg\":\"EdDSA\",\"kid\":\"k\"}",
            good.as_str(),
            "header: duplicate field",
        ),
        ("{\"alg\":\"EdDSA\",\"kid\":\"k\",\"kid\":\"l\"}", &good, "header: duplicate field"),
        ("{\"alg\":\"EdDSA\",\"kid\":\"k\",\"crit\":[\"b64\"],\"b64\":false}", &good, "critical"),
        ("{\"alg\":\"EdDSA\",\"kid\":\"k\",\"crit\":[]}", &good, "critical"),
        ("[\"EdDSA\"]", &good, "header: not an object"),
        ("", &good, "header: not JSON"),
        (
            "{\"alg\":\"EdDSA\",\"kid\":\"k\",\"jwk\":{\"k\":1,\"k\":2}}",
            &good,
            "header: duplicate field",
        ),
        (
            header,
            "{\"iss\":\"https://evil.example\",\"iss\":\"https://corp.example\"}",
            "duplicate field",
        ),
        (header, "null", "claims: not an object"),
        (header, "{\"sub\":\"alice\"", "claims: not JSON"),
        (header, &"[".repeat(5_000), "claims: no"),
    ] {
        let logged = refusal_reason(&issuers, &key.sign(header, claims)).await;
        assert!(logged.contains(reason), "{header} {claims}: {logged}");
    }

    let token = key.sign(header, &good);
    let (signed, signature) = token.rsplit_once('.').unwrap();
    for (token, reason) in [
        (format!("{signed}.{signature}="), "the signature is invalid"),
        (format!("{signed}."), "the signature is invalid"),
        (format!("{signed}.{}", &signature[2..]), "the signature is invalid"),
        (format!("{}.{signature}", signed.replace('.', "=.")), "header: Invalid"),
        (signed.to_owned(), "it does not have three parts"),
        ("..".to_owned(), "header: not JSON"),
        (format!("{token}.x"), "claims: Invalid"),
        ("a".repeat(1024 * 1024), "1048576 bytes"),
        (format!("{}.{}.{}", "a".repeat(600_000), "b".repeat(400_000), "c"), "it is too long"),
    ] {
        let logged = refusal_reason(&issuers, &token).await;
        assert!(logged.contains(reason), "{logged}");
    }
}

#[test]
fn a_token_with_three_parts_is_a_jwt() {
    assert!(looks_like_jwt("a.b.c") && looks_like_jwt(".."));
    for other in ["", "aa_token", "a.b", "a.b.c.d", "a.b.c.d.e"] {
        assert!(!looks_like_jwt(other), "{other}");
    }
}
