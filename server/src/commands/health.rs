//! `health`: asks this machine's server whether it is ready, for containers and scripts.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail};
use approval_runtime::http_client;
use reqwest::{StatusCode, Url};

use crate::config::Config;

pub(super) async fn run(config: PathBuf, seconds: u64) -> Result<()> {
    let config = Config::load(&config).map_err(|why| anyhow!(why))?;
    let address = reachable(&config, "health")?;
    let url = Url::parse(&format!("http://{address}/readyz"))?;
    match get(url, Duration::from_secs(seconds)).await {
        Ok((StatusCode::OK, _)) => Ok(()),
        Ok((_, state)) => bail!("the server on {address} is not ready: {}", state.trim_end()),
        Err(error) if error.is_timeout() => bail!("no response from {address} within {seconds} s"),
        Err(error) => Err(error.without_url()).context(format!("no response from {address}")),
    }
}

async fn get(url: Url, timeout: Duration) -> reqwest::Result<(StatusCode, String)> {
    // For an `http` URL, this client ignores proxy variables and needs no root certificates.
    let response = http_client::new(&url)?.get(url).timeout(timeout).send().await?;
    Ok((response.status(), response.text().await?))
}

/// The address at which `command` reaches the admin listener of the local server.
pub(super) fn reachable(config: &Config, command: &str) -> Result<SocketAddr> {
    match config.admin.listen {
        None => bail!("`{command}` needs admin.listen, which is off"),
        Some(listen) if listen.port() == 0 => {
            bail!("admin.listen = {listen} uses a random port, which `{command}` cannot find")
        }
        Some(listen) => Ok(local_address(listen)),
    }
}

fn local_address(listen: SocketAddr) -> SocketAddr {
    let ip = match listen.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listen.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_address_is_probed_on_loopback() {
        for (listen, asked) in [
            ("0.0.0.0:50051", "127.0.0.1:50051"),
            ("[::]:50051", "[::1]:50051"),
            ("10.1.2.3:7", "10.1.2.3:7"),
        ] {
            let listen = listen.parse().unwrap();
            assert_eq!(local_address(listen).to_string(), asked);
        }
    }
}
