//! The start of every connection: TLS and keyfile authentication. The crate documentation states
//! when each is required.
//!
//! ```text
//! dialer                                   acceptor
//!   TLS, unless the acceptor has none  ↔
//!   Challenge {nonce}                  →
//!                                      ←   Challenge {nonce}     without a nonce: has no key file
//!   Proof {codes}                      →                         the dialer goes first, so an
//!                                      ←   Proof {codes}         outsider gets no HMAC to crack
//!   Hello, Join or Request             →
//! ```
//!
//! A dialer without a key file skips the challenges and proofs. Members of older versions, which
//! support neither TLS nor key files, close the connection without a reply, which the dialer
//! distinguishes from a refusal.

use std::io;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use platform::{Entropy, OsEntropy};
use tls::{Encryption, Loaded, Session};

use crate::connection::{self, Channel, ConnectionError, FrameReader};
use crate::frame::{Frame, FrameError, GREETING_BYTES_MAX, Kind};
use crate::handshake::{refuse, send};
use crate::key_file::{End, KeyFile, NONCE_BYTES, Occasion};
use crate::security::Security;
use crate::{PeerAddress, codec, wire};

const KEY_MISMATCH: &str = "keyfile authentication failed: the keys do not match (--key-file)";

/// A connection that is ready for its first message.
pub struct Opened {
    pub channel: Channel,
    pub reader: FrameReader,
}

/// The failure of a TLS or authentication step.
enum Failed {
    /// The peer closed the connection without a reply, so it does not support this step.
    Unanswered,
    Ended(ConnectionError),
}

impl<E: Into<ConnectionError>> From<E> for Failed {
    fn from(error: E) -> Self {
        Failed::Ended(error.into())
    }
}

/// Dials a peer, with the strongest security that both sides support. `timeout` applies to each
/// step.
pub fn dial(
    security: &Security,
    address: &PeerAddress,
    timeout: Duration,
    unacknowledged_timeout: Duration,
) -> Result<Opened, ConnectionError> {
    let connect = || -> io::Result<TcpStream> {
        let stream = connection::dial(address, timeout)?;
        connection::set_options(&stream, unacknowledged_timeout)?;
        Ok(stream)
    };
    let mut opened = None;
    if let Some(encryption) = security.encryption() {
        match dial_tls(encryption, connect()?, address, Instant::now() + timeout) {
            Ok(encrypted) => opened = Some(encrypted),
            Err(Failed::Unanswered) if !encryption.is_required => {}
            Err(Failed::Unanswered) => {
                return Err(ConnectionError::Refused(format!(
                    "peer {address} does not accept TLS, but this member has --tls-mode require; \
                     start it with --tls-mode allow first"
                )));
            }
            Err(Failed::Ended(error)) => return Err(error),
        }
    }
    let is_encrypted = opened.is_some();
    let mut opened = match opened {
        Some(opened) => opened,
        None => plain(connect()?),
    };
    let Some(key_file) = security.key_file() else {
        return Ok(opened);
    };
    let knows_nothing = || {
        ConnectionError::Refused(format!(
            "peer {address} has no key file, but this member requires one; start it with --key-file"
        ))
    };
    match authenticate_as_dialer(key_file, &mut opened, address, Instant::now() + timeout) {
        Ok(true) => opened.channel.set_proven(),
        Ok(false) if security.demands_proof() => return Err(knows_nothing()),
        Ok(false) => {}
        Err(Failed::Unanswered) if is_encrypted => return Err(ConnectionError::Closed),
        Err(Failed::Unanswered) if security.demands_proof() => return Err(knows_nothing()),
        // The peer's version predates keyfile authentication, so reconnect without it.
        Err(Failed::Unanswered) => return Ok(plain(connect()?)),
        Err(Failed::Ended(error)) => return Err(error),
    }
    Ok(opened)
}

fn plain(stream: TcpStream) -> Opened {
    let channel = Channel::plain(stream);
    Opened {
        reader: FrameReader::new(channel.clone(), BytesMut::new(), GREETING_BYTES_MAX),
        channel,
    }
}

fn dial_tls(
    encryption: &Encryption,
    stream: TcpStream,
    address: &PeerAddress,
    deadline: Instant,
) -> Result<Opened, Failed> {
    let loaded = encryption.credentials.current();
    let refused = |reason: String| {
        ConnectionError::Refused(format!("TLS handshake with {address} failed: {reason}"))
    };
    let host = address
        .0
        .rsplit_once(':')
        .map_or(&*address.0, |(host, _)| host);
    let session = Session::dial(loaded.to_members.clone(), host)
        .map_err(|error| refused(error.to_string()))?;
    let opened = tls_handshake(session, stream, deadline).map_err(|failed| match failed {
        Failed::Ended(ConnectionError::Refused(reason)) => refused(reason).into(),
        other => other,
    })?;
    check_group(&opened.channel, &loaded).map_err(refused)?;
    Ok(opened)
}

