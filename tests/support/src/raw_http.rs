//! An HTTP/1.1 client that sends requests exactly as they are written, valid or not.

use std::{fmt::Write, net::SocketAddr};

use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};

/// A response through a proxy.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    /// The response's headers, in lower case.
    pub headers: String,
    pub body: String,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|why| panic!("{why}: {self:?}"))
    }

    /// The HTTP status, and the status in the body if it has one: `403 denied`, or `200`.
    pub fn outcome(&self) -> String {
        let body: Value = serde_json::from_str(&self.body).unwrap_or_default();
        format!("{} {}", self.status, body["approval_status"].as_str().unwrap_or_default())
            .trim()
            .to_owned()
    }

    pub fn id(&self) -> String {
        self.json()["approval_id"].as_str().unwrap().to_owned()
    }
}

pub async fn send(address: SocketAddr, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    exchange(TcpStream::connect(address).await.unwrap(), line, headers, body).await
}

/// Sends a request exactly as it is written, and reads the response.
pub async fn exchange(
    mut connection: impl AsyncRead + AsyncWrite + Unpin,
    line: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Answer {
    let mut request = format!("{line} HTTP/1.1\r\nhost: api\r\nconnection: close\r\n");
    for (name, value) in headers {
        write!(request, "{name}: {value}\r\n").unwrap();
    }
    let is_chunked = headers.iter().any(|(name, _)| *name == "transfer-encoding");
    if !body.is_empty() && !is_chunked {
        write!(request, "content-length: {}\r\n", body.len()).unwrap();
    }
    // One byte for each character, so that tests can send bytes that are not UTF-8.
    let mut bytes: Vec<u8> = request.chars().map(|c| c as u8).collect();
    bytes.extend(format!("\r\n{body}").bytes());
    connection.write_all(&bytes).await.unwrap();
    let mut answer = Vec::new();
    connection.read_to_end(&mut answer).await.unwrap();
    let answer = String::from_utf8(answer).unwrap();
    let (head, body) =
        answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{line}: {answer:?}"));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap();
    Answer { status, headers: head.to_ascii_lowercase(), body: body.to_owned() }
}
