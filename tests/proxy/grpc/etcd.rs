//! etcd and `etcdctl`, with the policy of the Envoy example.

use std::{net::SocketAddr, process::Stdio};

use tempfile::TempDir;
use test_support::{
    documents::read,
    envoy::{Envoy, etcd_descriptors},
    port::unused_address,
    program::run,
    tool::{listening, tool},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

use super::{GrpcApi, passed, shows};

struct Etcd {
    address: SocketAddr,
    etcdctl: String,
    _child: Child,
    _dir: TempDir,
}

impl Etcd {
    async fn start() -> (Self, GrpcApi) {
        let etcdctl = tool("etcdctl");
        let dir = tempfile::tempdir().unwrap();
        let address = unused_address();
        let [clients, peers] = [address, unused_address()].map(|one| format!("http://{one}"));
        let mut command = Command::new(tool("etcd"));
        command.arg("--data-dir").arg(dir.path().join("data")).stderr(Stdio::null());
        command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
        command.args(["--listen-peer-urls", &peers]);
        let child = listening(&mut command, address).await;
        let api =
            GrpcApi::new("etcd", &read("examples/envoy/etcd.toml"), &etcd_descriptors()).await;
        (Self { address, etcdctl, _child: child, _dir: dir }, api)
    }

    fn command(&self, endpoint: SocketAddr, line: &str) -> Command {
        let mut command = Command::new(&self.etcdctl);
        command.args(["--dial-timeout=60s", "--command-timeout=60s"]).kill_on_drop(true);
        command.arg(format!("--endpoints={endpoint}")).args(line.split(' '));
        command
    }

    async fn assert_gated(&self, api: &GrpcApi, proxy: SocketAddr) {
        let etcdctl = async |line: &str| run(self.command(proxy, line)).await;
        passed(run(self.command(self.address, "put /prod/a 1")).await);
        for line in ["put /prod/b 2", "put /lock 3"] {
            passed(etcdctl(line).await);
        }
        let mut watch = self.command(proxy, "watch --rev=1 --prefix /prod");
        let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
        let mut events = BufReader::new(watch.stdout.take().unwrap()).lines();
        assert_eq!(events.next_line().await.unwrap().as_deref(), Some("PUT"));

        // The case reads the range end, which this call does not send.
        assert_eq!(passed(etcdctl("del /lock").await).trim(), "1");
        let (_, page) = api.held(etcdctl("del --prefix /lock").await).await;
        assert!(shows(&page, "key", "/lock") && shows(&page, "range_end", "/locl"), "{page}");

        let (id, page) = api.held(etcdctl("del /prod/a").await).await;
        assert!(shows(&page, "key", "/prod/a"), "{page}");
        api.alice.approve(&id).await;
        for other in ["del /prod/b", "del --prefix /prod/a"] {
            api.held(etcdctl(other).await).await;
        }
        assert_eq!(passed(etcdctl("del /prod/a").await).trim(), "1");
        while events.next_line().await.unwrap().expect("the watch is open") != "DELETE" {}

        passed(etcdctl("put /prod/a 1").await);
        assert_ne!(api.held(etcdctl("del /prod/a").await).await.0, id);
        let keys = passed(etcdctl("get --keys-only --prefix /").await);
        assert_eq!(Vec::from_iter(keys.split_whitespace()), ["/prod/a", "/prod/b"]);
        let unlisted = etcdctl("compaction 1").await;
        assert!(
            unlisted.err.contains("does not list POST /etcdserverpb.KV/Compact"),
            "{unlisted:?}"
        );
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn deletion_is_held_with_its_key_and_runs_once() {
    let (etcd, api) = Etcd::start().await;
    let proxy = api.proxy(etcd.address).await;
    etcd.assert_gated(&api, proxy.address).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn envoy_example_gates_it_too() {
    let (etcd, api) = Etcd::start().await;
    let port = format!("port_value: {}", etcd.address.port());
    let edits = [("port_value: 2379", port.as_str())];
    let envoy = Envoy::with(api.server.address, unused_address(), &edits).await;
    etcd.assert_gated(&api, envoy.address).await;
}
