//! Session resumption, and handshakes that never finish.

use super::*;

#[tokio::test]
async fn every_client_gets_a_new_session() {
    let secured = TlsServer::new("uri").await;
    let address = secured.process.address;
    for protocols in [&["h2"][..], &["http/1.1", "h2"], &["http/1.1"], &[]] {
        let client = client(&secured.authority, protocols);
        for _ in 0..2 {
            assert_eq!(
                negotiated_handshake(&client, address).await,
                Some(HandshakeKind::Full),
                "{protocols:?}"
            );
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn unfinished_handshakes_are_closed_and_do_not_block_others() {
    let secured = TlsServer::new("uri").await;

    let mut silent = Vec::new();
    for number in 0..100 {
        let mut socket = TcpStream::connect(secured.process.address).await.unwrap();
        if number % 2 == 1 {
            // A handshake that announces its length and stops there.
            socket.write_all(&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01]).await.unwrap();
        }
        silent.push(socket);
    }

    let asked = timeout(TEST_TIMEOUT, secured.ask(None, TOKEN)).await;
    asked.expect("nobody is kept out").unwrap();

    // The unfinished ones were open all the time.
    for socket in &silent {
        let nothing = socket.try_read(&mut [0]).expect_err("neither an answer nor an end");
        assert_eq!(nothing.kind(), std::io::ErrorKind::WouldBlock);
    }

    for mut socket in silent {
        let end = timeout(TEST_TIMEOUT, socket.read(&mut [0])).await.unwrap();
        assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
    }
}

/// Handshakes count as connections. Unfinished ones give way to others.
#[tokio::test]
async fn unfinished_handshakes_are_evicted_at_the_connection_limit() {
    const MAX_CONNECTIONS: usize = 20;
    let database = Database::new().await;
    let authority = Authority::new("servers");
    let tls = r#"
        [server.tls]
        cert = "server.pem"
        key = "server.key"
"#;
    let limited = format!(
        r#"
        {tls}
        [limits]
        connections = {MAX_CONNECTIONS}
"#
    );
    let dir = deployment(&database, &limited);
    authority.certify(&[SERVER_NAME]).write(dir.path());
    let process = Process::of(dir).await;

    let mut silent = Vec::new();
    for _ in 0..5 * MAX_CONNECTIONS {
        silent.push(TcpStream::connect(process.address).await.unwrap());
    }

    let channel = channel(process.address, &authority, None).await.unwrap();
    ask(channel, TOKEN).await.unwrap();

    let open = silent.iter().filter(|socket| is_open(socket)).count();
    assert!(open < MAX_CONNECTIONS, "{open} of them have a seat");
}

/// Whether the server has left a silent socket open.
fn is_open(socket: &TcpStream) -> bool {
    matches!(socket.try_read(&mut [0]), Err(error) if error.kind() == std::io::ErrorKind::WouldBlock)
}
