//! Determines a client's IP address, following `X-Forwarded-For` through trusted proxies and those on this machine.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use axum::http::{HeaderMap, HeaderName};
use kalam_serving::config::Proxies;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Returns the client address of an external request received from `peer`.
///
/// Each proxy appends its own peer to `X-Forwarded-For`. The header is therefore read from right to left, up to the
/// first address that is not a trusted proxy; anything further left may be forged. The port is 0 if the address comes
/// from the header. The address is `0.0.0.0` if a proxy on this machine does not report it.
pub(super) fn client_address(
    peer: SocketAddr,
    headers: &HeaderMap,
    proxies: &Proxies,
) -> SocketAddr {
    let is_proxy = |ip: IpAddr| ip.to_canonical().is_loopback() || proxies.contains(ip);
    if !is_proxy(peer.ip()) {
        // Skip the header lookup, which is measurable when a request takes microseconds.
        return peer;
    }
    let lines = headers.get_all(FORWARDED_FOR).into_iter().rev();
    let mut forwarded = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut client = peer;
    while is_proxy(client.ip())
        && let Some(address) = forwarded.next().and_then(address)
    {
        client = SocketAddr::new(address, 0);
    }
    if client == peer && peer.ip().to_canonical().is_loopback() {
        return SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    }
    client
}

/// Parses one address of the header. Some proxies include a port.
fn address(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text).ok()?.trim();
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());
    text.parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn client_of(peer: &str, lines: &[&str]) -> String {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(FORWARDED_FOR, HeaderValue::from_str(line).unwrap());
        }
        let proxies = ["10.0.0.0/8".to_owned(), "::1".to_owned()];
        let proxies = Proxies::new(&proxies).unwrap();
        client_address(peer.parse().unwrap(), &headers, &proxies).to_string()
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_a_proxy() {
        for (peer, lines, expected) in [
            ("203.0.113.7:80", &["198.51.100.1"][..], "203.0.113.7:80"),
            ("10.0.0.1:80", &[], "10.0.0.1:80"),
            ("10.0.0.1:80", &["198.51.100.1"], "198.51.100.1:0"),
            (
                "[::1]:80",
                &["made-up", "1.1.1.1, 198.51.100.1,10.0.0.2"],
                "198.51.100.1:0",
            ),
            ("[::1]:80", &["198.51.100.1:4711"], "198.51.100.1:0"),
            ("[::1]:80", &["[2001:db8::1]:4711"], "[2001:db8::1]:0"),
            ("[::1]:80", &["10.0.0.3, 10.0.0.2"], "10.0.0.3:0"),
            ("10.0.0.1:80", &["198.51.100.1, unknown"], "10.0.0.1:80"),
            ("10.0.0.1:80", &["198.51.100.1,"], "10.0.0.1:80"),
        ] {
            assert_eq!(client_of(peer, lines), expected, "{peer} {lines:?}");
        }
    }
}
