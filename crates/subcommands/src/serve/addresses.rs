//! A node's listen and advertised addresses.
//!
//! Ports that are not given derive from the client port (peer +10000, admin +1000). A non-loopback
//! address without authentication is rejected unless the options allow open ports. In mongod mode
//! no port is derived: only those that are given are opened.

use std::net::{SocketAddr, ToSocketAddrs};

use node::Addresses;

use super::options::{ServeOptions, TlsMode, Topology};
use super::settings::SettingsError;

pub(crate) const PEER_PORT_OFFSET: u16 = 10_000;
const ADMIN_PORT_OFFSET: u16 = 1_000;

/// The listen and advertised addresses of one node.
pub(super) struct NodeAddresses {
    pub listen: SocketAddr,
    pub peer_listen: Option<SocketAddr>,
    pub admin_listen: Option<SocketAddr>,
    pub advertise: Addresses,
}

impl NodeAddresses {
    pub fn resolve(options: &ServeOptions) -> Result<Self, SettingsError> {
        let listen = socket_address("listen", &options.listen)?;
        let derived = |flag, given: &Option<String>, offset| match given {
            Some(value) => socket_address(flag, value).map(Some),
            None if options.topology == Topology::Automatic => {
                with_port_offset(flag, listen, offset).map(Some)
            }
            None => Ok(None),
        };
        let peer_listen = derived("peer-listen", &options.peer_listen, PEER_PORT_OFFSET)?;
        let peer_listen = peer_listen.filter(|_| options.topology != Topology::Standalone);
        let admin_listen = derived("admin-listen", &options.admin_listen, ADMIN_PORT_OFFSET)?;
        if !options.allows_open_ports() {
            if !options.auth {
                require_loopback("listen", listen, "--auth")?;
            }
            if let Some(peer_listen) = peer_listen
                && !authenticates_members(options)
            {
                let protection = "--key-file FILE or --tls-mode require";
                require_loopback("peer-listen", peer_listen, protection)?;
            }
            if let Some(admin_listen) = admin_listen
                && options.admin_token_file.is_none()
            {
                require_loopback("admin-listen", admin_listen, "--admin-token-file FILE")?;
            }
        }
        let client = advertised(options, listen)?;
        let host = client.rsplit_once(':').map_or(&*client, |(host, _)| host);
        let or_same_host = |given: &Option<String>, listen: Option<SocketAddr>| {
            let same_host = |port| given.clone().unwrap_or_else(|| format!("{host}:{port}"));
            listen.map(|it| same_host(it.port())).unwrap_or_default()
        };
        let advertise = Addresses {
            peer: or_same_host(&options.peer_advertise, peer_listen),
            admin: or_same_host(&options.admin_advertise, admin_listen),
            client,
        };
        Ok(NodeAddresses {
            listen,
            peer_listen,
            admin_listen,
            advertise,
        })
    }
}

fn socket_address(flag: &'static str, value: &str) -> Result<SocketAddr, SettingsError> {
    let bad = |reason: String| SettingsError::BadAddress {
        flag,
        value: value.to_owned(),
        reason,
    };
    let mut found = value
        .to_socket_addrs()
        .map_err(|error| bad(error.to_string()))?;
    found
        .next()
        .ok_or_else(|| bad("the host name did not resolve to an address".to_owned()))
}

/// The same address, with a port that is higher by `offset`.
fn with_port_offset(
    flag: &'static str,
    client: SocketAddr,
    offset: u16,
) -> Result<SocketAddr, SettingsError> {
    let port = client.port();
    match port.checked_add(offset) {
        Some(port) => Ok(SocketAddr::new(client.ip(), port)),
        None => Err(SettingsError::PortOverflow { flag, port, offset }),
    }
}

/// Whether the peer port authenticates members. TLS with the system's CAs does not count, because a
/// certificate from a public CA does not prove membership.
pub(super) fn authenticates_members(options: &ServeOptions) -> bool {
    options.key_file.is_some()
        || (options.tls_mode == TlsMode::Require && !options.tls_use_system_ca)
}

fn require_loopback(
    flag: &'static str,
    address: SocketAddr,
    protection: &'static str,
) -> Result<(), SettingsError> {
    if address.ip().is_loopback() {
        Ok(())
    } else {
        Err(SettingsError::Insecure {
            flag,
            address,
            protection,
        })
    }
}

