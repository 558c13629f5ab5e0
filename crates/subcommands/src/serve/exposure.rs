//! Finds the ports that other machines can reach without protection, and warns of them at startup.

use std::net::SocketAddr;

use node::{Notices, Part};
use server::Exposure;

use super::addresses::{NodeAddresses, authenticates_members};
use super::options::ServeOptions;

/// The protections that the peer and admin ports lack.
pub(super) fn of(options: &ServeOptions, addresses: &NodeAddresses) -> Vec<Exposure> {
    let is_remote = |address: &SocketAddr| !address.ip().is_loopback();
    let mut found = Vec::new();
    if let Some(address) = addresses.peer_listen.filter(is_remote)
        && !authenticates_members(options)
    {
        found.push(Exposure {
            problem: format!("any host that reaches the peer port {address} can join the cluster and copy all data"),
            remedy: "set --key-file or --tls-mode require on every member".to_owned(),
            is_critical: true,
        });
    }
    let Some(address) = addresses.admin_listen.filter(is_remote) else {
        return found;
    };
    let (problem, remedy) = match (&options.admin_token_file, options.admin_require_tls) {
        (None, _) => (
            "shows metrics and the names of collections without a token",
            "--admin-token-file",
        ),
        (Some(_), false) => (
            "accepts its token over unencrypted HTTP",
            "--admin-require-tls",
        ),
        (Some(_), true) => return found,
    };
    found.push(Exposure {
        problem: format!("the admin port {address} {problem}"),
        remedy: format!("set {remedy}, or a loopback address in --admin-listen"),
        is_critical: false,
    });
    found
}

/// Logs a warning for each unprotected port.
pub(super) fn warn(settings: &server::Settings, notices: &Notices) {
    // mongod mode has its own warning about the client port.
    if !settings.auth && !settings.listen.ip().is_loopback() && settings.mongod.is_none() {
        let sentence = format!(
            "AUTHENTICATION IS OFF: any client that reaches {} can read, change and delete all \
             data; set --auth",
            settings.listen
        );
        notices.warn(Part::Access, sentence);
    }
    for exposure in &settings.exposures {
        notices.warn(
            Part::Access,
            format!("{}; {}", exposure.problem, exposure.remedy),
        );
    }
}
