//! Outgoing TCP connections whose source port a member on the same machine can still bind.
//!
//! The default peer ports are in the ephemeral range, so a connection may get one of them as its
//! source port. Unless the connection has `SO_REUSEADDR`, a member cannot bind that port until a
//! minute after the connection is closed.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

fn reusable_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    Ok(socket)
}

/// Like [`TcpStream::connect_timeout`], but a server can still listen on the source port.
pub fn connect_timeout(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let socket = reusable_socket(address)?;
    socket.connect_timeout(&address.into(), timeout)?;
    Ok(socket.into())
}

/// Tries each address of `HOST:PORT` in turn.
pub(crate) async fn connect(address: &str) -> io::Result<tokio::net::TcpStream> {
    let mut last = unresolved();
    for address in tokio::net::lookup_host(address).await? {
        let attempt = async {
            let socket = reusable_socket(address)?;
            socket.set_nonblocking(true)?;
            tokio::net::TcpSocket::from_std_stream(socket.into())
                .connect(address)
                .await
        };
        match attempt.await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

pub(crate) fn unresolved() -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        "the host name did not resolve to an address",
    )
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// The number of tries, of which one must succeed. A try can fail because another program's
    /// connection has the same source port.
    const ATTEMPTS: usize = 10;

    #[test]
    fn a_server_can_listen_on_the_source_port_of_a_connection() {
        let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = server.local_addr().expect("bound");
        let is_free =
            |source: io::Result<SocketAddr>| TcpListener::bind(source.expect("connected")).is_ok();
        assert!((0..ATTEMPTS).any(|_| {
            let stream = connect_timeout(address, Duration::from_secs(60)).expect("connected");
            is_free(stream.local_addr())
        }));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        assert!((0..ATTEMPTS).any(|_| {
            let stream = runtime
                .block_on(connect(&address.to_string()))
                .expect("connected");
            is_free(stream.local_addr())
        }));
    }
}