/// The advertised client address: `--advertise` (with the listen port if it has none), or else
/// `--listen` as written, without resolving a host name. A wildcard address is an error.
fn advertised(options: &ServeOptions, listen: SocketAddr) -> Result<String, SettingsError> {
    match &options.advertise {
        Some(host) if !host.is_empty() && (!host.contains(':') || host.ends_with(']')) => {
            Ok(format!("{}:{}", host.to_ascii_lowercase(), listen.port()))
        }
        Some(value) => {
            check_host_port("advertise", value)?;
            Ok(value.to_ascii_lowercase())
        }
        None if listen.ip().is_unspecified() => Err(SettingsError::NothingToAdvertise { listen }),
        None => Ok(options.listen.to_ascii_lowercase()),
    }
}

fn check_host_port(flag: &'static str, value: &str) -> Result<(), SettingsError> {
    let valid = value.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    if valid {
        Ok(())
    } else {
        Err(SettingsError::BadAddress {
            flag,
            value: value.to_owned(),
            reason: "missing host or port".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(listen: &str) -> ServeOptions {
        ServeOptions {
            listen: listen.to_owned(),
            ..ServeOptions::default()
        }
    }

    #[test]
    fn ports_derive_from_the_client_port() {
        let addresses = NodeAddresses::resolve(&options("127.0.0.1:27018")).expect("valid");
        assert_eq!(addresses.peer_listen.map(|it| it.port()), Some(37018));
        assert_eq!(addresses.admin_listen.map(|it| it.port()), Some(28018));
        assert_eq!(addresses.advertise.client, "127.0.0.1:27018");
        assert_eq!(addresses.advertise.peer, "127.0.0.1:37018");
    }

    #[test]
    fn a_name_is_advertised_as_it_was_written() {
        let addresses = NodeAddresses::resolve(&options("localhost:27018")).expect("valid");
        assert_eq!(addresses.advertise.client, "localhost:27018");
        assert_eq!(addresses.advertise.admin, "localhost:28018");
    }

    #[test]
    fn a_wildcard_address_without_auth_requires_insecure_and_advertise() {
        assert!(matches!(
            NodeAddresses::resolve(&options("0.0.0.0:27018")),
            Err(SettingsError::Insecure { flag: "listen", .. })
        ));
        let insecure = ServeOptions {
            insecure: true,
            ..options("0.0.0.0:27018")
        };
        assert!(matches!(
            NodeAddresses::resolve(&insecure),
            Err(SettingsError::NothingToAdvertise { .. })
        ));
        let advertised = ServeOptions {
            advertise: Some("db1.example:27018".to_owned()),
            ..insecure
        };
        let addresses = NodeAddresses::resolve(&advertised).expect("valid");
        assert_eq!(addresses.advertise.peer, "db1.example:37018");
    }

    #[test]
    fn each_non_loopback_port_requires_authentication() {
        let open = ServeOptions {
            advertise: Some("db1.example:27018".to_owned()),
            ..options("0.0.0.0:27018")
        };
        let refused = |options: &ServeOptions| match NodeAddresses::resolve(options) {
            Err(SettingsError::Insecure { flag, .. }) => Some(flag),
            Err(other) => panic!("{other}"),
            Ok(_) => None,
        };
        assert_eq!(refused(&open), Some("listen"));
        let known_clients = ServeOptions { auth: true, ..open };
        assert_eq!(refused(&known_clients), Some("peer-listen"));
        let allowed = ServeOptions {
            tls_mode: TlsMode::Allow,
            ..known_clients.clone()
        };
        assert_eq!(refused(&allowed), Some("peer-listen"));
        for known_members in [
            ServeOptions {
                tls_mode: TlsMode::Require,
                ..known_clients.clone()
            },
            ServeOptions {
                key_file: Some("key".into()),
                ..known_clients
            },
        ] {
            assert_eq!(refused(&known_members), Some("admin-listen"));
            let closed = ServeOptions {
                admin_token_file: Some("token".into()),
                ..known_members
            };
            assert_eq!(refused(&closed), None);
        }
    }

    #[test]
    fn a_derived_port_above_65535_is_an_error() {
        assert!(matches!(
            NodeAddresses::resolve(&options("127.0.0.1:60000")),
            Err(SettingsError::PortOverflow {
                flag: "peer-listen",
                ..
            })
        ));
    }
}
