//! A TCP proxy that injects faults between a client and the test's MinIO server.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use test_support::Minio;

/// What happens to one connection.
#[derive(Clone, Copy)]
pub enum Fault {
    None,
    /// The server handles the request, but the connection is closed before the reply is forwarded.
    LoseReply,
    /// The proxy answers the request itself, with this status and body.
    Answer(u16, &'static str),
    /// The server handles one request, and then closes the connection.
    OneRequest,
    /// Each direction carries about 250 kB a second.
    Slow,
}

/// Starts a proxy that applies `faults` to its first connections, and returns the environment
/// variables for a client of that proxy.
pub fn environment(minio: &Minio, faults: Vec<Fault>) -> Vec<(&'static str, String)> {
    let mut environment = minio.environment();
    let endpoint = environment.iter_mut().find(|it| it.0 == "AWS_ENDPOINT_URL");
    let endpoint = &mut endpoint.expect("an endpoint").1;
    let server = endpoint.replace("http://", "");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    *endpoint = format!("http://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        let faults = faults.into_iter().chain(std::iter::repeat(Fault::None));
        for (client, fault) in listener.incoming().flatten().zip(faults) {
            let server = server.clone();
            std::thread::spawn(move || serve(client, &server, fault));
        }
    });
    environment
}

fn serve(mut client: TcpStream, server: &str, fault: Fault) -> io::Result<()> {
    if let Fault::Answer(status, body) = fault {
        client.read_exact(&mut [0])?;
        let head = format!("Connection: close\r\nContent-Length: {}", body.len());
        write!(client, "HTTP/1.1 {status} Injected\r\n{head}\r\n\r\n{body}")?;
        return io::copy(&mut client, &mut io::sink()).map(drop);
    }
    let mut server = TcpStream::connect(server)?;
    if let Fault::OneRequest = fault {
        let mut byte = [0];
        while byte != *b"\n" {
            client.read_exact(&mut byte)?;
            server.write_all(&byte)?;
        }
        server.write_all(b"Connection: close\r\n")?;
    }
    let (from, to) = (client.try_clone()?, server.try_clone()?);
    std::thread::spawn(move || forward(from, to, fault));
    if let Fault::LoseReply = fault {
        server.read_exact(&mut [0])?;
        return client.shutdown(Shutdown::Both);
    }
    forward(server, client, fault)
}

fn forward(mut from: TcpStream, mut to: TcpStream, fault: Fault) -> io::Result<()> {
    let mut buffer = vec![0; 25_000];
    while let bytes @ 1.. = from.read(&mut buffer)? {
        to.write_all(&buffer[..bytes])?;
        if let Fault::Slow = fault {
            // Simulates a link of 250 kB/s; the test waits for no event here.
            std::thread::sleep(Duration::from_micros(4 * bytes as u64));
        }
    }
    to.shutdown(Shutdown::Write)
}
