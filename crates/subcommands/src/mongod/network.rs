//! The addresses of mongod mode: `--bind_ip`, the Unix domain socket, the advertised address and
//! the peer port.
//!
//! mongod's users expect a single port, and tools identify a server by the only port that its
//! process listens on. A standalone therefore opens no peer port, and the admin port is opened only
//! on request or in a container.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use super::data_directory::DataDirectory;
use super::error::Error;
use super::exposure;
use super::given::Given;
use crate::serve::{PEER_PORT_OFFSET, ServeOptions, Sockets, Topology, bind_tcp};

const PORT_DEFAULT: u16 = 27017;
const PERMISSIONS: &str = "net.unixDomainSocket.filePermissions";
/// The distance between fallback peer ports, large enough that members on adjacent client ports do
/// not compete for the same one.
const FALLBACK_STEP: u16 = 101;
const FALLBACKS_MAX: u16 = 50;
/// For `--port 0`, the number of attempts to find a port that is free on all addresses.
const FREE_PORT_ATTEMPTS: usize = 10;

/// The addresses to listen on.
#[derive(Debug)]
pub(super) struct Plan {
    /// Distinct addresses, each with the name that the user gave.
    addresses: Vec<(IpAddr, String)>,
    port: u16,
    socket_paths: Vec<PathBuf>,
    /// The directory of `mongodb-PORT.sock`, or `None` if that socket is not opened.
    socket_directory: Option<PathBuf>,
    socket_mode: u32,
    /// Warnings to write to the server log once it is open.
    pub warnings: Vec<String>,
}

/// The open client sockets.
pub(super) struct Bound {
    pub sockets: Sockets,
    pub port: u16,
    /// The bound addresses, for the log.
    pub names: Vec<String>,
    pub files: Vec<SocketFile>,
}

/// The file of a Unix domain socket; removed when dropped, unless it has been replaced.
pub(super) struct SocketFile {
    path: PathBuf,
    inode: u64,
}

