//! The pages of a server's admin listener.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::poll::eventually;

/// Gets a page. Returns the status and the body.
pub async fn get(admin: SocketAddr, path: &str) -> (u16, String) {
    let mut socket = TcpStream::connect(admin).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: {admin}\r\nconnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    (status.unwrap(), body.to_owned())
}

/// Every number on the metrics page, by its name and labels.
pub async fn numbers(admin: SocketAddr) -> BTreeMap<String, f64> {
    let (status, page) = get(admin, "/metrics").await;
    assert_eq!(status, 200, "{page}");
    let lines = page.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    lines
        .map(|line| {
            let (name, number) = line.rsplit_once(' ').unwrap();
            (name.to_owned(), number.parse().unwrap())
        })
        .collect()
}

/// Waits until a condition holds on the metrics page. The limit is shorter than the `wait` of the
/// tests' routes, so a call that only times out does not meet the condition.
pub async fn until_page(admin: SocketAddr, holds: impl Fn(&BTreeMap<String, f64>) -> bool) {
    let met = eventually("the metrics meet the condition", async || holds(&numbers(admin).await));
    tokio::time::timeout(Duration::from_secs(30), met).await.expect("the metrics change in time");
}

/// Waits until the metrics say that a component is failing.
pub async fn until_failing(admin: SocketAddr, component: &str) {
    let series = format!("approval_authority_failing{{component=\"{component}\"}}");
    until_page(admin, |page| page.get(&series) == Some(&1.0)).await;
}

/// Waits until exactly so many checks are waiting on a server.
pub async fn until_waiting(admin: SocketAddr, count: u8) {
    until_page(admin, |page| page["approval_authority_waiting_calls"] == f64::from(count)).await;
}
