//! `cstore health`: asks one node's admin port, so that a container or a service manager needs no
//! HTTP client of its own. Logs in nowhere: the answers are open to whoever reaches the port.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use super::CliError;

const TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);
/// An answer is a line; whatever is longer is no node's.
const ANSWER_BYTES_MAX: u64 = 64 << 10;

/// The flags of `health`.
#[derive(clap::Args, Debug)]
#[command(
    long_about = "Asks one node whether it can serve: it knows who leads, and has applied what was committed before it started. \
Prints the answer; the exit code is 0 if it can, else 1."
)]
pub(crate) struct HealthArgs {
    /// The node's address for health and metrics (--admin-listen)
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:28017")]
    admin: String,
    /// Ask only whether the process works, with or without a cluster
    #[arg(long)]
    live: bool,
    /// Ask again for so long, until the answer is yes
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u64,
}

pub(crate) fn run(args: &HealthArgs) -> Result<ExitCode, CliError> {
    let path = match args.live {
        true => "/health/live",
        false => "/health/ready",
    };
    let until = Instant::now() + Duration::from_secs(args.wait);
    loop {
        match ask(&args.admin, path) {
            Ok(answer) => {
                super::print(&format!("{answer}\n"))?;
                return Ok(ExitCode::SUCCESS);
            }
            Err(_) if Instant::now() < until => std::thread::sleep(PAUSE),
            Err(reason) => return Err(CliError::Failed(format!("{}: {reason}", args.admin))),
        }
    }
}

/// What the node says if its answer is yes, else why it is not.
fn ask(address: &str, path: &str) -> Result<String, String> {
    let mut stream = connect(address)?;
    let failed = |error: std::io::Error| format!("no answer: {error}");
    stream.set_read_timeout(Some(TIMEOUT)).map_err(failed)?;
    stream.set_write_timeout(Some(TIMEOUT)).map_err(failed)?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).map_err(failed)?;
    let mut answer = Vec::new();
    let mut stream = stream.take(ANSWER_BYTES_MAX);
    stream.read_to_end(&mut answer).map_err(failed)?;
    understand(&String::from_utf8_lossy(&answer))
}

fn connect(address: &str) -> Result<TcpStream, String> {
    let addresses = address
        .to_socket_addrs()
        .map_err(|error| format!("not an address ({error}); write HOST:PORT"))?;
    let mut last = "the name has no address".to_owned();
    for address in addresses {
        match TcpStream::connect_timeout(&address, TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = format!("cannot connect: {error}"),
        }
    }
    Err(last)
}

fn understand(answer: &str) -> Result<String, String> {
    let unknown = || "something else than a node answers there".to_owned();
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(unknown)?;
    let mut words = head.split(' ');
    let is_http = words.next().is_some_and(|word| word.starts_with("HTTP/1."));
    let body = body.trim_end().to_owned();
    match words.next() {
        Some("200") if is_http => Ok(body),
        Some("503") if is_http => Err(format!("not ready: {body}")),
        _ => Err(unknown()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn answers_are_told_apart() {
        let yes = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nlive\n";
        assert_eq!(understand(yes), Ok("live".to_owned()));
        let no = "HTTP/1.1 503 Service Unavailable\r\n\r\nno primary is known\n";
        assert_eq!(
            understand(no),
            Err("not ready: no primary is known".to_owned())
        );
        for other in [
            "",
            "HTTP/1.1 200 OK\r\n",
            "HTTP/1.1 404 Not Found\r\n\r\n",
            "SSH 200 x\r\n\r\n",
        ] {
            assert!(understand(other).is_err(), "{other}");
        }
    }

    #[test]
    fn a_node_that_is_not_ready_yet_is_asked_again() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let answering = std::thread::spawn(move || {
            for status in ["503 Service Unavailable", "200 OK"] {
                let (mut stream, _) = listener.accept().expect("asked");
                let mut request = [0; 1024];
                let read = stream.read(&mut request).expect("a request");
                assert!(request[..read].starts_with(b"GET /health/ready HTTP/1.1\r\n"));
                let answer = format!("HTTP/1.1 {status}\r\n\r\nso it is\n");
                stream.write_all(answer.as_bytes()).expect("answered");
            }
        });
        let args = |wait| HealthArgs {
            admin: address.clone(),
            live: false,
            wait,
        };
        assert_eq!(run(&args(60)).ok(), Some(ExitCode::SUCCESS));
        answering.join().expect("asked twice");
        let error = run(&args(0)).expect_err("nobody listens").to_string();
        assert!(
            error.starts_with(&format!("{address}: cannot connect")),
            "{error}"
        );
    }
}