impl Plan {
    /// Resolves host names. Rejects a non-loopback address unless `options` enable authentication
    /// or allow open ports.
    pub fn resolve(given: &Given, options: &ServeOptions) -> Result<Plan, Error> {
        let port = given
            .int("net.port")
            .map_or(Ok(PORT_DEFAULT), u16::try_from);
        let mode = u32::try_from(given.int(PERMISSIONS).unwrap_or(0o700)).ok();
        let bad_mode = || Error::usage(given.name(PERMISSIONS), "expects a mode such as 0770");
        let mut plan = Plan {
            addresses: Vec::new(),
            port: port
                .map_err(|_| Error::usage(given.name("net.port"), "must be from 0 to 65535"))?,
            socket_paths: Vec::new(),
            socket_directory: None,
            socket_mode: mode.filter(|mode| *mode <= 0o777).ok_or_else(bad_mode)?,
            warnings: Vec::new(),
        };
        let (name, list) = match given.entry("net.bindIpAll") {
            Some(entry) if given.is_on("net.bindIpAll") => (&*entry.name, "*"),
            _ => (
                given.name("net.bindIp"),
                given.text("net.bindIp").unwrap_or("localhost"),
            ),
        };
        for host in list.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            plan.add(host, given.is_on("net.ipv6"));
        }
        if plan.addresses.is_empty() && plan.socket_paths.is_empty() {
            return Err(Error::Listen(format!(
                "{name} {list}: no address to listen on"
            )));
        }
        if plan.addresses.is_empty() && options.topology == Topology::ReplicaSet {
            return Err(Error::usage(
                name,
                "must include an IP address or host name with --replSet",
            ));
        }
        // Drop the addresses that a wildcard of the same family covers: binding both would fail.
        let all: Vec<IpAddr> = plan.addresses.iter().map(|(ip, _)| *ip).collect();
        let covers = |ip: &IpAddr, by: &IpAddr| {
            by.is_unspecified() && by != ip && by.is_ipv4() == ip.is_ipv4()
        };
        plan.addresses
            .retain(|(ip, _)| !all.iter().any(|by| covers(ip, by)));
        let remote = all.iter().find(|ip| !ip.is_loopback());
        if let Some(ip) = remote
            && !options.auth
            && !options.allows_open_ports()
        {
            return Err(Error::Usage(format!(
                "{name} would accept remote connections on {ip} without authentication; set --auth \
                 (with --keyFile in a replica set), listen on localhost only, or accept the risk \
                 with --noauth, --insecure or CSTORE_INSECURE=1"
            )));
        }
        if remote.is_some() {
            plan.warnings
                .extend(exposure::warning(options).map(str::to_owned));
        }
        let is_local = all.iter().any(|ip| ip.is_loopback() || ip.is_unspecified());
        if is_local && given.switch("net.unixDomainSocket.enabled") != Some(false) {
            let directory = given.text("net.unixDomainSocket.pathPrefix");
            plan.socket_directory = Some(directory.unwrap_or("/tmp").into());
        }
        Ok(plan)
    }

    fn add(&mut self, host: &str, has_ipv6: bool) {
        if host.contains('/') {
            self.socket_paths.push(host.into());
            return;
        }
        let literal = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let mut found: Vec<IpAddr> = match host {
            "*" => vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
            "localhost" => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
            _ => match &literal {
                Ok(ip) => vec![*ip],
                Err(_) => (host, 0)
                    .to_socket_addrs()
                    .into_iter()
                    .flatten()
                    .map(|it| it.ip())
                    .collect(),
            },
        };
        found.retain(|ip| has_ipv6 || ip.is_ipv4());
        if found.is_empty() {
            let hint = if has_ipv6 {
                ""
            } else {
                " (IPv6 requires --ipv6)"
            };
            self.warnings
                .push(format!("not listening on {host}: found no address{hint}"));
        }
        for ip in found {
            if self.addresses.iter().all(|(known, _)| *known != ip) {
                let name = if literal.is_ok() && ip.is_ipv6() {
                    format!("[{ip}]")
                } else {
                    host.to_owned()
                };
                self.addresses.push((ip, name));
            }
        }
    }

    /// Opens the client sockets.
    pub fn bind(&mut self) -> Result<Bound, Error> {
        let mut attempt = self.bind_all_tcp();
        for _ in 1..FREE_PORT_ATTEMPTS {
            if self.port == 0 && attempt.is_err() {
                attempt = self.bind_all_tcp();
            }
        }
        let mut bound = attempt?;
        for path in &self.socket_paths {
            bound.add_unix(path.clone(), self.socket_mode)?;
        }
        if let Some(directory) = &self.socket_directory {
            let path = directory.join(format!("mongodb-{}.sock", bound.port));
            // A failure is only a warning: few clients use this socket, and containers often have
            // no writable /tmp.
            if !self.socket_paths.contains(&path)
                && let Err(error) = bound.add_unix(path, self.socket_mode)
            {
                self.warnings
                    .push(format!("{error}; continuing without this socket"));
            }
        }
        Ok(bound)
    }

    fn bind_all_tcp(&self) -> Result<Bound, Error> {
        let mut bound = Bound {
            sockets: Sockets::default(),
            port: self.port,
            names: Vec::new(),
            files: Vec::new(),
        };
        for (ip, _) in &self.addresses {
            let address = SocketAddr::new(*ip, bound.port);
            let failed = |error| {
                let hint = platform::taken_port_hint(address.port());
                Error::Listen(format!(
                    "cannot listen on {address}: {error}; check --port and --bind_ip{hint}"
                ))
            };
            let listener = bind_tcp(address, true).map_err(failed)?;
            let address = listener.local_addr().map_err(failed)?;
            bound.port = address.port();
            bound.names.push(address.to_string());
            bound.sockets.tcp.push(listener);
        }
        Ok(bound)
    }

    /// Sets the listen, advertised and peer addresses, once the client port is known.
    pub fn set_addresses(
        &mut self,
        port: u16,
        directory: &DataDirectory,
        options: &mut ServeOptions,
    ) -> Result<(), Error> {
        let (ip, host) = self.main_address();
        options.listen = SocketAddr::new(ip, port).to_string();
        options.advertise.get_or_insert(host);
        if options.topology != Topology::ReplicaSet || options.peer_listen.is_some() {
            return Ok(());
        }
        let is_free =
            |candidate: &u16| *candidate != port && TcpListener::bind((ip, *candidate)).is_ok();
        let (usual, recorded) = (usual_peer_port(port), directory.peer_port(port));
        let fallbacks =
            (1..=FALLBACKS_MAX).filter_map(|step| usual.checked_sub(step * FALLBACK_STEP));
        let Some(chosen) = recorded
            .into_iter()
            .chain([usual])
            .chain(fallbacks)
            .find(is_free)
        else {
            return Err(Error::Listen(
                "found no free port for replication; set --peer-listen HOST:PORT".to_owned(),
            ));
        };
        let wanted = recorded.filter(|it| *it != chosen).unwrap_or(usual);
        if chosen != wanted {
            // Avoid the words "address already in use", which tools treat as a failed start.
            self.warnings.push(format!(
                "replication uses port {chosen} because port {wanted} was taken; choose a port \
                 with --peer-listen"
            ));
        }
        directory.record_peer_port(port, chosen)?;
        options.peer_listen = Some(SocketAddr::new(ip, chosen).to_string());
        Ok(())
    }

    /// The address that other machines are most likely to reach, and its name.
    pub fn main_address(&self) -> (IpAddr, String) {
        let remote = self.addresses.iter().filter(|(ip, _)| !ip.is_loopback());
        // With `::,0.0.0.0`, prefer IPv4, the safer choice because there is only one peer socket.
        let remote = remote.min_by_key(|(ip, _)| ip.is_ipv6());
        match remote.or(self.addresses.first()) {
            Some((ip, _)) if ip.is_unspecified() => (*ip, host_name()),
            Some(address) => address.clone(),
            None => (Ipv4Addr::LOCALHOST.into(), "localhost".to_owned()),
        }
    }
}

