//! Pins the form of `passkeys.credential`, which `webauthn-rs` defines.
//!
//! If an upgrade of the library fails here, it would lock out everybody who has a passkey. Migrate
//! the stored credentials, instead of only changing the test credential.

use super::*;

/// A stored ES256 passkey for `approvals.example.com`, and its response to a challenge.
fn fixture(part: &str) -> Value {
    let mut all: Value = serde_json::from_str(include_str!("test_credential.json")).unwrap();
    all[part].take()
}

fn stored_passkey() -> Passkey {
    serde_json::from_value(fixture("stored")).expect("the stored form is readable")
}

/// This test also fails if the library's state no longer takes a challenge of ours.
#[test]
fn stored_passkey_verifies_its_signature() {
    let url = PublicUrl::try_from("https://approvals.example.com".to_owned()).unwrap();
    let passkeys = Passkeys::new(&url).unwrap();
    let challenge = URL_SAFE_NO_PAD.decode(fixture("challenge").as_str().unwrap()).unwrap();
    let state = passkeys.expecting(&challenge).unwrap();
    let response: PublicKeyCredential = serde_json::from_value(fixture("response")).unwrap();
    let key = stored_passkey();
    assert!(public_key(&key).is_some(), "it can be exported");
    passkeys.0.finish_discoverable_authentication_v2(&response, state, key).unwrap();
}

/// During an upgrade, older servers read what newer ones write.
#[test]
fn passkey_is_written_in_the_stored_form() {
    assert_eq!(serde_json::to_value(stored_passkey()).unwrap(), fixture("stored"));
}
