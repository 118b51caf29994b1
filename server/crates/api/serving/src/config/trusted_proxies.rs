//! Parses the `server.trusted_proxies` setting.

use std::net::IpAddr;

use serde::Deserialize;

use super::value_types::{Setting, split_list, toml_list};

/// The IP addresses and networks of proxies whose `X-Forwarded-For` header is trusted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Proxies(Vec<Network>);

/// A CIDR block, in IPv6 form.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Network {
    /// The block as it was configured.
    text: String,
    first: u128,
    mask: u128,
}

impl Proxies {
    pub fn new(networks: &[String]) -> Result<Self, String> {
        let networks = networks.iter().map(|text| {
            network(text).ok_or_else(|| {
                format!("`{text}` is neither an IP address nor a network such as `10.0.0.0/8`")
            })
        });
        networks.collect::<Result<_, _>>().map(Self)
    }

    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let is_in = |network: &Network| bits(address) & network.mask == network.first;
        self.0.iter().any(is_in)
    }
}

fn network(text: &str) -> Option<Network> {
    let (address, length) = match text.split_once('/') {
        Some((address, length)) => (address, Some(length.parse::<u32>().ok()?)),
        None => (text, None),
    };
    let address: IpAddr = address.parse().ok()?;
    let length_max: u32 = if address.is_ipv4() { 32 } else { 128 };
    let host_bits = length_max.checked_sub(length.unwrap_or(length_max))?;
    let mask = u128::MAX.checked_shl(host_bits).unwrap_or(0);
    Some(Network {
        text: text.to_owned(),
        first: bits(address) & mask,
        mask,
    })
}

/// Returns the address as 128 bits. An IPv4 address is converted to its IPv4-mapped IPv6 form.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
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
        Some(toml_list(self.0.iter().map(|network| &*network.text)))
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
