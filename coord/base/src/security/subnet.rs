//! IP subnets in CIDR notation, for the host field of ACLs.

use std::net::IpAddr;

/// The addresses of one family that share a prefix.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subnet {
    address: IpAddr,
    prefix_bits: u32,
}

impl Subnet {
    /// Parses `10.0.0.0/8`, `2001:db8::/32`, or a single address. An IPv4 subnet must be written as one, not
    /// mapped to IPv6.
    pub(crate) fn parse(text: &str) -> Option<Subnet> {
        let bits = |address: IpAddr| if address.is_ipv4() { 32 } else { 128 };
        let Some((address, prefix)) = text.split_once('/') else {
            let address = text.parse::<IpAddr>().ok()?.to_canonical();
            return Some(Subnet { address, prefix_bits: bits(address) });
        };
        let (address, prefix_bits): (IpAddr, u32) = (address.parse().ok()?, prefix.parse().ok()?);
        let is_valid =
            !prefix.starts_with('+') && prefix_bits <= bits(address) && address == address.to_canonical();
        is_valid.then_some(Subnet { address, prefix_bits })
    }

    /// An IPv4 client of an IPv6 socket counts as an IPv4 address.
    pub(crate) fn contains(self, client: IpAddr) -> bool {
        let common_bits = match (self.address, client.to_canonical()) {
            (IpAddr::V4(network), IpAddr::V4(client)) => {
                (network.to_bits() ^ client.to_bits()).leading_zeros()
            }
            (IpAddr::V6(network), IpAddr::V6(client)) => {
                (network.to_bits() ^ client.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subnet_contains_exactly_the_addresses_with_its_prefix() {
        for (subnet, inside, outside) in [
            ("10.0.0.0/8", "10.0.0.0", "9.255.255.255"),
            ("10.1.2.3/9", "10.127.255.255", "10.128.0.0"),
            ("10.0.0.0/8", "::ffff:10.0.0.1", "a00::"),
            ("10.0.0.1/32", "10.0.0.1", "10.0.0.0"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
            ("::/0", "::1", "::ffff:10.0.0.1"),
            ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::"),
        ] {
            let contains = |client: &str| Subnet::parse(subnet).unwrap().contains(client.parse().unwrap());
            assert!(contains(inside) && !contains(outside), "{subnet}");
        }
    }

    #[test]
    fn malformed_subnets_are_rejected() {
        for text in [
            "/8",
            "10.0.0.0/",
            "10/8",
            "10.0.0.0/33",
            "10.0.0.0/+8",
            "10.0.0.0/8/8",
            "::/129",
            "::ffff:10.0.0.0/104",
        ] {
            assert!(Subnet::parse(text).is_none(), "{text}");
        }
    }
}
