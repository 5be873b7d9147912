//! However the subscriptions of the Rust client end, they leave nothing behind.

use std::{collections::HashMap, env, fs, future, time::Duration};

use approval_client::{
    Gate, Token,
    subscribe::{Subscription, SubscriptionError, WatchApprovalsRequest},
};
use futures_util::future::join_all;
use test_support::fixture::Fixture;
use tokio::{
    process::Command,
    runtime::Handle,
    time::{Instant, sleep, timeout},
};

use super::{
    endpoints::Endpoints,
    script::{Subscriptions, cases, message},
};

/// Holds the servers' addresses in the child process.
const SERVERS_VARIABLE: &str = "ENDINGS_SERVERS";

/// A server, a token, and the case of `subscription.json` if the server is the scripted one.
type Situation = (&'static str, &'static str, &'static str);

const VIEWER: &str = "viewer-token-for-tests";

/// Subscriptions that continue until the caller ends them.
const ENDLESS: [Situation; 10] = [
    ("authority", VIEWER, ""),
    ("authority", "never returns", ""),
    ("server", VIEWER, "every stream ends"),
    ("server", VIEWER, "every stream fails"),
    ("server", VIEWER, "every connection breaks"),
    ("gone", VIEWER, ""),
    ("closes", VIEWER, ""),
    ("silent", VIEWER, ""),
    ("http1", VIEWER, ""),
    ("deaf", VIEWER, ""),
];

/// Subscriptions that end by themselves, and a part of their error.
const FAILING: [(Situation, &str); 5] = [
    (("authority", "stranger-token-for-tests", ""), "PermissionDenied"),
    (("authority", "unknown", ""), "Unauthenticated"),
    (("authority", "fails", ""), "Unauthenticated"),
    (("server", VIEWER, "a message from a newer version is skipped"), "InvalidArgument"),
    (
        (
            "server",
            VIEWER,
            "a stored cursor is passed on, and a permanent error ends the subscription",
        ),
        "CursorInvalid",
    ),
];

#[tokio::test]
#[ignore = "slow"]
async fn rust_subscriptions_leave_nothing_behind() {
    if let Ok(servers) = env::var(SERVERS_VARIABLE) {
        let program = end_subscriptions(serde_json::from_str(&servers).unwrap());
        return timeout(Duration::from_secs(200), program).await.expect("all have ended");
    }

    let Fixture { server, .. } = Fixture::new().await;
    let endpoints = Endpoints::open().await;
    let mut servers = HashMap::from(Endpoints::NAMES.map(|name| (name, endpoints.address(name))));
    servers.insert("authority", server.address);

    // The test runs again in its own process, where every new socket and thread is the client's.
    let child = Command::new(env::current_exe().unwrap())
        .args(["rust_subscriptions_leave_nothing_behind", "--ignored"])
        .env(SERVERS_VARIABLE, serde_json::to_string(&servers).unwrap())
        .kill_on_drop(true)
        .output()
        .await
        .unwrap();

    let printed = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success() && printed.contains("1 passed"), "{printed}");
}

async fn end_subscriptions(servers: HashMap<String, String>) {
    let at_start = resources();
    let mut gates = HashMap::new();
    for (name, address) in &servers {
        let gate = Gate::builder(format!("http://{address}")).connect().await;
        gates.insert(name.as_str(), gate.unwrap());
    }
    let with_gates = resources();
    let scripted = cases::<Subscriptions>("subscription.json").cases;
    let subscribe = |(server, token, name): Situation| {
        let gate = gates[server].with_token(Token::from_fn(move || async move {
            match token {
                "never returns" => future::pending().await,
                "fails" => Err("the key is missing"),
                token => Ok(token.to_owned()),
            }
        }));
        let request = match scripted.iter().find(|case| case.name == name) {
            Some(case) => WatchApprovalsRequest {
                workspace_ids: vec![name.to_owned()],
                ..message(case.request.clone())
            },
            None => WatchApprovalsRequest::default(),
        };
        (gate.subscribe(request), gate)
    };

    // Every situation meets every ending at six ages, from connecting to the later retries.
    let ended_by_caller = join_all((0..180).map(async |number: usize| {
        let situation = ENDLESS[number % 10];
        let age = Duration::from_millis([0, 5, 50, 500, 2_000, 6_000][number / 30]);
        let (mut subscription, gate) = subscribe(situation);
        timeout(age, read_to_end(&mut subscription)).await.unwrap_err();
        match number / 10 % 3 {
            0 => return None,
            1 => gate.close().await,
            _ => {
                let (error, ()) = tokio::join!(read_to_end(&mut subscription), gate.close());
                assert!(matches!(error, SubscriptionError::Closed), "{situation:?}: {error:?}");
            }
        }
        Some(subscription)
    }));
    let ended_by_error = join_all((0..20).map(async |number: usize| {
        let (situation, expected) = FAILING[number % 5];
        let (mut subscription, _gate) = subscribe(situation);
        let started = Instant::now();
        let error = format!("{:?}", read_to_end(&mut subscription).await);
        assert!(error.contains(expected), "{situation:?}: {error}");
        assert!(expected != "Unauthenticated" || started.elapsed().as_secs() >= 120);
        subscription
    }));
    // An outage is retried for longer than a bad token, and this outlasts every timer.
    let outages = [
        ("gone", VIEWER, ""),
        ("silent", VIEWER, ""),
        ("server", VIEWER, "every stream is silent"),
    ];
    let outages = join_all(outages.map(async |situation| {
        let (mut subscription, _gate) = subscribe(situation);
        let reading = timeout(Duration::from_secs(130), read_to_end(&mut subscription));
        reading.await.unwrap_err();
    }));
    let _not_dropped = tokio::join!(ended_by_caller, ended_by_error, outages);
    until_resources_are(with_gates).await;

    let (mut unread, viewer) = subscribe(ENDLESS[0]);
    unread.next().await.unwrap();
    viewer.get_policy().await.unwrap();
    assert_eq!(resources().descriptors, at_start.descriptors + 2);
    join_all(gates.values().map(Gate::close)).await;
    until_resources_are(at_start).await;
}

async fn read_to_end(subscription: &mut Subscription) -> SubscriptionError {
    loop {
        if let Err(error) = subscription.next().await {
            return error;
        }
    }
}

#[derive(Debug, PartialEq)]
struct Resources {
    descriptors: usize,
    threads: usize,
    tasks: usize,
}

fn resources() -> Resources {
    let count = |directory: &str| fs::read_dir(directory).unwrap().count();
    Resources {
        descriptors: count("/proc/self/fd"),
        threads: count("/proc/self/task"),
        tasks: Handle::current().metrics().num_alive_tasks(),
    }
}

/// Cancelled tasks end when the runtime next polls them.
async fn until_resources_are(expected: Resources) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while resources() != expected {
        assert!(Instant::now() < deadline, "{:?}, not {expected:?}", resources());
        sleep(Duration::from_millis(10)).await;
    }
}
