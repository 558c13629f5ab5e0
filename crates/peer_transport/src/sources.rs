//! The source addresses from which a process accepts connections, on its peer, client and admin
//! ports alike.
//!
//! This is not authentication: a proxy or NAT in front of the process hides the real source.

use std::net::IpAddr;

/// The accepted source addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sources {
    /// Every address.
    #[default]
    Any,
    /// Loopback, link-local and private addresses (RFC 1918, RFC 4193). The shared address space of
    /// RFC 6598 is excluded, because carrier-grade NAT shares it with the carrier's other
    /// customers.
    Private,
}

/// A source address that is not accepted.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} is not a loopback or private address, and the server runs without authentication; set \
     MONGO_INITDB_ROOT_USERNAME and MONGO_INITDB_ROOT_PASSWORD in the server's environment, or \
     accept the risk with CSTORE_INSECURE=1"
)]
pub struct PublicSource(IpAddr);

impl Sources {
    /// Checks the source of a connection. An IPv4-mapped address counts as its IPv4 address.
    pub fn check(self, source: IpAddr) -> Result<(), PublicSource> {
        let source = source.to_canonical();
        let is_private = match source {
            IpAddr::V4(ip) => ip.is_private() || ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
        };
        if self == Sources::Any || source.is_loopback() || is_private {
            Ok(())
        } else {
            Err(PublicSource(source))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRIVATE: &str = "127.0.0.1 127.255.255.255 10.0.0.0 10.255.255.255 172.16.0.0 \
        172.31.255.255 192.168.0.0 192.168.255.255 169.254.1.2 ::1 fc00:: fdff:ffff::1 fe80::1 \
        febf::1 ::ffff:127.0.0.1 ::ffff:172.17.0.1";
    /// The addresses just outside each private range, and IPv6 addresses that embed a private IPv4
    /// address but are not IPv4-mapped.
    const PUBLIC: &str = "0.0.0.0 9.255.255.255 11.0.0.0 126.255.255.255 128.0.0.0 172.15.255.255 \
        172.32.0.0 192.167.255.255 192.169.0.0 169.253.255.255 169.255.0.0 100.64.0.1 192.0.2.1 \
        :: ::2 fbff::1 fe00::1 fec0::1 2001:db8::1 ::ffff:192.0.2.1 ::10.0.0.1 64:ff9b::10.0.0.1 \
        2002:a00:1::";

    fn addresses(list: &str) -> impl Iterator<Item = IpAddr> {
        list.split(' ').map(|text| text.parse().expect(text))
    }

    #[test]
    fn only_loopback_and_private_addresses_are_private() {
        for address in addresses(PRIVATE) {
            assert!(Sources::Private.check(address).is_ok(), "{address}");
        }
        for address in addresses(PUBLIC) {
            let error = Sources::Private.check(address).expect_err("public");
            let text = error.to_string();
            assert!(text.starts_with(&address.to_canonical().to_string()));
            assert!(text.contains("CSTORE_INSECURE=1"), "{text}");
        }
    }

    #[test]
    fn the_default_accepts_every_address() {
        for address in addresses(PRIVATE).chain(addresses(PUBLIC)) {
            assert!(Sources::default().check(address).is_ok(), "{address}");
        }
    }
}
