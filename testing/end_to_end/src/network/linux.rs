//! Network namespaces and TUN devices.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
pub(super) use tappers::Tun;

pub(super) fn enter_namespace(namespace: &File) -> io::Result<()> {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
    Ok(())
}

pub(super) fn create_tun(name: &str) -> io::Result<Tun> {
    Tun::new_named(tappers::Interface::new(name)?)
}
