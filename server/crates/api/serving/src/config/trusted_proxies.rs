//! Parses the `server.trusted_proxies` setting.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;

use super::value_types::{Setting, split_list, toml_list};

/// The IP addresses and networks of proxies whose `X-Forwarded-For` header is trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Proxies(Vec<IpNet>);

impl Proxies {
    pub fn new(networks: &[String]) -> Result<Self, String> {
        let networks = networks.iter().map(|text| {
            let single = |_| text.parse::<IpAddr>().map(IpNet::from);
            text.parse::<IpNet>().or_else(single).map_err(|_| {
                format!("`{text}` is neither an IP address nor a network such as `10.0.0.0/8`")
            })
        });
        networks.collect::<Result<_, _>>().map(Self)
    }

    /// An IPv4 address and its IPv4-mapped IPv6 form are the same address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let mapped = match address {
            IpAddr::V4(address) => IpAddr::V6(address.to_ipv6_mapped()),
            IpAddr::V6(_) => address.to_canonical(),
        };
        let is_in = |network: &IpNet| network.contains(&address) || network.contains(&mapped);
        self.0.iter().any(is_in)
    }
}

impl TryFrom<Vec<String>> for Proxies {
    type Error = String;

    fn try_from(networks: Vec<String>) -> Result<Self, String> {
        Self::new(&networks)
    }
}

impl Setting for Proxies {
    /// Parses a comma-separated list.
    fn from_text(text: &str) -> Result<Self, String> {
        Self::new(&split_list(text))
    }

    fn to_toml(&self) -> Option<String> {
        let networks = Vec::from_iter(self.0.iter().map(IpNet::to_string));
        Some(toml_list(networks.iter().map(String::as_str)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_matches_by_address_or_network() {
        let proxies = Proxies::from_text("127.0.0.1, 10.1.2.3/8,2001:db8::/32").unwrap();
        let contains = |address: &str| proxies.contains(address.parse().unwrap());
        for inside in [
            "127.0.0.1",
            "::ffff:127.0.0.1",
            "10.255.0.1",
            "2001:db8:1::1",
        ] {
            assert!(contains(inside), "{inside}");
        }
        for outside in ["127.0.0.2", "11.0.0.1", "2001:db9::1", "::1"] {
            assert!(!contains(outside), "{outside}");
        }
        let all_addresses = Proxies::from_text("0.0.0.0/0").unwrap();
        assert!(all_addresses.contains(IpAddr::from([203, 0, 113, 7])));
        assert!(!all_addresses.contains("::1".parse().unwrap()));
        for wrong in ["proxy", "10.0.0.0/33", "10.0.0.0/", "::/129", "10.0.0.1:80"] {
            assert!(Proxies::from_text(wrong).is_err(), "{wrong}");
        }
    }
}
