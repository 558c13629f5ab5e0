//! A blocking socket that checks, during a long wait, whether its peer is still worth waiting for.
//!
//! The socket's own timeout triggers the check, so a prompt read or write needs no additional
//! system call or thread.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use socket2::SockRef;

/// Above the second for which an idle change stream waits, so that it causes no checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(1200);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// No check starts this close to the timeout, because checking a hung peer would overrun it.
const CHECK_MARGIN: Duration = Duration::from_secs(2);
/// A socket does not accept a timeout of zero.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// Returns an error to end the wait.
pub(crate) type Check = Box<dyn Fn() -> io::Result<()> + Send + Sync>;

pub(crate) struct WatchedSocket {
    pub tcp: TcpStream,
    timeout: Duration,
    check: Option<Check>,
}

impl WatchedSocket {
    /// A read or write fails after `timeout` without progress; [`Duration::MAX`] means never.
    pub fn new(tcp: TcpStream, timeout: Duration) -> io::Result<Self> {
        let socket = WatchedSocket {
            tcp,
            timeout,
            check: None,
        };
        socket.wake_after(timeout)?;
        Ok(socket)
    }

    pub fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.timeout = timeout;
        self.wake_after(self.first_wait())
    }

    pub fn watch(&mut self, check: Check) -> io::Result<()> {
        self.check = Some(check);
        self.wake_after(self.first_wait())
    }

    fn first_wait(&self) -> Duration {
        match self.check {
            Some(_) => self.timeout.min(CHECK_INTERVAL_MIN),
            None => self.timeout,
        }
    }

    fn wake_after(&self, wait: Duration) -> io::Result<()> {
        let wait = (wait != Duration::MAX).then_some(wait);
        self.tcp.set_read_timeout(wait)?;
        self.tcp.set_write_timeout(wait)
    }

    fn transfer(&self, mut attempt: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
        let mut outcome = attempt();
        let Some(check) = self.check.as_ref().filter(|_| would_block(&outcome)) else {
            return outcome;
        };
        let first_wake = Instant::now();
        let left = || {
            self.timeout
                .saturating_sub(self.first_wait() + first_wake.elapsed())
        };
        while would_block(&outcome) && !left().is_zero() {
            let verdict = if left() > CHECK_MARGIN {
                check()
            } else {
                Ok(())
            };
            let wait = match verdict {
                Ok(()) => (first_wake.elapsed() / 10).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX),
                // A reply that arrived during the check still counts.
                Err(_) => WAIT_MIN,
            };
            self.wake_after(wait.min(left()).max(WAIT_MIN))?;
            outcome = attempt();
            if would_block(&outcome) {
                outcome = verdict.and(outcome);
            }
        }
        if outcome.is_err() {
            // After an orderly close, the kernel would keep retransmitting the abandoned request.
            // It could then run long after its retry, when the member is primary again.
            SockRef::from(&self.tcp)
                .set_linger(Some(Duration::ZERO))
                .ok();
        }
        // This fails only on a closed socket, which the next transfer reports.
        self.wake_after(self.first_wait()).ok();
        outcome
    }
}

/// Whether the socket's timeout expired. `TimedOut` would mean that TCP itself has given up.
fn would_block(outcome: &io::Result<usize>) -> bool {
    matches!(outcome, Err(error) if error.kind() == ErrorKind::WouldBlock)
}

impl Read for WatchedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.transfer(|| (&self.tcp).read(buffer))
    }
}

impl Write for WatchedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.transfer(|| (&self.tcp).write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.tcp.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// A socket whose peer reads nothing, and sends `reply` during each check, which then fails.
    fn failing_after(reply: &'static [u8]) -> WatchedSocket {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let tcp = TcpStream::connect(listener.local_addr().expect("bound")).expect("connected");
        let (peer, _) = listener.accept().expect("connected");
        let own = tcp.try_clone().expect("a descriptor");
        let mut socket = WatchedSocket::new(tcp, Duration::MAX).expect("open");
        let check = move || -> io::Result<()> {
            (&peer).write_all(reply)?;
            while !reply.is_empty() && would_block(&own.peek(&mut [0])) {}
            Err(io::Error::other("lost"))
        };
        socket.watch(Box::new(check)).expect("open");
        socket
    }

    #[test]
    fn a_reply_that_arrives_during_the_check_is_read() {
        assert_eq!(failing_after(b"x").read(&mut [0]).expect("a reply"), 1);
    }

    #[test]
    fn a_failed_check_ends_a_blocked_write_and_discards_the_unsent_bytes() {
        let mut socket = failing_after(b"");
        let sent = io::copy(&mut io::repeat(0), &mut socket);
        assert_eq!(sent.expect_err("never read").to_string(), "lost");
        let linger = SockRef::from(&socket.tcp).linger().expect("open");
        assert_eq!(linger, Some(Duration::ZERO));
    }
}
