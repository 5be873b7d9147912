//! The policy's `wait`.

use nix::sys::signal::Signal;
use test_support::{edit::Edit, metrics::until_waiting};

use super::{DELETE, ForwardAuthApi, ProxyKind, policy, with_each_proxy};

async fn waiter_passes_once_and_only_while_its_client_is_connected(kind: ProxyKind) {
    let (_database, mut api) = ForwardAuthApi::new().await;
    let admin = api.server.admin().await;
    api.server.write("policy.toml", &policy().add_key("backends.api.routes.0.wait", "50s"));
    api.server.signal(Signal::SIGHUP);
    api.server.logs("reloaded the policy").await;
    let proxy = api.proxy(kind, &[]).await;
    let send = || proxy.send(DELETE, &[], "");
    let approve = async || api.alice.approve(&api.alice.listed().await[0].id).await;

    let (one, two, _) = tokio::join!(send(), send(), async {
        until_waiting(admin, 2).await;
        approve().await
    });
    let mut outcomes = [one.outcome(), two.outcome()];
    outcomes.sort();
    assert_eq!(outcomes, ["200", "403 repeated"]);
    assert_eq!(api.alice.listed().await.len(), 1);

    tokio::select! {
        answer = send() => panic!("it does not wait: {answer:?}"),
        () = until_waiting(admin, 1) => {}
    }
    until_waiting(admin, 0).await;
    approve().await;
    assert_eq!(send().await.status, 200, "the approval is unused");
    assert_eq!(api.backend.lines(), [DELETE; 2]);
}

with_each_proxy!(waiter_passes_once_and_only_while_its_client_is_connected);
