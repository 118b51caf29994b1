//! Tells local requests from those that a reverse proxy or a tunnel has brought to a loopback address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use axum::http::HeaderMap;
use kalam_serving::config::without_port;

/// The protection that a request needs. Rate limits and `Secure` cookies apply to `Network`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exposure {
    /// A local request to a listener that only this machine can reach.
    Loopback,
    Network,
}

/// Returns whether a request comes from a loopback address, has no forwarding header and names a loopback host. The
/// host also exposes DNS rebinding.
pub(super) fn is_local(peer: IpAddr, headers: &HeaderMap) -> bool {
    peer.to_canonical().is_loopback()
        && headers.iter().all(|(name, value)| match name.as_str() {
            "host" => value.to_str().is_ok_and(is_loopback_host),
            "forwarded" | "via" | "x-real-ip" => false,
            other => !other.starts_with("x-forwarded-"),
        })
}

/// Returns whether a host, with an optional port, can only be this machine.
pub(super) fn is_loopback_host(authority: &str) -> bool {
    let host = without_port(authority);
    if let Some(address) = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
    {
        return address.parse().is_ok_and(|ip: Ipv6Addr| ip.is_loopback());
    }
    // Browsers resolve every subdomain of `localhost` to this machine, regardless of DNS.
    let last_label = host.rsplit_once('.').map_or(host, |(_, last)| last);
    last_label.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback())
}
