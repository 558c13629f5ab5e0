//! The addresses that the container's default `serve` command advertises to clients.
//!
//! A client in another container is given this container's address on their shared network. A
//! client of a published port is given `localhost`. Such a client is recognized by its source
//! address, which is the gateway or, with a rootless container engine, this container's own
//! address.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

/// An IPv4 route; without a gateway, its network is directly attached.
#[derive(Debug, PartialEq, Eq)]
struct Route {
    network: Ipv4Addr,
    prefix_bits: u32,
    gateway: Option<Ipv4Addr>,
}

/// The values of `--advertise-to` for a server on `port`.
pub(super) fn horizons(port: u16) -> Vec<String> {
    let table = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let published = |client: IpAddr| format!("{client}/32=localhost:{port}");
    let mut horizons = Vec::new();
    for route in table.lines().filter_map(Route::parse) {
        if let Some(gateway) = route.gateway {
            horizons.push(published(gateway.into()));
        } else if let Some(own) = route.own_address() {
            let (network, bits) = (route.network, route.prefix_bits);
            horizons.push(format!("{network}/{bits}={own}:{port}"));
            horizons.push(published(own));
        }
    }
    horizons
}

impl Route {
    /// Parses a line of `/proc/net/route`, whose addresses are hexadecimal in host byte order.
    fn parse(line: &str) -> Option<Route> {
        let address = |column| {
            let number = u32::from_str_radix(line.split_whitespace().nth(column)?, 16).ok()?;
            Some(Ipv4Addr::from(number.to_ne_bytes()))
        };
        Some(Route {
            network: address(1)?,
            gateway: Some(address(2)?).filter(|gateway| !gateway.is_unspecified()),
            prefix_bits: address(7)?.to_bits().count_ones(),
        })
    }

    /// This container's address on the route's network, found by connecting a UDP socket, which
    /// selects a source address without sending anything.
    fn own_address(&self) -> Option<IpAddr> {
        if !(1..Ipv4Addr::BITS).contains(&self.prefix_bits) {
            return None;
        }
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
        let first_host = Ipv4Addr::from_bits(self.network.to_bits() | 1);
        socket.connect((first_host, 1)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    }
}
