//! Signing in, and the responses that must not sign in.

use approval_client::proto::{ApprovalState, Outcome};
use reqwest::{StatusCode, header};
use serde_json::{Value, json};
use test_support::browser::{Browser, PHONE};

use super::{Fields, PasskeyInbox, answer, session_cookie};

async fn signed_login(site: &PasskeyInbox, phone: &mut Browser) -> Fields {
    answer(phone, &site.prompt("/login", "", &Fields::new()).await).await
}

/// Sets the counter of the phone's passkey. With -1 it always sends 0, like a synced passkey.
async fn set_counter(phone: &mut Browser, count: i64) {
    let mut credential =
        phone.authenticator("getCredentials", json!({})).await["credentials"][0].take();
    credential["signCount"] = count.into();
    phone.authenticator("clearCredentials", json!({})).await;
    phone.authenticator("addCredential", json!({"credential": credential})).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn link_prompt_and_tap_approve_a_request() {
    let site = PasskeyInbox::new().await;
    let mut phone = site.phone_of("maria").await;
    let id = site.request("w1", "delete_workspace").await;
    phone.sign_in_with_passkey(&site.url(&format!("/approvals/{id}"))).await;
    phone.press("button", "Approve once").await;
    phone.see("You approved").await;
    assert_eq!(site.state(&id).await, ApprovalState::Approved);
    assert_eq!(site.backend.require("w1", "delete_workspace").await.outcome(), Outcome::Approved);

    // Somebody who dismisses the prompt gets a button.
    phone.authenticator("setUserVerified", json!({"isUserVerified": false})).await;
    phone.run("await context.clearCookies()").await;
    phone.open(&site.url("/login")).await;
    phone.check().await;
    phone.press("button", "Sign in with your passkey").await;
    phone.see("The passkey prompt was cancelled").await;
    phone.picture("passkey-sign-in").await;
    phone.open(&site.url(&format!("/terminal?port=1&challenge={}", "a".repeat(43)))).await;
    phone.see("Terminals cannot sign in here").await;
}

/// KeePassXC 2.7.12 sets both flags for the passkeys that earlier versions created without them.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn changed_backup_flags_sign_in_but_a_repeated_counter_does_not() {
    let site = PasskeyInbox::new().await;
    let mut phone = site.phone_of("maria").await;
    let key = phone.authenticator("getCredentials", json!({})).await["credentials"][0].take();
    assert_eq!(key["backupEligibility"], false);
    let flags = |is_set: bool| json!({"credentialId": key["credentialId"], "backupEligibility": is_set, "backupState": is_set});

    phone.authenticator("setCredentialProperties", flags(true)).await;
    let signed = signed_login(&site, &mut phone).await;
    let reply = site.post("/login", "", &signed).await;
    assert!(reply.cookie.is_some(), "{}", reply.text);

    set_counter(&mut phone, key["signCount"].as_i64().unwrap()).await;
    let repeated = signed_login(&site, &mut phone).await;
    site.post("/login", "", &repeated).await.assert_refused("may have been copied");

    // The reverse: it was registered with the flags, and another app has it without them.
    let registered = "UPDATE approval_authority.passkeys SET credential = jsonb_set(credential, '{cred,backup_eligible}', 'true')";
    site.database.execute(registered).await;
    phone.authenticator("setCredentialProperties", flags(false)).await;
    let signed = signed_login(&site, &mut phone).await;
    let reply = site.post("/login", "", &signed).await;
    assert!(reply.cookie.is_some(), "{}", reply.text);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn challenge_works_once_on_any_server_and_for_one_origin() {
    let site = PasskeyInbox::new().await;
    let mut phone = site.phone_of("maria").await;
    let other = site.second_server().await;
    // Without a counter, only the challenge can stop a replay.
    let no_counter = "UPDATE approval_authority.passkeys SET credential = jsonb_set(credential, '{cred,counter}', '0')";
    site.database.execute(no_counter).await;
    set_counter(&mut phone, -1).await;

    let signed = signed_login(&other, &mut phone).await;
    other.post("/login", "", &signed).await.assert_refused("used on another site");
    let (first, second) =
        tokio::join!(site.post("/login", "", &signed), site.post("/login", "", &signed));
    let (accepted, replayed) =
        if first.cookie.is_some() { (first, second) } else { (second, first) };
    assert_eq!(accepted.status, StatusCode::SEE_OTHER, "{}", accepted.text);
    replayed.assert_refused("already used");

    let signed = signed_login(&site, &mut phone).await;
    site.database.set_clock_offset("5 minutes").await;
    site.post("/login", "", &signed).await.assert_refused("prompt has expired");
    site.database.set_clock_offset("0 seconds").await;
    assert!(site.post("/login", "", &signed).await.cookie.is_some(), "the counter may stay 0");
    assert_eq!(site.count("sessions").await, 3);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn invalid_responses_do_not_sign_in_and_write_nothing() {
    let site = PasskeyInbox::new().await;
    let mut phone = site.phone_of("maria").await;
    for (flag, why) in [("isBadUV", "did not verify you"), ("isBogusSignature", "is not valid")] {
        phone.authenticator("setResponseOverrideBits", json!({flag: true})).await;
        site.post("/login", "", &signed_login(&site, &mut phone).await).await.assert_refused(why);
    }
    phone.authenticator("setResponseOverrideBits", json!({})).await;

    let signed = signed_login(&site, &mut phone).await;
    let other_id = json!("AAAAAAAAAAAAAAAAAAAAAA");
    for (pointer, value, why) in [
        ("/response/userHandle", other_id.clone(), "is not valid"),
        ("/response/userHandle", Value::Null, "is not valid"),
        ("/rawId", other_id, "not registered here"),
        ("", Value::Null, "is not valid"),
    ] {
        let mut credential: Value = serde_json::from_str(&signed[1].1).unwrap();
        *credential.pointer_mut(pointer).expect(pointer) = value;
        let fields = vec![signed[0].clone(), ("credential", credential.to_string())];
        site.post("/login", "", &fields).await.assert_refused(why);
    }
    let newer = signed_login(&site, &mut phone).await;
    let mixed = vec![newer[0].clone(), signed[1].clone()];
    site.post("/login", "", &mixed).await.assert_refused("was for something else");
    assert_eq!(site.count("used_challenges").await, 0);
    assert_eq!(site.count("sessions").await, 1);

    assert!(site.post("/login", "", &newer).await.cookie.is_some());
    site.post("/login", "", &signed).await.assert_refused("may have been copied");
    assert_eq!(site.count("used_challenges").await, 1);
    assert_eq!(site.count("sessions").await, 2);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn removing_a_passkey_ends_only_its_sessions() {
    let site = PasskeyInbox::new().await;
    let mut lost = site.phone_of("maria").await;
    let listed = site.run(&["passkeys", "list"]).await;
    let mut kept = site.phone_of("maria").await;
    let id = site.request("w1", "delete_workspace").await;
    lost.open(&site.url(&format!("/approvals/{id}"))).await;
    let cookie = session_cookie(&mut lost).await;
    let changes = reqwest::Client::new().get(site.url("/changes")).header(header::COOKIE, &cookie);
    let changes = changes.send().await.unwrap().error_for_status().unwrap();
    let decision = site.decision(&id, "approve").await;

    site.run(&["passkeys", "remove", listed.split(' ').next().unwrap()]).await;
    site.post("/decide", &cookie, &decision).await.assert_refused("Your session has expired");
    assert_eq!(site.state(&id).await, ApprovalState::Pending);
    site.request("w2", "delete_workspace").await;
    changes.text().await.expect("the stream ends");
    lost.run("await page.reload({ waitUntil: 'commit' })").await;
    lost.see("This passkey was removed").await;
    lost.picture("passkey-removed").await;

    kept.open(&site.url("/passkeys")).await;
    kept.see("You signed in with this passkey").await;
    assert_eq!(kept.run("return await page.getByText('Last used').count()").await, json!(1));
    kept.picture("passkeys").await;
    let cookie = session_cookie(&mut kept).await;
    assert_eq!(site.post("/decide", &cookie, &decision).await.status, StatusCode::SEE_OTHER);
    // The same phone can be invited again.
    lost.register_passkey(&site.invite("maria").await).await;
    lost.sign_in_with_passkey(&site.url("/")).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn page_can_be_installed_on_a_home_screen() {
    let site = PasskeyInbox::new().await;
    let mut phone = Browser::new(PHONE).await;
    phone.open(&site.invite("maria").await).await;
    let script = "const cdp = await context.newCDPSession(page);
        const { errors, data, url } = await cdp.send('Page.getAppManifest');
        const width = async (src) => { const icon = Object.assign(new Image(), { src }); await icon.decode(); return icon.width; };
        const { display, icons } = JSON.parse(data);
        return [errors, display, await Promise.all(icons.map((icon) => page.evaluate(width, new URL(icon.src, url).href)))]";
    assert_eq!(phone.run(script).await, json!([[], "standalone", [192, 512]]));
}
