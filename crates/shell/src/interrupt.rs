//! Ctrl-C in an interactive session: it stops the running script or command, not the shell.

use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use client::Connection;
use parking_lot::{Condvar, Mutex};
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;

/// The flag that Ctrl-C raises. Clones share it. It is never raised before [`Interrupt::listen`] is
/// called.
#[derive(Clone, Default)]
pub(crate) struct Interrupt(Arc<Shared>);

#[derive(Default)]
struct Shared {
    is_listening: AtomicBool,
    is_raised: AtomicBool,
    /// The socket on which a reply is awaited. Closing it ends the wait, but not a write that the
    /// server is running; the link kills that.
    socket: Mutex<Option<TcpStream>>,
    raised: Condvar,
}

/// A guard during whose lifetime an interrupt shuts down the watched connection.
pub(crate) struct Watch<'a>(&'a Shared);

impl Interrupt {
    /// Handles SIGINT from now on. A second signal before [`Interrupt::clear`] exits the process,
    /// because that is the only way to abort a connection attempt.
    pub fn listen(&self) -> std::io::Result<()> {
        let mut signals = Signals::new([SIGINT])?;
        let shared = self.0.clone();
        shared.is_listening.store(true, Ordering::SeqCst);
        std::thread::Builder::new().spawn(move || {
            for signal in &mut signals {
                let mut socket = shared.socket.lock();
                if shared.is_raised.swap(true, Ordering::SeqCst) {
                    std::process::exit(128 + signal);
                }
                if let Some(socket) = socket.take() {
                    // The server may have closed it already.
                    let _ = socket.shutdown(Shutdown::Both);
                }
                shared.raised.notify_all();
            }
        })?;
        Ok(())
    }

    pub fn is_listening(&self) -> bool {
        self.0.is_listening.load(Ordering::SeqCst)
    }

    pub fn is_raised(&self) -> bool {
        self.0.is_raised.load(Ordering::SeqCst)
    }

    pub fn clear(&self) {
        self.0.is_raised.store(false, Ordering::SeqCst);
    }

    pub fn watch(&self, connection: &Connection) -> Watch<'_> {
        if self.is_listening() {
            *self.0.socket.lock() = connection.socket().try_clone().ok();
        }
        Watch(&self.0)
    }

    /// Sleeps until the time has passed or the interrupt is raised.
    pub fn sleep(&self, duration: Duration) {
        let start = Instant::now();
        let mut guard = self.0.socket.lock();
        while !self.is_raised()
            && let Some(rest) = duration.checked_sub(start.elapsed())
        {
            self.0.raised.wait_for(&mut guard, rest);
        }
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        *self.0.socket.lock() = None;
    }
}
