//! Replaces `linux.rs` on systems without network namespaces: every call fails.

use std::fs::File;
use std::io;

/// Never created; any type with `send` and `recv` will do.
pub(super) type Tun = std::net::UdpSocket;

pub(super) fn enter_namespace(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(super) fn create_tun(_: &str) -> io::Result<Tun> {
    Err(io::ErrorKind::Unsupported.into())
}