/// Runs the TLS handshake, on either end. No other thread uses the socket during the handshake.
fn tls_handshake(
    mut session: Session,
    stream: TcpStream,
    deadline: Instant,
) -> Result<Opened, Failed> {
    let mut early = BytesMut::new();
    let mut has_answered = false;
    loop {
        let mut wire = Vec::new();
        session.seal(b"", &mut wire);
        connection::write_bytes(&stream, &wire)?;
        if !session.is_handshaking() {
            break;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(connection::timeout_error().into());
        }
        stream.set_read_timeout(Some(left))?;
        match session.receive(&mut &stream, &mut early) {
            Ok(0) if !has_answered => return Err(Failed::Unanswered),
            Ok(0) => return Err(ConnectionError::Closed.into()),
            Ok(_) => has_answered = true,
            Err(error) if !has_answered && is_closed_by_peer(&error) => {
                return Err(Failed::Unanswered);
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                // Send the TLS alert.
                let mut wire = Vec::new();
                session.seal(b"", &mut wire);
                if connection::write_bytes(&stream, &wire).is_ok() {
                    connection::close_after_refusal(&stream);
                }
                return Err(ConnectionError::Refused(tls::explain(&error)).into());
            }
            Err(error) => return Err(connection::timed_out(error.into()).into()),
        }
    }
    stream.set_read_timeout(None)?;
    let channel = Channel::encrypted(stream, session);
    Ok(Opened {
        reader: FrameReader::new(channel.clone(), early, GREETING_BYTES_MAX),
        channel,
    })
}

/// Checks that the peer's certificate has the same `O`, `OU` and `DC` as ours. This rejects client
/// certificates, which the same CA may have signed.
fn check_group(channel: &Channel, own: &Loaded) -> Result<(), String> {
    match channel.certificate_subject() {
        Some(subject) if subject.is_of_group(&own.subject) => Ok(()),
        Some(subject) => Err(format!(
            "its certificate, {}, is not a member certificate: O, OU and DC differ from {}",
            subject.as_str(),
            own.subject.as_str()
        )),
        None => Err("its certificate has no readable subject".to_owned()),
    }
}

/// Runs the dialer's side of keyfile authentication. Returns `false` if the peer has no key file.
fn authenticate_as_dialer(
    key_file: &KeyFile,
    opened: &mut Opened,
    address: &PeerAddress,
    deadline: Instant,
) -> Result<bool, Failed> {
    let (channel, reader) = (&opened.channel, &mut opened.reader);
    let own = nonce();
    if let Err(error) = send(channel, Kind::Challenge, &challenge(&own)) {
        return Err(classify_failure(error));
    }
    let answer = reader.next_before(deadline).map_err(classify_failure)?;
    let theirs: wire::Challenge = decode(answer, Kind::Challenge)?;
    if theirs.nonce.is_empty() {
        return Ok(false);
    }
    let occasion = Occasion {
        of_dialler: &own,
        of_acceptor: checked_nonce(&theirs.nonce)?,
        binding: channel.binding(),
    };
    let codes = key_file.prove(End::Dialler, &occasion);
    send(channel, Kind::Proof, &proof(codes))?;
    let answer: wire::Proof = decode(reader.next_before(deadline)?, Kind::Proof)?;
    let codes = answer.codes.iter().map(|code| &**code);
    match key_file.accepts(codes, End::Acceptor, &occasion) {
        true => Ok(true),
        false => {
            let reason = format!(
                "peer {address} failed keyfile authentication: the keys do not match (--key-file)"
            );
            Err(ConnectionError::Refused(reason).into())
        }
    }
}

/// Opens an inbound connection and returns its first message. A refused peer learns the cause, but
/// nothing about the cluster.
pub fn accept(
    security: &Security,
    stream: TcpStream,
    timeout: Duration,
) -> Result<(Opened, Frame), ConnectionError> {
    let deadline = Instant::now() + timeout;
    let source = stream.peer_addr()?.ip();
    let mut opened = match security.encryption() {
        None => plain(stream),
        Some(encryption) => match accept_tls(encryption, stream, deadline) {
            Ok(opened) => opened,
            Err(Failed::Unanswered) => return Err(ConnectionError::Closed),
            Err(Failed::Ended(error)) => return Err(error),
        },
    };
    let mut opening = opened.reader.next_before(deadline)?;
    // The source address is checked only now, because the dialer cannot read a refusal before the
    // TLS handshake is complete.
    if let Err(rejected) = security.sources().check(source) {
        return Err(refuse_and_linger(&opened.channel, &rejected.to_string()));
    }
    if opening.kind == Kind::Challenge {
        answer_challenge(security, &mut opened, opening, deadline)?;
        opening = opened.reader.next_before(deadline)?;
    }
    if security.demands_proof() && !opened.channel.is_proven() {
        return Err(refuse_and_linger(
            &opened.channel,
            "this cluster requires keyfile authentication; start the node with --key-file",
        ));
    }
    Ok((opened, opening))
}