impl Bound {
    fn add_unix(&mut self, path: PathBuf, mode: u32) -> Result<(), Error> {
        let bind = || {
            // Remove a socket that a killed server left behind, but never any other kind of file.
            if let Ok(found) = path.symlink_metadata() {
                if !found.file_type().is_socket() {
                    return Err(std::io::Error::other("the file exists and is not a socket"));
                }
                std::fs::remove_file(&path)?;
            }
            let listener = UnixListener::bind(&path)?;
            std::fs::set_permissions(&path, PermissionsExt::from_mode(mode))?;
            Ok((listener, path.symlink_metadata()?.ino()))
        };
        let failed = |error| Error::Listen(format!("cannot listen on {}: {error}", path.display()));
        let (listener, inode) = bind().map_err(failed)?;
        self.sockets.unix.push(listener);
        self.names.push(path.display().to_string());
        self.files.push(SocketFile { path, inode });
        Ok(())
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if self
            .path
            .symlink_metadata()
            .is_ok_and(|it| it.ino() == self.inode)
        {
            // Best effort: the next start replaces a leftover file.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

/// The default peer port: the client port plus `PEER_PORT_OFFSET`, as in `cstore serve`, or minus
/// that offset if the sum would overflow.
pub(super) fn usual_peer_port(port: u16) -> u16 {
    port.checked_add(PEER_PORT_OFFSET)
        .unwrap_or_else(|| port - PEER_PORT_OFFSET)
}

/// This machine's name.
pub(crate) fn host_name() -> String {
    let from_kernel = std::fs::read("/proc/sys/kernel/hostname");
    let from_uname = |_| {
        std::process::Command::new("uname")
            .arg("-n")
            .output()
            .map(|it| it.stdout)
    };
    let name = from_kernel.or_else(from_uname).unwrap_or_default();
    match String::from_utf8_lossy(&name).trim() {
        "" => "localhost".to_owned(),
        name => name.to_owned(),
    }
}
