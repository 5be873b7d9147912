//! `policy draft --grpc` against a server with TLS.

use std::fs;

use prost::Message;
use prost_types::FileDescriptorSet;
use test_support::{
    certificates::Authority,
    envoy::etcd_descriptors,
    program::{bare, run},
};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::{Identity, Server, ServerTlsConfig, server::TcpIncoming};

use super::passed;

#[tokio::test]
async fn descriptors_are_fetched_over_tls_only_from_a_trusted_server() {
    let authority = Authority::new("servers");
    let descriptors = FileDescriptorSet::decode(etcd_descriptors().as_slice()).unwrap();
    let certified = authority.certify(&["localhost"]);
    let tls = ServerTlsConfig::new().identity(Identity::from_pem(&certified.cert, &certified.key));
    let reflection = tonic_reflection::server::Builder::configure()
        .register_file_descriptor_set(descriptors)
        .build_v1()
        .unwrap();
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = incoming.local_addr().unwrap().port();
    let mut server = Server::builder().tls_config(tls).unwrap();
    let serving = server.add_service(reflection).serve_with_incoming(incoming);
    let _serving = AbortOnDropHandle::new(tokio::spawn(serving));

    let dir = tempfile::tempdir().unwrap();
    let ca = dir.path().join("ca.pem");
    let saved = dir.path().join("etcd.binpb");
    let draft = async |host: &str, trusted: &Authority| {
        fs::write(&ca, trusted.pem()).unwrap();
        let mut command = bare(&["policy", "draft", "--backend", "etcd", "--grpc"]);
        command.arg(format!("https://{host}:{port}")).current_dir(dir.path());
        command.env("SSL_CERT_FILE", &ca).env_remove("SSL_CERT_DIR");
        run(command).await
    };
    for (host, trusted) in [("localhost", &Authority::new("other")), ("127.0.0.1", &authority)] {
        let refused = draft(host, trusted).await;
        assert!(refused.code == Some(1) && refused.err.contains("certificate"), "{refused:?}");
        assert!(refused.out.is_empty() && !saved.exists(), "{refused:?}");
    }
    let policy = passed(draft("localhost", &authority).await);
    assert!(policy.contains("descriptors = \"etcd.binpb\""), "{policy}");
    assert!(String::from_utf8_lossy(&fs::read(&saved).unwrap()).contains("DeleteRange"));
}