fn accept_tls(
    encryption: &Encryption,
    stream: TcpStream,
    deadline: Instant,
) -> Result<Opened, Failed> {
    stream.set_read_timeout(Some(
        deadline
            .saturating_duration_since(Instant::now())
            .max(Duration::from_millis(1)),
    ))?;
    let first = &mut [0];
    if stream.peek(first)? == 0 {
        return Err(ConnectionError::Closed.into());
    }
    if first[0] != tls::FIRST_BYTE {
        let opened = plain(stream);
        return match encryption.is_required {
            false => Ok(opened),
            true => Err(refuse_and_linger(
                &opened.channel,
                "this cluster requires TLS; start the node with --tls-mode allow or require",
            )
            .into()),
        };
    }
    let loaded = encryption.credentials.current();
    let session = Session::accept(loaded.members.clone())
        .map_err(|error| ConnectionError::Refused(error.to_string()))?;
    let opened = tls_handshake(session, stream, deadline)?;
    match check_group(&opened.channel, &loaded) {
        Ok(()) => Ok(opened),
        Err(_) => Err(refuse_and_linger(
            &opened.channel,
            "the presented certificate is not a member certificate: O, OU and DC differ",
        )
        .into()),
    }
}

fn answer_challenge(
    security: &Security,
    opened: &mut Opened,
    opening: Frame,
    deadline: Instant,
) -> Result<(), ConnectionError> {
    let (channel, reader) = (&opened.channel, &mut opened.reader);
    let theirs: wire::Challenge = decode(opening, Kind::Challenge)?;
    let Some(key_file) = security.key_file() else {
        return send(channel, Kind::Challenge, &challenge(&[]));
    };
    let own = nonce();
    let occasion = Occasion {
        of_dialler: checked_nonce(&theirs.nonce)?,
        of_acceptor: &own,
        binding: channel.binding(),
    };
    send(channel, Kind::Challenge, &challenge(&own))?;
    let answer: wire::Proof = decode(reader.next_before(deadline)?, Kind::Proof)?;
    let codes = answer.codes.iter().map(|code| &**code);
    if !key_file.accepts(codes, End::Dialler, &occasion) {
        return Err(refuse_and_linger(channel, KEY_MISMATCH));
    }
    send(
        channel,
        Kind::Proof,
        &proof(key_file.prove(End::Acceptor, &occasion)),
    )?;
    channel.set_proven();
    Ok(())
}

/// Sends a refusal, and lingers so that the peer can read it.
fn refuse_and_linger(channel: &Channel, reason: &str) -> ConnectionError {
    if let Err(error) = refuse(channel, reason.to_owned()) {
        return error;
    }
    connection::close_after_refusal(channel.stream());
    ConnectionError::Refused(reason.to_owned())
}

fn decode<M: prost::Message + Default>(frame: Frame, kind: Kind) -> Result<M, ConnectionError> {
    match frame.kind {
        found if found == kind => Ok(codec::decode_body(kind, frame.body)?),
        Kind::Refused => {
            let refused: wire::Refused = codec::decode_body(Kind::Refused, frame.body)?;
            Err(ConnectionError::Refused(refused.reason))
        }
        found => Err(FrameError::Unexpected {
            found,
            expected: "a keyfile authentication proof",
        }
        .into()),
    }
}

fn challenge(nonce: &[u8]) -> wire::Challenge {
    wire::Challenge {
        nonce: Bytes::copy_from_slice(nonce),
    }
}

fn proof(codes: Vec<Vec<u8>>) -> wire::Proof {
    wire::Proof {
        codes: codes.into_iter().map(Bytes::from).collect(),
    }
}

fn nonce() -> [u8; NONCE_BYTES] {
    let mut nonce = [0; NONCE_BYTES];
    OsEntropy.fill(&mut nonce);
    nonce
}

fn checked_nonce(nonce: &[u8]) -> Result<&[u8], FrameError> {
    match nonce.len() {
        NONCE_BYTES => Ok(nonce),
        length => Err(codec::malformed(
            Kind::Challenge,
            format!("a nonce of {length} bytes"),
        )),
    }
}

fn classify_failure(error: ConnectionError) -> Failed {
    match error {
        ConnectionError::Closed => Failed::Unanswered,
        ConnectionError::Io(error) if is_closed_by_peer(&error) => Failed::Unanswered,
        other => Failed::Ended(other),
    }
}

fn is_closed_by_peer(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe | io::ErrorKind::UnexpectedEof
    )
}
