//! One blocking connection that tells how long each answer took: nothing of the caller's runs between the first byte of a
//! request and the last byte of its reply.

use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use bson::raw::{RawDocument, RawDocumentBuf};
use bson::rawdoc;
use client::message::encode;
use wire_protocol::frame::{self, ReadError};

use super::{message, reply};
use crate::load::LoadError;

/// Building an index over everything there is is one command.
const TIMEOUT: Duration = Duration::from_secs(600);
const BUFFER_BYTES: usize = 64 << 10;

/// The connection.
pub(crate) struct Exchange {
    stream: BufReader<TcpStream>,
    buffer: Vec<u8>,
}

impl Exchange {
    pub(crate) fn connect(address: SocketAddr) -> Result<Self, LoadError> {
        Self::with_timeout(address, TIMEOUT)
    }

    pub(crate) fn with_timeout(address: SocketAddr, timeout: Duration) -> Result<Self, LoadError> {
        let stream =
            TcpStream::connect_timeout(&address, timeout).map_err(|error| LoadError::Connect {
                address,
                reason: error.to_string(),
            })?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        Ok(Exchange {
            stream: BufReader::with_capacity(BUFFER_BYTES, stream),
            buffer: Vec::with_capacity(BUFFER_BYTES),
        })
    }

    /// The reply to a command that names its database, and the time it took.
    pub(crate) fn run(
        &mut self,
        command: &RawDocument,
    ) -> Result<(&RawDocument, Duration), LoadError> {
        self.timed(&encode(0, command, None))
    }

    /// Inserts documents; all of them, or it is an error.
    pub(crate) fn insert(
        &mut self,
        collection: &str,
        documents: &[RawDocumentBuf],
    ) -> Result<(), LoadError> {
        let body = rawdoc! { "insert": collection, "ordered": false, "$db": message::DATABASE };
        let request = encode(0, &body, Some(("documents", documents)));
        let (answer, _) = self.timed(&request)?;
        if reply::number(answer, "n") == Some(documents.len() as f64) {
            Ok(())
        } else {
            Err(LoadError::Refused(reply::readable(answer)))
        }
    }

    fn timed(&mut self, request: &[u8]) -> Result<(&RawDocument, Duration), LoadError> {
        let from = Instant::now();
        self.stream.get_mut().write_all(request)?;
        frame::read_message(&mut self.stream, &mut self.buffer).map_err(|error| match error {
            ReadError::Io(error) => LoadError::Io(error),
            ReadError::Frame(error) => LoadError::Protocol(error.to_string()),
        })?;
        let took = from.elapsed();
        Ok((reply::succeeded(&self.buffer)?, took))
    }
}
