//! Distinguishes a hung primary from a slow request.
//!
//! A request is abandoned only if its member does not answer `hello` on a new connection, and
//! another member is primary. The caller then sees a network error, as after a crash of the
//! member, and decides whether the request may be repeated.
//!
//! A secondary is not watched. No election confirms that it is hung rather than busy, and leaving
//! it can cost a dump its snapshot.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bson::{RawDocument, RawDocumentBuf};

use super::{Access, ClientError, Connection, Staggered, socket};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The reply timeout of `hello`. The command is fast, so a member that takes longer is skipped.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// The kernel's timers are coarser than the clock, so a timeout can appear to expire early.
const TIMER_SLACK: Duration = Duration::from_millis(100);

/// A member's `hello` reply, and the connection, which has not logged in.
pub(crate) type Greeting = Result<(RawDocumentBuf, Connection), ClientError>;

/// Makes the requests on `connection` fail once its primary hangs and another of `members` has
/// taken over. `hello` is the member's reply on this connection.
pub fn abandon_if_hung(
    connection: &mut Connection,
    hello: &RawDocument,
    access: &Access,
    members: impl IntoIterator<Item = String>,
) -> Result<(), ClientError> {
    let address = connection.address().to_owned();
    let is_other =
        |host: &String| *host != address && hello.get_str("me").ok() != Some(host.as_str());
    let others: Vec<String> = members.into_iter().filter(is_other).collect();
    if others.is_empty() || !hello.get_bool("isWritablePrimary").unwrap_or(false) {
        return Ok(());
    }
    let peer = connection.socket().peer_addr().ok();
    let mut access = access.clone();
    // The user's timeout must not change how long a member may be silent.
    access.connect_timeout = None;
    let hello = hello.to_owned();
    connection.watch(Box::new(move || {
        if !is_silent(&access, &address, peer) {
            return Ok(());
        }
        let mut answers = greet_each(&access, others.clone()).flatten();
        match answers.find(|(other, _)| supersedes(other, &hello)) {
            Some((_, primary)) => Err(io::Error::other(format!(
                "the member stopped responding, and {} is primary",
                primary.address()
            ))),
            None => Ok(()),
        }
    }))
}

fn greet(access: &Access, host: &str) -> Greeting {
    let mut connection = access.connect(host, CONNECT_TIMEOUT, HELLO_TIMEOUT)?;
    Ok((access.hello(&mut connection)?, connection))
}

pub(crate) fn greet_each(
    access: &Access,
    hosts: impl IntoIterator<Item = String>,
) -> Staggered<Greeting> {
    let access = access.clone();
    Staggered::new(hosts, move |host| greet(&access, host))
}

/// A refusal is a sign of life: a member that is at its connection limit or is shutting down
/// still finishes its requests.
fn is_silent(access: &Access, address: &str, peer: Option<SocketAddr>) -> bool {
    let has_no_route = |peer| {
        socket::connect_timeout(peer, CONNECT_TIMEOUT).is_err_and(|error| {
            matches!(
                error.kind(),
                ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
            )
        })
    };
    let began = Instant::now();
    matches!(greet(access, address), Err(ClientError::Network { .. }))
        && (began.elapsed() + TIMER_SLACK >= HELLO_TIMEOUT || peer.is_some_and(has_no_route))
}

/// Whether `other` is the `hello` of a primary that can take over from the sender of `own`: not
/// the same member under another address, and not a deposed primary.
pub(crate) fn supersedes(other: &RawDocument, own: &RawDocument) -> bool {
    let term = |hello: &RawDocument| hello.get_object_id("electionId").ok().map(|id| id.bytes());
    other.get_bool("isWritablePrimary").unwrap_or(false)
        && other.get_str("setName").ok() == own.get_str("setName").ok()
        && other.get_str("me").ok() != own.get_str("me").ok()
        && term(other) > term(own)
}
