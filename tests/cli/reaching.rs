//! How the authority is reached: TLS, certificates, and no plaintext by mistake.

use rcgen::{BasicConstraints, CertificateParams, IsCa};
use test_support::{
    certificates::Authority,
    database::Database,
    program::{Person, Token, bare, run},
    server::ServerBuilder,
};

#[tokio::test]
#[ignore = "slow"]
async fn tls_verifies_the_server_and_may_authenticate_the_person() {
    let database = Database::new().await;
    let servers = Authority::new("servers");
    let people = Authority::new("people");
    let shown = servers.certify(&["localhost"]);
    let viewer = ("viewer", "carla.test");
    let server =
        ServerBuilder::new(&database.url).certificates(&shown, &people, viewer).spawn().await;

    let own = tempfile::tempdir().unwrap();
    let file = |name: &str| own.path().join(name).display().to_string();
    std::fs::write(file("ca.pem"), servers.pem()).unwrap();
    let carla = people.certify(&["carla.test"]);
    std::fs::write(file("carla.pem"), &carla.cert).unwrap();
    std::fs::write(file("carla.key"), &carla.key).unwrap();
    let url = format!("https://localhost:{}", server.address.port());
    let token = Token::of("alice");
    let token = token.path().display().to_string();
    let pending = async |arguments: &[&str]| {
        let mut command = bare(&["pending", "--server", &url]);
        // A person who shows a certificate may have the token of another deployment in the
        // environment.
        command.args(arguments).env("APPROVAL_AUTHORITY_TOKEN", "nobody-knows-this-token");
        run(command).await
    };
    let ca = file("ca.pem");
    let cert = file("carla.pem");
    let key = file("carla.key");
    let known = pending(&["--ca", &ca, "--token-file", &token]).await;
    assert_eq!(known.code, Some(0), "{known:?}");
    let certified = pending(&["--ca", &ca, "--cert", &cert, "--key", &key]).await;
    assert_eq!(certified.code, Some(0), "{certified:?}");
    let half = pending(&["--ca", &ca, "--cert", &cert]).await;
    assert_eq!(half.code, Some(2), "{half:?}");
    let unknown = pending(&["--token-file", &token]).await;
    assert_eq!(unknown.code, Some(7), "{unknown:?}");
    assert!(unknown.err.contains("pass its CA with --ca"), "{unknown:?}");
}

/// `openssl req -x509` makes such a certificate, unless it is told not to.
fn of_an_authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

#[tokio::test]
#[ignore = "slow"]
async fn usual_mistakes_with_tls_have_advice() {
    let database = Database::new().await;
    let servers = Authority::new("servers");
    let shown = servers.certify_with(&["localhost"], of_an_authority);
    let viewer = ("viewer", "carla.test");
    let server =
        ServerBuilder::new(&database.url).certificates(&shown, &servers, viewer).spawn().await;

    let token = Token::of("alice");
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(ca.path(), servers.pem()).unwrap();

    for (scheme, advice) in
        [("https", "basicConstraints=CA:FALSE"), ("http", "start its URL with https://")]
    {
        let url = format!("{scheme}://localhost:{}", server.address.port());
        let mut command = bare(&["pending", "--server", &url, "--token-file"]);
        command.arg(token.path());
        if scheme == "https" {
            command.arg("--ca").arg(ca.path());
        }

        let refused = run(command).await;
        assert_eq!(refused.code, Some(7), "{refused:?}");
        assert!(refused.err.contains(advice), "{refused:?}");
    }
}

#[tokio::test]
async fn a_token_is_not_sent_over_the_network_in_plaintext() {
    let alice = Person::of("alice", "10.255.255.1:1".parse().unwrap());
    let mut command = alice.command(&["pending"]);
    command.args(["--ca", "/nowhere"]);
    assert_eq!(run(command).await.code, Some(2));
    let token = Token::of("alice");
    let mut command = bare(&["pending", "--server", "http://10.255.255.1:1", "--token-file"]);
    let refused = run({
        command.arg(token.path());
        command
    })
    .await;
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.err.contains("--allow-plaintext"), "{refused:?}");
}
