//! The memory that one person keeps by requesting large pages and not reading them.

use std::time::Duration;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::{sleep, timeout},
};

use crate::{
    bench::builds,
    site::{Flood, Site},
};

const PAGE_COUNTS: [usize; 2] = [30, 60];

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// jemalloc returns freed memory over ten seconds. Two such waits must end before the server closes
/// the unread responses, which it does after a minute.
const ALLOCATOR_DECAY: Duration = Duration::from_secs(15);

pub async fn compare() {
    println!("\n| unread pages | build | served | added memory | still kept later |");
    println!("|--:|---|--:|--:|--:|");
    for (build, program) in builds() {
        let site = Site::start(&program).await;
        site.flood(Flood::LargeRequest).await.unwrap();
        sleep(ALLOCATOR_DECAY).await;
        let before = site.bench.server_kib();

        let mut connections = Vec::new();
        let mut served = 0;
        for count in PAGE_COUNTS {
            while connections.len() < count {
                let mut connection = request_large_page(&site).await;
                served += usize::from(is_served(&mut connection).await);
                connections.push(connection);
            }

            let added = (site.bench.server_kib() - before) / 1024;
            sleep(ALLOCATOR_DECAY).await;
            let kept = (site.bench.server_kib() - before) / 1024;
            println!("| {count} | {build} | {served} | {added} MiB | {kept} MiB |");
        }
    }
}

async fn request_large_page(site: &Site) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    // Otherwise the kernel would receive much of the page for us.
    socket.set_recv_buffer_size(4096).unwrap();
    let person = &site.noisy_person;
    let mut connection = socket.connect(person.address).await.unwrap();

    let request = format!(
        "GET {} HTTP/1.1\r\nhost: localhost:{}\r\ncookie: {}\r\n\r\n",
        site.large_page,
        person.address.port(),
        person.cookie()
    );
    connection.write_all(request.as_bytes()).await.unwrap();
    connection
}

/// Reads only the response's status.
async fn is_served(connection: &mut TcpStream) -> bool {
    let mut status = [0; 12];
    let read = timeout(RESPONSE_TIMEOUT, connection.read_exact(&mut status)).await;
    read.unwrap().is_ok() && status == *b"HTTP/1.1 200"
}
