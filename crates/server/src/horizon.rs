//! Split-horizon addresses: the member of a one-member cluster advertises a different address to
//! each client network.
//!
//! Drivers reconnect to the address in `hello`, but a container has no single address that both the
//! other containers and the clients of its published port can reach. Horizons do not apply to a
//! larger cluster, whose members would list each other inconsistently.

use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;
use std::sync::Arc;

use database::topology::View;

/// The address that is advertised to the clients in one IPv4 network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Horizon {
    network: Ipv4Addr,
    prefix_bits: u32,
    address: String,
}

/// A horizon is not written as `NETWORK/BITS=HOST:PORT`.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not NETWORK/BITS=HOST:PORT, such as 172.18.0.0/16=db:27017")]
pub struct BadHorizon(String);

impl FromStr for Horizon {
    type Err = BadHorizon;

    fn from_str(text: &str) -> Result<Horizon, BadHorizon> {
        let parse = || {
            let (network, address) = text.split_once('=')?;
            let (network, bits) = network.split_once('/')?;
            let (host, port) = address.rsplit_once(':')?;
            let is_address = !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0);
            is_address.then_some(Horizon {
                network: network.parse().ok()?,
                prefix_bits: bits.parse().ok().filter(|bits| *bits <= Ipv4Addr::BITS)?,
                address: address.to_ascii_lowercase(),
            })
        };
        parse().ok_or_else(|| BadHorizon(text.to_owned()))
    }
}

impl Horizon {
    fn contains(&self, client: IpAddr) -> bool {
        matches!(client.to_canonical(), IpAddr::V4(client)
            if (client.to_bits() ^ self.network.to_bits()).leading_zeros() >= self.prefix_bits)
    }
}

/// The topology to report to `client`, with the address of its horizon if one applies.
pub(crate) fn view_for(horizons: &[Horizon], client: IpAddr, view: Arc<View>) -> Arc<View> {
    let is_alone = view.hosts.len() == 1
        && view.passives.is_empty()
        && view.arbiters.is_empty()
        && view.is_primary();
    match address_for(horizons, client) {
        Some(address) if is_alone => Arc::new(View {
            me: address.to_owned(),
            hosts: vec![address.to_owned()],
            primary: Some(address.to_owned()),
            ..View::clone(&view)
        }),
        _ => view,
    }
}

fn address_for(horizons: &[Horizon], client: IpAddr) -> Option<&str> {
    let matching = horizons.iter().filter(|horizon| horizon.contains(client));
    let longest = matching.max_by_key(|horizon| horizon.prefix_bits);
    longest.map(|horizon| horizon.address.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_applies() {
        let horizons = ["10.1.0.1/32=localhost:1", "10.1.0.0/16=DB:2"];
        let horizons = horizons.map(|text| text.parse().expect("valid"));
        let address = |client: &str| address_for(&horizons, client.parse().expect("an address"));
        assert_eq!(address("10.1.0.1"), Some("localhost:1"));
        assert_eq!(address("10.1.255.7"), Some("db:2"));
        assert_eq!(address("::ffff:10.1.0.2"), Some("db:2"));
        assert_eq!(address("10.0.0.1"), None);
        assert_eq!(address("::1"), None);
    }

    #[test]
    fn malformed_horizons_are_rejected() {
        for text in [
            "",
            "10.0.0.0=a:1",
            "10.0.0.0/33=a:1",
            "10.0.0.0/8=a",
            "a/8=a:1",
        ] {
            text.parse::<Horizon>().expect_err(text);
        }
    }
}
