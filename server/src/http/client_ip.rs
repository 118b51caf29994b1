//! From which address a client asks, also through proxies.

use std::net::{IpAddr, SocketAddr};

use axum::http::{HeaderMap, HeaderName};

use crate::config::Proxies;

pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The client of a request that came from `peer`. Each proxy adds the address that asked it to the end of
/// `X-Forwarded-For`, so what stands before the first address that is no proxy's may be made up. The port is 0 if a proxy
/// names the client.
pub(super) fn client(peer: SocketAddr, headers: &HeaderMap, proxies: &Proxies) -> SocketAddr {
    if !proxies.contains(peer.ip()) {
        // Without a look at the headers: most requests are answered in microseconds.
        return peer;
    }
    let lines = headers.get_all(FORWARDED_FOR).into_iter().rev();
    let mut said = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut client = peer;
    while proxies.contains(client.ip())
        && let Some(address) = said.next().and_then(address)
    {
        client = SocketAddr::new(address, 0);
    }
    client
}

/// Some proxies add the port.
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
        client(peer.parse().unwrap(), &headers, &proxies).to_string()
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_proxy() {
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
