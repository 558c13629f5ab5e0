//! Accepts the connections of the admin port and negotiates TLS.
//!
//! A new connection never waits for an earlier one. At the connection limit, it evicts the oldest
//! connection of the client address with the most connections, so idle connections cannot delay a
//! health probe.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::{Connection, answer};
use crate::diagnostics::Diagnostics;

/// The time limit of a whole connection: the TLS handshake, the request and the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of responses that are rendered concurrently, each on a blocking thread.
const RENDERERS_MAX: usize = 8;

/// Answers requests until the task is dropped.
pub(crate) async fn serve(diagnostics: Arc<Diagnostics>, listener: TcpListener) {
    let renderers = Arc::new(Semaphore::new(RENDERERS_MAX));
    let connections_max = platform::DescriptorBudget::of_process().admin_connections;
    // The client address and task of each open connection, oldest first.
    let mut open: Vec<(IpAddr, JoinHandle<()>)> = Vec::new();
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            // The process is probably out of file descriptors. Wait for some connections to close.
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        open.retain(|(_, task)| !task.is_finished());
        if open.len() >= connections_max {
            let (_, evicted) = open.remove(eviction_victim(&open));
            evicted.abort();
            // Wait for the aborted task, because its socket stays open until the task is dropped.
            drop(evicted.await);
        }
        let serving = serve_connection(diagnostics.clone(), renderers.clone(), stream, peer.ip());
        // A client that disconnects or is too slow gets no response.
        let task = tokio::spawn(async { drop(timeout(CONNECTION_TIMEOUT, serving).await) });
        open.push((peer.ip(), task));
    }
}

fn eviction_victim<T>(open: &[(IpAddr, T)]) -> usize {
    let mut counts = HashMap::<IpAddr, usize>::new();
    for (address, _) in open {
        *counts.entry(*address).or_default() += 1;
    }
    let most = counts.values().max();
    let oldest = open
        .iter()
        .position(|(address, _)| counts.get(address) == most);
    oldest.expect("called at the connection limit")
}

async fn serve_connection(
    diagnostics: Arc<Diagnostics>,
    renderers: Arc<Semaphore>,
    stream: TcpStream,
    source: IpAddr,
) -> io::Result<()> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    let connection = Connection {
        source,
        is_encrypted: first[0] == tls::FIRST_BYTE,
        is_loopback: stream.local_addr()?.ip().is_loopback(),
        renderers,
    };
    if !connection.is_encrypted {
        return answer(&diagnostics, connection, stream).await;
    }
    let Some(encryption) = &diagnostics.settings.encryption else {
        return Ok(());
    };
    let acceptor = TlsAcceptor::from(encryption.credentials.current().clients.clone());
    answer(&diagnostics, connection, acceptor.accept(stream).await?).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_with_the_most_connections_loses_its_oldest() {
        let open = [1, 2, 3, 2].map(|host| (IpAddr::from([127, 0, 0, host]), ()));
        assert_eq!(eviction_victim(&open), 1);
    }
}
