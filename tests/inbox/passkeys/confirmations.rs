//! `confirm = "login"`: each decision needs a signature of its own.

use approval_client::proto::ApprovalState;
use reqwest::StatusCode;
use serde_json::json;
use test_support::{database::connect, edit::Edit};

use super::{Fields, PasskeyInbox, answer, session_cookie};

#[tokio::test]
#[ignore = "needs Chromium"]
async fn one_tap_confirms_and_decides() {
    let site = PasskeyInbox::new().await;
    let mut phone = site.phone_of("maria").await;
    let id = site.request("w1", "drop_database").await;
    phone.open(&site.url(&format!("/approvals/{id}"))).await;
    phone.authenticator("setUserVerified", json!({"isUserVerified": false})).await;
    phone.press("button", "Approve once").await;
    phone.see("The passkey prompt was cancelled").await;
    phone.check().await;
    phone.picture("passkey-cancelled").await;
    assert_eq!(site.state(&id).await, ApprovalState::Pending);

    phone.authenticator("setUserVerified", json!({"isUserVerified": true})).await;
    phone.run("await page.reload()").await;
    phone.start_denial("not\ntonight").await;
    phone.press("button", "Deny").await;
    phone.see("Lift this denial").await;
    assert_eq!(site.state(&id).await, ApprovalState::Denied);
    phone
        .run(
            "await page.getByText('Lift this denial').click();
            await page.getByLabel('Reason').fill('a mistake');
            await page.getByRole('button', { name: 'Lift denial' }).press('Enter');
            await page.getByText('Lift this denial').waitFor({ state: 'detached' })",
        )
        .await;

    let ids =
        [site.request("w1", "drop_database").await, site.request("w2", "delete_workspace").await];
    phone.open(&site.url(&format!("/review?approval={}&approval={}", ids[0], ids[1]))).await;
    phone.press("button", "Approve all 2").await;
    phone.see("2 of 2 decisions recorded").await;

    let stop = site.process.caller("alice").await.stop("", "").await.unwrap();
    phone.open_until(&site.url(&format!("/resume?stop={stop}")), "Reason for resuming").await;
    phone.run("await page.getByLabel('Reason for resuming').fill('all is well')").await;
    phone.press("button", "Resume").await;
    phone.run("await page.getByText('Reason for resuming').waitFor({ state: 'detached' })").await;
    assert_eq!(site.count("stops WHERE resume_time IS NULL").await, 0);
    assert_eq!(site.count("used_challenges").await, 4, "one signature for each form");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn signature_confirms_only_its_own_decision() {
    let site = PasskeyInbox::new().await;
    let mut phone = site.phone_of("maria").await;
    let ids =
        [site.request("w1", "drop_database").await, site.request("w2", "drop_database").await];
    let approve = site.decision(&ids[0], "approve").await;
    let deny = site.decision(&ids[0], "deny").await;
    let other_session = session_cookie(&mut phone).await;
    phone.sign_in_with_passkey(&site.url(&format!("/approvals/{}", ids[0]))).await;
    let cookie = session_cookie(&mut phone).await;
    let decide = async |cookie: &str, form: &Fields, signed: &Fields| {
        site.post("/decide", cookie, &[form.clone(), signed.clone()].concat()).await
    };
    decide(&cookie, &approve, &Fields::new())
        .await
        .assert_refused("Confirm this with your passkey");

    let signed = answer(&mut phone, &site.prompt("/decide", &cookie, &deny).await).await;
    let other_approval = site.decision(&ids[1], "deny").await;
    let mut other_hash = deny.clone();
    other_hash[0].1 = other_approval[0].1.must_replace(&ids[1], &ids[0]);
    let both = [deny.clone(), other_approval[..1].to_vec()].concat();
    let retry = site.decision(&ids[0], "retry").await;
    let mut other_reason = deny.clone();
    let mut other_run = deny.clone();
    other_reason[2].1 += " twice";
    other_run[0].1 += " 1";
    for form in [&approve, &retry, &other_approval, &other_hash, &other_reason, &other_run, &both] {
        decide(&cookie, form, &signed).await.assert_refused("was for something else");
    }
    decide(&other_session, &deny, &signed).await.assert_refused("was for something else");
    site.post("/login", "", &signed).await.assert_refused("was for something else");
    let login = answer(&mut phone, &site.prompt("/login", "", &Fields::new()).await).await;
    decide(&cookie, &deny, &login).await.assert_refused("was for something else");

    let mut colleague = site.phone_of("noor").await;
    let mut prompt = site.prompt("/decide", &cookie, &deny).await;
    prompt["options"]["allowCredentials"] = json!([]);
    let foreign = answer(&mut colleague, &prompt).await;
    decide(&cookie, &deny, &foreign).await.assert_refused("belongs to somebody else");
    for id in &ids {
        assert_eq!(site.state(id).await, ApprovalState::Pending);
    }

    assert_eq!(decide(&cookie, &deny, &signed).await.status, StatusCode::SEE_OTHER);
    assert_eq!(site.state(&ids[0]).await, ApprovalState::Denied);
    decide(&cookie, &deny, &signed).await.assert_refused("already used");
    let unsigned = decide(&cookie, &other_approval, &Fields::new()).await;
    unsigned.assert_refused("Confirm this with your passkey");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn signed_form_is_refused_if_a_field_is_doubled() {
    let site = PasskeyInbox::new().await;
    let mut phone = site.phone_of("maria").await;
    let cookie = session_cookie(&mut phone).await;
    let id = site.request("w1", "drop_database").await;
    let deny = site.decision(&id, "deny").await;
    let mut lift = deny.clone();
    lift[1] = ("change", "lift".to_owned());

    for (path, form, button) in
        [("/decide", deny, ("decision", "approve")), ("/change", lift, ("change", "revoke"))]
    {
        let signature = answer(&mut phone, &site.prompt(path, &cookie, &form).await).await;
        let signed = [form, signature].concat();
        for (name, value) in [button, ("reason", "another"), ("credential", "")] {
            for position in [0, signed.len()] {
                let mut doubled = signed.clone();
                doubled.insert(position, (name, value.to_owned()));
                site.post(path, &cookie, &doubled).await.assert_refused("more than once");
            }
        }

        // The refused forms have neither changed the approval nor used up the signature.
        let reply = site.post(path, &cookie, &signed).await;
        assert_eq!(reply.status, StatusCode::SEE_OTHER, "{}", reply.text);
    }
}

/// The service's login must be able to start sessions, so a thief of its password can, too.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn forged_session_confirms_nothing() {
    let site = PasskeyInbox::new().await;
    let _phone = site.phone_of("maria").await;
    let thief = connect(&site.database.url).await;
    let forge = async |key: &str, principal: &str, passkey: &str, login_time: &str| {
        let insert = format!(
            "INSERT INTO approval_authority.sessions (key_hash, principal, groups, may_approve, passkey, login_time, use_time)
            SELECT sha256('{key}'), '{principal}', '[]', true, {passkey}, {login_time}, now() FROM approval_authority.passkeys"
        );
        thief.batch_execute(&insert).await
    };
    forge("a", "passkeys:maria", "id", "now()").await.unwrap_err();
    forge("a", "passkeys:maria", "NULL", "NULL").await.expect_err("no key that could be removed");
    forge("maria", "passkeys:maria", "id", "NULL").await.unwrap();
    forge("noor", "passkeys:noor", "id", "NULL").await.unwrap();
    forge("token", "tokens:alice", "NULL", "now()").await.unwrap();

    let form = site.decision(&site.request("w1", "drop_database").await, "approve").await;
    let decide = async |key: &str| site.post("/decide", &format!("session={key}"), &form).await;
    decide("maria").await.assert_refused("Confirm this with your passkey");
    decide("noor").await.assert_refused("Your session has expired");
    decide("token").await.assert_refused("Your session has expired");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn one_prompt_denies_a_group() {
    let site = PasskeyInbox::new().await;
    let mut phone = site.phone_of("maria").await;
    for workspace in ["w1", "w2", "w3"] {
        site.request(workspace, "drop_database").await;
    }
    phone.open(&site.url("/?action=drop_database&requester=tokens:backend")).await;
    phone.start_denial("not tonight").await;
    phone.press("button", "Deny all 3").await;
    phone.see("3 of 3 decisions recorded").await;
    phone.run("await page.reload()").await;
    phone.see("3 of 3 decisions recorded").await;
    assert_eq!(site.count("used_challenges").await, 1);

    // The result has an address also if only some decisions were recorded.
    let withdrawn = site.request("w4", "drop_database").await;
    site.request("w5", "drop_database").await;
    phone.open(&site.url("/?action=drop_database&requester=tokens:backend")).await;
    phone.start_denial("not tonight").await;
    site.backend.withdraw(&withdrawn).await.unwrap();
    phone.press("button", "Deny all 2").await;
    phone.see("1 of 2 decisions recorded").await;
    assert_eq!(phone.run("return (await page.reload()).request().method()").await, "GET");
    phone.see("1 of 2 decisions recorded").await;
    phone.see("Your decision was not recorded").await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn denial_after_an_expired_session_is_offered_again_with_its_prompt() {
    let site = PasskeyInbox::new().await;
    let mut phone = site.phone_of("maria").await;
    let id = site.request("w1", "drop_database").await;
    phone.open(&site.url(&format!("/approvals/{id}"))).await;
    phone.start_denial("w1 has the only backup").await;

    site.database.execute("DELETE FROM approval_authority.sessions").await;
    phone.press("button", "Deny").await;
    phone.see("Try again to deny").await;
    phone.see("Drop database in w1").await;

    // The authenticator belongs to this tab, so it answers for the tab in which she signs in.
    let signed = answer(&mut phone, &site.prompt("/login", "", &Vec::new()).await).await;
    let cookie = site.post("/login", "", &signed).await.cookie.unwrap();
    let key = cookie.strip_prefix("session=").unwrap();
    let cookie = json!({ "name": "session", "value": key, "url": site.url("/") });
    phone.run(&format!("await context.addCookies([{cookie}])")).await;
    phone.run("await page.getByRole('button', { name: 'Try again to deny' }).press('Enter')").await;

    let denied = site.backend.until_state(&id, ApprovalState::Denied).await;
    assert_eq!(denied.close_reason, "w1 has the only backup");
}
