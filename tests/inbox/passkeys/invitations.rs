//! Invitations, registration, announcements, and the commands.

use reqwest::StatusCode;
use serde_json::json;
use test_support::{
    database::{Database, connect},
    notify::Endpoint,
    receiver::Receiver,
    server::{policy_text, program},
};

use super::{Fields, PasskeyInbox, answer, new_phone};

const REGISTERED: &str = "passkeys WHERE credential IS NOT NULL";

fn fields_of(link: &str) -> Fields {
    let (_, rest) = link.rsplit_once('/').unwrap();
    let (id, secret) = rest.split_once('#').unwrap();
    vec![("invitation", id.to_owned()), ("secret", secret.to_owned())]
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn invitation_registers_one_passkey() {
    let mut site = PasskeyInbox::new().await;
    let mut phone = new_phone().await;
    let printed = site.run(&["passkeys", "invite", "maria"]).await;
    assert!(printed.contains("▄▄▄▄▄"), "a QR code: {printed}");
    let link = printed.lines().last().unwrap();
    let invitation = fields_of(link);
    let secret = &invitation[1].1;
    assert_eq!(
        site.count(&format!("passkeys AS p WHERE strpos(p::text, '{secret}') > 0")).await,
        0
    );

    // Neither opening the link nor a prompt uses it up.
    phone.open(link).await;
    phone.see("sign in here as maria").await;
    phone.check().await;
    phone.picture("passkey-invitation").await;
    let mut other = new_phone().await;
    other.open(link).await;
    let late = answer(&mut other, &site.prompt("/register", "", &invitation).await).await;

    phone.press("button", "Create passkey").await;
    phone.see("Account").await;
    phone.picture("passkey-registered").await;
    let log = site.process.logs("registered a new passkey").await.concat();
    assert!(log.contains("passkeys:maria") && !log.contains(secret), "{log}");

    site.post("/register", "", &[invitation, late].concat()).await.assert_refused("already used");
    other.run("await page.reload()").await;
    other.see("This invitation was already used").await;
    other.picture("passkey-invitation-used").await;
    assert_eq!(site.count(REGISTERED).await, 1);

    // A device has one passkey of a person, and the invitation is left for another device.
    let second = site.invite("passkeys:maria").await;
    phone.open(&second).await;
    phone.press("button", "Create passkey").await;
    phone.see("This device already has your passkey").await;
    other.open(&second).await;
    other.run("await page.getByLabel('Name of this passkey').fill('Tablet')").await;
    other.press("button", "Create passkey").await;
    other.see("Account").await;
    other.open(&site.url("/passkeys")).await;
    other.see("Tablet").await;
    assert_eq!(site.run(&["passkeys", "list"]).await.matches("maria  passkey ").count(), 2);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn forged_cancelled_and_expired_invitations_register_nothing() {
    let mut site = PasskeyInbox::new().await;
    let mut phone = new_phone().await;
    let link = site.invite("maria").await;
    let cancelled = site.invite("noor").await;
    let (address, _) = link.split_once('#').unwrap();
    phone.open(&format!("{address}#forged")).await;
    phone.press("button", "Create passkey").await;
    phone.see("This invitation is not valid").await;
    phone.open(&site.url("/invite/0123456789abcdef0123456789abcdef#forged")).await;
    phone.see("This invitation is not valid").await;

    let invitation = fields_of(&link);
    let prompt = site.prompt("/register", "", &invitation).await;
    let signed = answer(&mut phone, &prompt).await;
    let register = async |site: &PasskeyInbox, invitation: &Fields| {
        site.post("/register", "", &[invitation.clone(), signed.clone()].concat()).await
    };
    register(&site, &fields_of(&cancelled)).await.assert_refused("was for something else");
    site.run(&["passkeys", "remove", "noor"]).await;
    register(&site, &fields_of(&cancelled)).await.assert_refused("no longer valid");

    site.database.set_clock_offset("23 hours 55 minutes").await;
    site.prompt("/register", "", &invitation).await;
    site.database.set_clock_offset("24 hours").await;
    register(&site, &invitation).await.assert_refused("invitation has expired");
    site.database.set_clock_offset("0 seconds").await;

    site.process.write("policy.toml", &policy_text());
    site.process.signal(nix::sys::signal::Signal::SIGHUP);
    site.process.logs("reloaded the policy").await;
    register(&site, &invitation).await.assert_refused("gives passkeys:maria no role");
    assert_eq!(site.count(REGISTERED).await, 0);
    assert_eq!(site.count("sessions").await, 0);
}

#[tokio::test]
async fn new_invitation_cancels_only_that_persons_unused_one() {
    let site = PasskeyInbox::new().await;
    let notice = "Cancelled the unused invitation of maria";
    site.session_of("maria").await;
    let first = site.run(&["passkeys", "invite", "maria"]).await;
    let of_noor = site.invite("noor").await;

    let second = site.run(&["passkeys", "invite", "maria"]).await;

    let link = |printed: &str| fields_of(printed.lines().last().unwrap());
    site.post("/challenge/register", "", &link(&first)).await.assert_refused("no longer valid");
    assert!(second.contains(notice) && !first.contains(notice), "{first}{second}");
    for invitation in [link(&second), fields_of(&of_noor)] {
        let reply = site.post("/challenge/register", "", &invitation).await;
        assert_eq!(reply.status, StatusCode::OK, "{}", reply.text);
    }
    assert_eq!(site.count(&format!("{REGISTERED} AND remove_time IS NULL")).await, 1);
}

#[tokio::test]
async fn service_password_cannot_add_or_remove_a_passkey() {
    let site = PasskeyInbox::new().await;
    let fails = async |url: &str, arguments: &[&str], why: &str| {
        let output = site.run_as(url, arguments).await;
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(why), "{error}");
    };
    let Database { url, owner_url, .. } = &site.database;
    fails(url, &["passkeys", "invite", "maria"], "schema owner's").await;
    fails(owner_url, &["passkeys", "invite", "mallory"], "invite one of: maria, noor").await;
    fails(owner_url, &["passkeys", "remove", "maria"], "no passkey or invitation").await;
    assert_eq!(site.count("passkeys").await, 0);

    let invitation = fields_of(&site.invite("maria").await);
    fails(url, &["passkeys", "remove", "maria"], "schema owner's").await;
    let thief = connect(url).await;
    let register = async |secret: &str| -> bool {
        let call = format!(
            "SELECT approval_authority.register_passkey(id, {secret}, 'key', '{{}}', '') FROM approval_authority.passkeys"
        );
        thief.query_one(&call, &[]).await.unwrap().get(0)
    };
    assert!(!register("encode(invitation_hash, 'hex')").await, "the hash is not the secret");
    let secret = format!("'{}'", invitation[1].1);
    site.database.set_clock_offset("24 hours").await;
    assert!(!register(&secret).await, "expired");
    site.database.set_clock_offset("0 seconds").await;
    assert!(register(&secret).await);
    assert!(!register(&secret).await, "a key cannot be replaced");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn new_passkey_is_announced_to_every_endpoint() {
    let mut people = Receiver::new().await;
    let mut webhook = Receiver::new().await;
    let topic = format!("http://{}/topic", people.address);
    let endpoints = [Endpoint::new("phone", "ntfy", &topic, ""), Endpoint::audit(&webhook)];
    let config = format!("{}{}", endpoints[0].config, endpoints[1].config);
    let site = PasskeyInbox::start(Database::new().await, &config).await;
    people.answers(StatusCode::SERVICE_UNAVAILABLE, None);
    let _phone = site.phone_of("maria").await;
    let listed = site.run(&["passkeys", "list"]).await;
    let id = listed.split(' ').next().unwrap();
    let received = webhook.next().await.json();
    assert_eq!(received["type"], "EVENT_TYPE_PASSKEY_REGISTERED");
    assert_eq!(received["actor"], "passkeys:maria");
    assert_eq!(received["passkey"], json!({ "id": id }));
    assert!(received["time"].is_string(), "{received}");

    people.next().await;
    people.answers(StatusCode::OK, None);
    let message = people.next_taken().await.json();
    assert_eq!(message["title"], "New passkey for maria");
    assert!(message["message"].to_string().contains(&format!("passkeys remove {id}")), "{message}");

    let _phone = site.phone_of("noor").await;
    assert_eq!(people.next().await.json()["title"], "New passkey for noor", "each only once");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn new_history_ends_sessions_and_invitations() {
    let site = PasskeyInbox::new().await;
    let _phone = site.phone_of("maria").await;
    site.invite("noor").await;

    let restored = site.database.restore_dump().await;
    let mut migrate = program();
    migrate.env("APPROVAL_AUTHORITY_DATABASE__URL", &restored.owner_url);
    migrate.args(["migrate", "--new-history", "--config"]);
    let output = migrate.arg(site.process.file("approval-authority.toml")).output().await;

    let printed = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(printed.contains("passkeys:maria: approver"), "{printed}");

    assert_eq!(restored.count("SELECT count(*) FROM approval_authority.sessions").await, 0);
    let key =
        async |database: &Database| database.store().logins().challenge_key().await.unwrap().0;
    assert_ne!(key(&restored).await, key(&site.database).await);

    let listed = site.run_as(&restored.owner_url, &["passkeys", "list"]).await.stdout;
    let listed = String::from_utf8_lossy(&listed);
    assert!(listed.contains("maria") && !listed.contains("noor"), "{listed}");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn back_after_creating_a_passkey_raises_no_alarm() {
    let site = PasskeyInbox::new().await;
    let link = site.invite("maria").await;
    let mut phone = new_phone().await;
    phone.register_passkey(&link).await;

    phone.run("await page.goBack()").await;
    phone.see("Your passkey is ready").await;

    let mut other = site.phone_of("noor").await;
    other.open(&link).await;
    other.see("somebody else can sign in with your name").await;
}
