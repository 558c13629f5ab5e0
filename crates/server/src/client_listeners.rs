//! The sockets on which clients connect: any number of TCP addresses and Unix domain sockets.
//!
//! The client of a Unix domain socket counts as a client on the loopback interface, as in MongoDB.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::task::{Context, Poll, ready};

use tokio::net::{TcpListener, TcpStream, UnixListener};

/// A set of listening sockets with a single `accept`.
#[derive(Debug, Default)]
pub struct ClientListeners {
    sockets: Vec<Socket>,
}

#[derive(Debug)]
enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl ClientListeners {
    /// Adds a TCP socket to the set.
    pub fn add_tcp(&mut self, listener: TcpListener) {
        self.sockets.push(Socket::Tcp(listener));
    }

    /// Adds a Unix domain socket to the set.
    pub fn add_unix(&mut self, listener: UnixListener) {
        self.sockets.push(Socket::Unix(listener));
    }

    /// The next connection on any of the sockets, and its client's address. Cancel safe.
    pub async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        // Poll the sockets round-robin, so that a busy socket cannot starve the others.
        if !self.sockets.is_empty() {
            self.sockets.rotate_left(1);
        }
        std::future::poll_fn(|context| {
            let mut polls = self.sockets.iter().map(|it| it.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

impl From<TcpListener> for ClientListeners {
    fn from(listener: TcpListener) -> Self {
        let sockets = vec![Socket::Tcp(listener)];
        ClientListeners { sockets }
    }
}

impl Socket {
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        match self {
            Socket::Tcp(listener) => listener.poll_accept(context),
            Socket::Unix(listener) => {
                let (stream, _) = ready!(listener.poll_accept(context))?;
                // Wrap the Unix socket in a `TcpStream`, so that connection I/O needs no dispatch
                // on the stream type. This works because connections use only system calls that
                // every stream socket supports, and tolerate a failure to set TCP options.
                let stream = TcpStream::from_std(OwnedFd::from(stream.into_std()?).into())?;
                Poll::Ready(Ok((stream, (Ipv4Addr::LOCALHOST, 0).into())))
            }
        }
    }
}
