//! Groups the IP addresses that count as one client for login limits.

use std::net::{IpAddr, Ipv4Addr};

/// An IPv4 address, or the /64 prefix of an IPv6 address. A client that has one address in such a prefix controls all
/// of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientNetwork(u128);

impl ClientNetwork {
    /// The smallest value, for range scans.
    pub(super) const FIRST: Self = Self(0);

    /// The clients behind a proxy that does not report their addresses.
    pub(super) const UNKNOWN: Self = Self(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().to_bits());
}

impl From<IpAddr> for ClientNetwork {
    fn from(address: IpAddr) -> Self {
        // A /64 is the smallest block that an internet provider assigns to a customer.
        const HOST_BITS: u128 = u64::MAX as u128;
        match address.to_canonical() {
            IpAddr::V4(address) => Self(address.to_ipv6_mapped().to_bits()),
            IpAddr::V6(address) => Self(address.to_bits() & !HOST_BITS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(address: &str) -> ClientNetwork {
        ClientNetwork::from(address.parse::<IpAddr>().unwrap())
    }

    #[test]
    fn ipv6_clients_are_grouped_by_prefix_and_ipv4_clients_by_address() {
        assert_eq!(network("2001:db8::1"), network("2001:db8::ffff:1:2:3"));
        assert_ne!(network("2001:db8::1"), network("2001:db8:0:1::1"));
        assert_eq!(network("::ffff:203.0.113.7"), network("203.0.113.7"));
        assert_ne!(network("203.0.113.7"), network("203.0.113.8"));
    }
}
